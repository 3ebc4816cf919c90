//! Work that may block. It runs beside the async tasks, or in turn with them in a simulation.

use tokio::runtime::Handle;
use tokio::task::JoinError;

/// Runs `work` on a thread that may block. It waits for tasks only through [`wait`].
///
/// # Errors
/// It has panicked, or the runtime is ending.
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "faults")]
    if super::faults::turns::has_turn() {
        return Ok(super::faults::turns::run(work).await);
    }
    tokio::task::spawn_blocking(work).await
}

/// Blocks this thread until `future` is ready.
pub(crate) fn wait<T>(runtime: &Handle, future: impl Future<Output = T>) -> T {
    #[cfg(feature = "faults")]
    if super::faults::turns::has_turn() {
        return super::faults::turns::wait(future);
    }
    runtime.block_on(future)
}

//! Ends work: on blocking threads by a flag that they check regularly, in tasks by dropping it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A flag. Clones are the same flag.
#[derive(Debug, Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

/// Sets the flag when it is dropped, so that the threads of a dropped future end, too.
#[derive(Debug)]
pub(crate) struct StopOnDrop(pub Stop);

impl Stop {
    /// Asks the work to end.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Whether it should end.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.set();
    }
}

/// Tells a task to end when its sender sends or is dropped.
pub(crate) struct Shutdown(pub(crate) tokio::sync::watch::Receiver<()>);

impl Shutdown {
    /// Whether the agent is ending.
    pub(crate) fn is_set(&self) -> bool {
        self.0.has_changed().unwrap_or(true)
    }

    /// Ends when the agent is ending.
    pub(crate) async fn wait(&self) {
        self.unless(std::future::pending::<()>()).await;
    }

    /// Runs `work`; `None`: the agent ends first.
    pub(crate) async fn unless<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut signal = self.0.clone();
        tokio::select! {
            biased;
            _ = signal.changed() => None,
            done = work => Some(done),
        }
    }
}

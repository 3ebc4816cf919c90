//! Returns freed memory to the system. See docs/internals/decisions/0006-freed-memory-goes-back.md.

use std::time::Duration;

/// How long the allocator keeps freed pages, in milliseconds.
#[derive(Clone, Copy)]
pub(super) enum Keep {
    /// A daemon that is mostly idle.
    Nothing = 0,
    /// Long enough to use the buffers of frames again. A whole second of them doubles the peak.
    Frames = 25,
    /// A server would otherwise spend its time on page faults.
    Requests = 1_000,
}

/// Sets the delay, unless the user has. A thread returns the pages that have waited long enough,
/// because the allocator looks at them only after many allocations.
pub(super) fn return_freed(keep: Keep) {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, keep as _);
    }
    let interval = match keep {
        Keep::Nothing => return,
        Keep::Frames | Keep::Requests => Duration::from_millis(keep as u64 / 2),
    };
    let collect = move || loop {
        std::thread::sleep(interval);
        mimalloc::collect(false);
    };
    // Without the thread the process only keeps more memory.
    let _ = std::thread::Builder::new().name("memory".to_owned()).spawn(collect);
}

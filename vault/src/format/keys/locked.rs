//! 32 secret bytes on their own memory page, which is locked so that it is never written to swap.
//!
//! Nothing else is on the page, since unlocking a page affects everything on it. The bytes are
//! wiped before the page is unlocked and freed. If the system refuses the lock (limit
//! `RLIMIT_MEMLOCK`), the secret is used without it and one warning is logged.

use std::sync::Once;
use zeroize::{Zeroize, Zeroizing};

/// The usual page size. With larger pages, a neighbour on the same page may be unlocked too early;
/// its secret is then as safe as without a lock.
const PAGE_BYTES: usize = 4096;

#[repr(align(4096))]
struct Page([u8; PAGE_BYTES]);

/// A secret in locked memory.
pub(crate) struct LockedSecret {
    // Must come before `page`: fields are dropped in order, and freed memory must not be unlocked.
    // `drop` wipes the secret before both.
    _guard: Option<region::LockGuard>,
    page: Box<Page>,
}

impl LockedSecret {
    /// Copies the secret to its page. The caller's copy is wiped by its own type.
    pub(crate) fn new(secret: &Zeroizing<[u8; 32]>) -> LockedSecret {
        let mut page = Box::new(Page([0; PAGE_BYTES]));
        let guard = match region::lock(page.0.as_ptr(), PAGE_BYTES) {
            Ok(guard) => Some(guard),
            Err(error) => {
                warn_once(&error);
                None
            }
        };
        page.0[..32].copy_from_slice(&**secret);
        LockedSecret { _guard: guard, page }
    }

    /// The secret.
    pub(crate) fn bytes(&self) -> &[u8; 32] {
        self.page.0.first_chunk().expect("a page is longer than a secret")
    }
}

impl Drop for LockedSecret {
    fn drop(&mut self) {
        self.page.0[..32].zeroize();
    }
}

fn warn_once(error: &region::Error) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            %error,
            "cannot lock keys in memory, so they could be written to swap; raise LimitMEMLOCK \
             (ulimit -l), or disable swap"
        );
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the mapping that contains this address is locked, according to the kernel.
    fn is_locked(address: usize) -> bool {
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let mut inside = false;
        for line in maps.lines() {
            let first = line.split_whitespace().next().unwrap_or_default();
            if let Some((start, end)) = first.split_once('-') {
                let number = |text| usize::from_str_radix(text, 16).unwrap();
                inside = (number(start)..number(end)).contains(&address);
            } else if inside && first == "VmFlags:" {
                return line.split_whitespace().any(|flag| flag == "lo");
            }
        }
        panic!("no mapping holds {address:x}");
    }

    #[test]
    fn secrets_are_on_locked_pages() {
        let secrets: Vec<LockedSecret> =
            (0..8u8).map(|fill| LockedSecret::new(&Zeroizing::new([fill; 32]))).collect();
        for (fill, secret) in (0u8..).zip(&secrets) {
            assert_eq!(secret.bytes(), &[fill; 32]);
            assert!(is_locked(secret.bytes().as_ptr().addr()), "secret {fill}");
        }
        let plain = vec![0u8; 1 << 20];
        assert!(!is_locked(plain.as_ptr().addr()), "ordinary memory is not locked");
    }
}

//! Keeps what took long to read, within a limit. What was used least recently goes first.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::lock;

const MAX_ENTRIES: usize = 16;
/// After this time a request reads beside the other one, whose store may hang.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The newest entry stays even if it is larger than `MAX_BYTES`.
#[derive(Default)]
pub(crate) struct Cache<T, const MAX_BYTES: usize> {
    /// The name, the size and the content of each.
    entries: Mutex<VecDeque<(String, usize, Arc<T>)>>,
    /// Reading takes much more memory than its result, so one request reads at a time.
    reading: tokio::sync::Mutex<()>,
}

impl<T, const MAX_BYTES: usize> Cache<T, MAX_BYTES> {
    /// The entry of this name if it `is_fresh`, or else the one that `read` gives with its size.
    pub(crate) async fn get_or_read(
        &self,
        name: String,
        is_fresh: impl Fn(&T) -> bool,
        read: impl Future<Output = anyhow::Result<(usize, T)>>,
    ) -> anyhow::Result<Arc<T>> {
        let kept = || self.get(&name).filter(|kept| is_fresh(kept));
        if let Some(kept) = kept() {
            return Ok(kept);
        }
        let _turn = tokio::time::timeout(MAX_WAIT, self.reading.lock()).await;
        if let Some(kept) = kept() {
            return Ok(kept);
        }
        let (size, content) = read.await?;
        let (content, mut entries, mut total) = (Arc::new(content), lock(&self.entries), size);
        entries.retain(|(own, size, _)| {
            let stays = *own != name && total + size <= MAX_BYTES;
            total += if stays { *size } else { 0 };
            stays
        });
        entries.push_front((name, size, content.clone()));
        entries.truncate(MAX_ENTRIES);
        Ok(content)
    }

    fn get(&self, name: &str) -> Option<Arc<T>> {
        let mut entries = lock(&self.entries);
        let at = entries.iter().position(|(own, ..)| own == name)?;
        entries.make_contiguous()[..=at].rotate_right(1);
        Some(entries[0].2.clone())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_least_recently_used_entry_makes_room() {
        let cache = Cache::<usize, 10>::default();
        let reads = "abacab".chars().enumerate().map(|(turn, name)| {
            let read = cache.get_or_read(name.into(), |_| true, async { Ok((4, turn)) });
            *read.now_or_never().unwrap().unwrap()
        });
        assert_eq!(Vec::from_iter(reads), [0, 1, 0, 3, 0, 5]);
    }
}

//! Whether another fallback chain may begin.
//!
//! A process that starts cannot continue an old fallback chain, because only the recovery key opens
//! it, and its own chain begins with a whole copy of the database. The pause between two chains
//! keeps the vault from gaining more than one such copy an hour, however often agents start while
//! the KMS is away.

use super::Worker;
use crate::vaults::{self, OpenError};
use holdfast_vault::fallback::ListedFallback;
use jiff::Timestamp;

/// The shortest time between two new fallback chains: an hour, less what an hourly job may come
/// early.
const PAUSE_MS: i64 = 55 * 60_000;
/// The pause after a fallback chain that never got a snapshot, because its process ended early.
const UNFINISHED_PAUSE_MS: i64 = 10 * 60_000;

/// Why another fallback chain may not begin yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Wait {
    /// When it may begin, milliseconds since 1970.
    pub until_ms: i64,
    /// A message that names the newest chain and the time.
    pub why: String,
}

/// Whether another fallback chain must wait; `None`: it may begin.
pub(super) fn must_wait(begun: &[ListedFallback], now_ms: i64) -> Option<Wait> {
    let until = |one: &ListedFallback| {
        let pause_ms = if one.holds_snapshot { PAUSE_MS } else { UNFINISHED_PAUSE_MS };
        // A time far in the future means that the clocks differ, so the chain's age is unknown.
        let is_ahead = one.begun_ms.saturating_sub(now_ms) > pause_ms;
        let until_ms = one.begun_ms.min(now_ms).saturating_add(pause_ms);
        (!is_ahead && until_ms > now_ms).then_some((until_ms, *one))
    };
    let (until_ms, last) = begun.iter().filter_map(until).max_by_key(|(until_ms, _)| *until_ms)?;
    let moment = |ms: i64| match Timestamp::from_millisecond(ms) {
        Ok(moment) => format!("{moment:.0}"),
        Err(_) => format!("{ms} ms"),
    };
    let holds = if last.holds_snapshot {
        "and holds a snapshot that only the recovery key opens"
    } else {
        "and holds no snapshot"
    };
    let why = format!(
        "fallback chain {} was begun at {} {holds}. A new process cannot continue it without the \
         recovery key, and another one, with a whole copy, begins at {} at the earliest",
        last.cluster,
        moment(last.begun_ms),
        moment(until_ms),
    );
    Some(Wait { until_ms, why })
}

impl Worker {
    /// Whether it is too early to begin another fallback chain.
    pub(super) async fn fallback_waits(&mut self, now_ms: i64) -> Result<Option<Wait>, OpenError> {
        let left_ms = |wait: &Wait| wait.until_ms.saturating_sub(now_ms);
        // The result is kept, so that not every attempt costs a LIST.
        let known = self.keyless.wait.as_ref();
        if known.is_none_or(|wait| !(1..=PAUSE_MS).contains(&left_ms(wait))) {
            let (config, env) = (&self.context.config, &self.context.env);
            let since_ms = now_ms.saturating_sub(PAUSE_MS);
            let begun = vaults::fallbacks_since(
                config,
                env,
                self.context.vault.witness().as_ref(),
                since_ms,
            )
            .await?;
            self.keyless.wait = must_wait(&begun, now_ms);
        }
        Ok(self.keyless.wait.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_vault::format::ClusterId;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn begun(minutes_ago: i64, holds_snapshot: bool) -> ListedFallback {
        let cluster = ClusterId::from_bytes(&[7; 16]).unwrap();
        ListedFallback { cluster, begun_ms: NOW_MS - minutes_ago * 60_000, holds_snapshot }
    }

    #[test]
    fn fallback_chains_begin_at_most_once_an_hour() {
        let minutes = |begun: &[ListedFallback]| {
            must_wait(begun, NOW_MS).map(|wait| (wait.until_ms - NOW_MS) / 60_000)
        };
        assert_eq!(minutes(&[]), None);
        assert_eq!(minutes(&[begun(0, true)]), Some(55));
        assert_eq!(minutes(&[begun(54, true)]), Some(1));
        assert_eq!(minutes(&[begun(55, true)]), None);
        assert_eq!(minutes(&[begun(9, false)]), Some(1));
        assert_eq!(minutes(&[begun(10, false)]), None);
        assert_eq!(minutes(&[begun(50, true), begun(20, true), begun(1, false)]), Some(35));
        // The store's clock is three minutes ahead, then almost an hour.
        assert_eq!(minutes(&[begun(-3, true)]), Some(55));
        assert_eq!(minutes(&[begun(-56, true)]), None);
        let why = must_wait(&[begun(54, true)], NOW_MS).unwrap().why;
        for words in ["0707", "2023-11-14T21:19:20Z", "2023-11-14T22:14:20Z at the earliest"] {
            assert!(why.contains(words), "{words}: {why}");
        }
    }
}

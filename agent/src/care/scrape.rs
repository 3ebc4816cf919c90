//! The figures that only a member's page `/metrics` has.

/// The counters are since the member's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Scrape {
    /// 0: there is no limit.
    pub(super) quota: Option<u64>,
    /// Those of the WAL, and the commits of the database.
    pub(super) fsyncs: u64,
    /// Those that took over half a second.
    pub(super) slow_fsyncs: u64,
    /// The first leader counts too.
    pub(super) leaders: u64,
    pub(super) started_ms: i64,
    pub(super) keys: u64,
    pub(super) is_defragmenting: bool,
    pub(super) is_bundled: bool,
}

impl Scrape {
    /// `None`: it is not the page of this member, as behind a proxy.
    pub(super) fn parse(page: &str, member: u64) -> Option<Scrape> {
        let value = |name: &str| {
            let text = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            text.trim().parse().ok().map(whole)
        };
        value(&format!("etcd_server_id{{server_id=\"{member:x}\"}}"))?;
        let both = |suffix: &str| {
            let of = |step| value(&format!("etcd_disk_{step}_duration_seconds_{suffix}"));
            Some(of("wal_fsync")?.saturating_add(of("backend_commit")?))
        };
        let (fsyncs, fast) = (both("count")?, both("bucket{le=\"0.512\"}")?);
        let started = value("process_start_time_seconds").unwrap_or(0);
        Some(Scrape {
            quota: value("etcd_server_quota_backend_bytes"),
            fsyncs,
            slow_fsyncs: fsyncs.saturating_sub(fast),
            leaders: value("etcd_server_leader_changes_seen_total")?,
            started_ms: started.saturating_mul(1000).try_into().unwrap_or(0),
            keys: value("etcd_debugging_mvcc_keys_total").unwrap_or(0),
            is_defragmenting: value("etcd_disk_defrag_inflight") > Some(0),
            is_bundled: page.contains("etcd_server_go_version{server_go_version=\"none"),
        })
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(value: f64) -> u64 {
    value as u64
}

//! The care of a running etcd: `doctor`, `top`, `reclaim`, and the same in the daemon.

mod findings;
mod receivers;
mod reclaim;

use super::logged::{prepare, put, write};
use super::running::{Agent, configure};
use holdfast_api::etcdserverpb::PutRequest;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::site::Site;
use holdfast_tests::workload::{eventually, until};

const QUOTA_BYTES: i64 = 8 << 20;

struct Rig {
    cluster: Cluster,
    site: Site,
}

impl Rig {
    /// The agent knows only the first member. `more` ends its configuration.
    async fn start(version: &str, members: usize, more: &str) -> Rig {
        let quota = format!("--quota-backend-bytes={QUOTA_BYTES}");
        let flags =
            [&quota, "--election-timeout=3000", "--backend-batch-limit=1", "--log-level=info"];
        let cluster = Cluster::start(Options::new(version).with_flags(&flags), members).await;
        let site = Site::on_disk().with_short_timings();
        prepare(&site, &cluster.members[0]).await;
        add_hook(&site);
        configure(&site, more, "");
        Rig { cluster, site }
    }

    fn etcd(&self) -> &Etcd {
        &self.cluster.members[0]
    }

    async fn revision(&self) -> i64 {
        eventually(async || contents::revision(&self.etcd().client()).await).await
    }

    /// Writes so many keys in turn, until a file has this share of the quota or etcd refuses.
    async fn fill(&self, keys: u64, percent: i64) {
        let (client, all) = (self.etcd().client(), self.cluster.client());
        for number in self.revision().await.unsigned_abs().. {
            let key = format!("/app/state/{}", number % keys).into();
            let request = PutRequest { key, value: vec![7; 50_000], ..PutRequest::default() };
            if client.kv().put(request).await.is_err_and(|why| why.message().contains("space")) {
                return;
            }
            for member in all.members() {
                if member.status().await.is_ok_and(|own| own.db_size * 100 >= QUOTA_BYTES * percent)
                {
                    return;
                }
            }
        }
    }

    /// The same up to NOSPACE. bbolt leaves up to a third of its pages free, so each member is
    /// defragmented once on the way.
    async fn overfill(&self, keys: u64) {
        self.fill(keys, 88).await;
        self.etcd().ctl(&["defrag", "--cluster", "--command-timeout=1m"]);
        self.fill(keys, 1000).await;
        until("the alarm", || self.has_alarm()).await;
    }

    /// The same for a single member, so that no `reclaim` helps.
    async fn overfill_with_live_data(&mut self) {
        self.overfill(u64::MAX).await;
        // A defragmentation alone would pack it below the old quota.
        let member = &mut self.cluster.members[0];
        member.stop().await;
        member.flags().push(format!("--quota-backend-bytes={}", QUOTA_BYTES * 3 / 4));
        member.boot().await;
    }

    fn has_alarm(&self) -> bool {
        self.etcd().ctl(&["alarm", "list"]).contains("NOSPACE")
    }

    async fn has_revision(&self, revision: i64) -> bool {
        let request = holdfast_api::etcdserverpb::RangeRequest {
            key: "first".into(),
            revision,
            ..Default::default()
        };
        self.etcd().client().kv().range(request).await.is_ok()
    }

    async fn write(&self) -> i64 {
        write(&self.etcd().client(), [put("after", "1", 0)]).await
    }
}

fn add_hook(site: &Site) {
    configure(
        site,
        &format!("hooks: {{command: [tee, -a, {}]}}\n", site.path("hook").display()),
        "",
    );
}

async fn hears(agent: &mut Agent<'_>, site: &Site, text: &str) {
    let heard = || std::fs::read_to_string(site.path("hook")).unwrap_or_default();
    agent.wait(text, |_| heard().contains(text)).await;
}

/// Delays some system calls of a member, until the result is dropped.
async fn delay(member: &Etcd, calls: &str, time: &str) -> tokio::process::Child {
    let mut strace = tokio::process::Command::new("strace");
    strace.args(["-fqq", "-o/dev/null", &format!("-etrace={calls}")]);
    strace
        .args([format!("-einject={calls}:delay_enter={time}"), format!("-p{}", member.process())]);
    let child = strace.kill_on_drop(true).spawn().unwrap();
    let status = || std::fs::read_to_string(format!("/proc/{}/status", member.process())).unwrap();
    until("strace", || !status().contains("TracerPid:\t0")).await;
    child
}

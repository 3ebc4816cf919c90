//! Examines etcd each minute, and its space more often. The result goes out with the status, so it
//! costs no request to the store while the findings stay the same.
//!
//! `reclaim` trusts another node's free disk space for five minutes, so an agent with
//! `care.reclaim` or `care.onNoSpace` stores its figure every two minutes.

use super::reclaim::{self, ReclaimLink};
use crate::care::reclaim::Error;
use crate::care::{Doctor, Inspector, needed_room};
use crate::config::CareConfig;
use crate::context::Context;
use crate::log::{LogLink, Role};
use crate::report::care::Kind;
use crate::report::hooks;
use crate::stores::findings;
use holdfast_restore::point::Points;
use holdfast_restore::usage::{Row, Tally, Usage};
use holdfast_vault::care::{Finding, Report, Severity};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::Instant;
use tokio::time::{sleep, timeout};

/// How long reading the rows of `top`, and flushing the log for them, may delay a notification.
const TOP_TIMEOUT: Duration = Duration::from_secs(20);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a standby that takes over reads the vault before it examines etcd.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

struct Examiner<'a> {
    context: &'a Context,
    doctor: Doctor,
    /// The ids of the findings about space, and a text on what filled etcd when they were new.
    top: (Vec<String>, String),
}

/// Examines etcd, and reclaims its space when that is due. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink, care: &CareConfig) {
    context.shared.lock().renews_room = care.reclaim.is_some() || care.on_no_space == Some(true);
    let reclaiming = ReclaimLink::default();
    tokio::join!(
        examine(context, link, care, &reclaiming),
        reclaim::serve(context, link, care, &reclaiming)
    );
}

/// Examines etcd once, so that the status of a single backup has findings about etcd too.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn examine_once(context: &Context) {
    Examiner::new(context, &context.config.care).examine(None).await;
}

#[holdfast_vault::boxed(?Send)]
async fn examine(context: &Context, link: &LogLink, care: &CareConfig, reclaiming: &ReclaimLink) {
    let (timings, began) = (context.config.timings, Instant::now());
    let is_electing = || context.config.revision_log.is_some() && link.role() == Role::Undecided;
    while (is_electing() || !context.shared.lock().has_looked)
        && began.elapsed() < timings.chain_poll
    {
        sleep(Duration::from_millis(200)).await;
    }
    let (mut examiner, mut due) = (Examiner::new(context, care), Instant::now());
    let mut was_left_to_writer = false;
    loop {
        let is_due = due <= Instant::now();
        if is_due {
            // With the pause below and the time of an examination, etcd is examined once a minute.
            due = Instant::now() + timings.findings_poll * 3 / 4;
        }
        // Only the agent that has told its hooks of a finding can tell them of its end.
        if is_left_to_writer(context, link) && !hooks::has_open_care(&context.shared) {
            was_left_to_writer = true;
            if context.shared.lock().care.take().is_some() {
                examiner = Examiner::new(context, care);
            }
            if is_due {
                examiner.doctor.inspector.measure_room().await;
                examiner.publish_room();
            }
        } else if is_due
            || reclaiming.has_result()
            || context.shared.lock().care.is_none()
            || examiner.doctor.inspector.has_news().await
        {
            if std::mem::take(&mut was_left_to_writer) {
                // The hooks must not hear again what the last writer has told them.
                let _ = timeout(HANDOVER_TIMEOUT, findings::look(context)).await;
            }
            if reclaiming.is_running.get() {
                examiner.doctor.expect_election();
            }
            if let Some(result) = reclaiming.result.take() {
                examiner.doctor.note_reclaim(result.err());
            }
            examiner.examine(Some(link)).await;
            examiner.publish_room();
        }
        let inspector = &examiner.doctor.inspector;
        reclaiming.seen.send_replace((inspector.pressure(), inspector.revision()));
        sleep(timings.chain_poll / 3).await;
    }
}

/// Whether the log's writer examines etcd, and notifies all of this agent's receivers.
fn is_left_to_writer(context: &Context, link: &LogLink) -> bool {
    link.role() == Role::Standby && !context.has_own_receivers()
}

impl<'a> Examiner<'a> {
    fn new(context: &'a Context, care: &CareConfig) -> Examiner<'a> {
        let inspector =
            Inspector::new(context.config.etcd.clone(), care.clone(), Some(&context.config));
        Examiner {
            context,
            doctor: Doctor::new(inspector, context.env.clock.clone()),
            top: Default::default(),
        }
    }

    /// Publishes the free disk space of this machine's member. It is updated only while space is
    /// scarce, and withdrawn if it cannot be measured.
    fn publish_room(&self) {
        let measured = self.doctor.inspector.own_room();
        let known = &mut self.context.shared.lock().room;
        let is_alike = known.zip(measured).is_some_and(|(known, (room, file_bytes))| {
            let least = known.free_bytes.min(room.free_bytes);
            let is_near = known.free_bytes.abs_diff(room.free_bytes) <= least / 10;
            known.member == room.member && (is_near || least / 2 > needed_room(file_bytes))
        });
        let new = measured.map(|(room, _)| room);
        if !is_alike && std::mem::replace(known, new) != new {
            self.context.shared.changed.notify_one();
        }
    }

    /// Examines etcd and publishes the findings. `link` is `None` outside of a daemon.
    async fn examine(&mut self, link: Option<&LogLink>) {
        let outvoted = Vec::from_iter(self.context.outvoted().iter().filter_map(|one| one.alarm()));
        let mut known = Vec::from_iter(
            outvoted.first().map(|text| Kind::Divergence.finding("hash", Severity::Urgent, text)),
        );
        {
            let current = self.context.shared.lock();
            let evidence = &current.seen.evidence;
            if current.seen.read.is_some() {
                let stored = evidence.status.as_ref().and_then(Report::of).unwrap_or_default();
                self.doctor.adopt_as_agent(stored, link.is_some());
            }
            // This agent's own figure in the vault is older than the one that it measures.
            let others = evidence.records.iter().filter(|one| one.agent != current.state.agent_id);
            self.doctor.inspector.learn_rooms(others, self.context.env.clock.now_ms());
            known.extend(current.not_compared.as_ref().map(|reason| {
                let text = format!("whether the last backup has the majority's data: {reason}");
                Kind::Divergence.finding("backup", Severity::Unknown, &text)
            }));
        }
        let mut report = self.doctor.examine_again(known).await;
        self.add_top(link, &mut report).await;
        let is_left_to_writer = link.is_some_and(|link| is_left_to_writer(self.context, link));
        let mut current = self.context.shared.lock();
        let before =
            current.care.take().or_else(|| Report::of(current.seen.evidence.status.as_ref()?));
        let before = before.unwrap_or_default();
        if is_left_to_writer {
            // The active agent tells of new findings.
            let is_open = |new: &Finding| before.needs().any(|old| old.is_same(new));
            report.findings.retain(is_open);
        }
        let before = before.ids();
        for new in report.needs().filter(|found| !before.contains(&found.id())) {
            tracing::warn!(finding = %new, "etcd needs care.");
        }
        (current.care, current.has_adopted_care) = (Some(report), self.doctor.has_adopted());
        self.context.shared.changed.notify_one();
    }

    /// Says in the first finding about space what fills etcd.
    async fn add_top(&mut self, link: Option<&LogLink>, report: &mut Report) {
        let is_space = |found: &&Finding| Kind::Space.has(found) || Kind::Forecast.has(found);
        let ids = Vec::from_iter(report.needs().filter(is_space).map(Finding::id));
        if ids != self.top.0 && !ids.is_empty() {
            if let Some(link) = link.filter(|link| link.role() == Role::Active) {
                let _ = timeout(FLUSH_TIMEOUT, link.flush(self.doctor.inspector.revision())).await;
            }
            let rows = timeout(TOP_TIMEOUT, top(self.context)).await;
            self.top.1 = rows.ok().and_then(Result::ok).unwrap_or_default();
        }
        if let Some(first) = report.findings.iter_mut().find(|found| ids.contains(&found.id()))
            && first.is_checked()
        {
            first.text.push_str(&self.top.1);
        }
        self.top.0 = ids;
    }
}

#[holdfast_vault::boxed(?Send)]
async fn top(context: &Context) -> Result<String, Error> {
    let vault = context.vault.current().await?;
    let points = Points::find(vault.chain()).await?;
    let newest = points.newest().await?;
    let usage = Usage::read(vault.chain(), &points, newest, 3_600_000, Tally::default()).await?;
    // The text names the revision, and `status` reports what the vault has lost.
    let mut usage = holdfast_policies::outcome::Outcome::new(false).take(usage);
    if usage.history_bytes > usage.live_bytes {
        usage.resources.sort_by_key(|row| Reverse(row.written_bytes));
    }
    let rows = Vec::from_iter(usage.resources.iter().take(3).map(Row::summary));
    rows.first().ok_or("the backup has no keys")?;
    Ok(format!("; at revision {}, most went to {}", usage.revision, rows.join(", ")))
}

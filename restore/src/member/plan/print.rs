//! The printed plan: what is copied, rewritten and dropped, notes, and the commands to run.

use std::fmt;

use holdfast_core::ids;
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::proto::Facts;

use super::{BumpChoice, BumpDecision, PlannedMember, RestorePlan, RestoreRequest};
use crate::member::swap::Place;
use crate::node::Embedded;
use crate::read::state::StateSize;
use crate::support::shell::shell_line;
use crate::support::text;

/// The note for `--bump none`.
pub(crate) const KEPT: &str =
    "the revision is kept, so restart etcd's clients: one that watches may miss changes";

pub(super) fn carried(facts: &Facts, size: &StateSize) -> Vec<String> {
    let Facts { record_count, key_count, lease_count, user_count, role_count, .. } = facts;
    let authentication = if facts.auth_enabled { "on" } else { "off" };
    let mut carried = vec![
        format!(
            "{} of {}, unchanged",
            text::count(*record_count, "record"),
            text::count(*key_count, "key")
        ),
        format!("{} with the time to live", text::count(*lease_count, "lease")),
        format!(
            "{}, {}; authentication is {authentication}",
            text::count(*user_count, "user"),
            text::count(*role_count, "role")
        ),
        match size.compact_revision {
            -1 => "no compaction revision: the source was never compacted".to_owned(),
            compacted => format!("the compaction revision {compacted}, where the history begins"),
        },
    ];
    if !facts.unknown_buckets.is_empty() {
        carried.push(format!(
            "buckets that no known etcd version uses: {}",
            facts.unknown_buckets.join(", ")
        ));
    }
    carried
}

pub(super) fn rewritten(bump: &BumpDecision) -> Vec<String> {
    let mut rewritten = vec![
        "members: one new member in a new cluster".to_owned(),
        "raft log: a new one, with new index and term".to_owned(),
        "storage and cluster version: the lower one of source and target".to_owned(),
    ];
    if bump.to.is_some() {
        rewritten.push(
            "compaction revision: the first start compacts the whole history and takes longer, \
             reads at older revisions return `compacted`, and HashKV will differ from the source's"
                .to_owned(),
        );
    }
    rewritten
}

pub(super) fn dropped(facts: &Facts) -> Vec<String> {
    let mut dropped: Vec<String> =
        facts.plain_alarms().map(|alarm| format!("alarm {alarm}")).collect();
    let names: Vec<String> = facts
        .members
        .iter()
        .map(|one| if one.name.is_empty() { ids::hex(one.member_id) } else { one.name.clone() })
        .collect();
    if !names.is_empty() {
        dropped.push(format!("the old members {}; they cannot rejoin", names.join(", ")));
    }
    dropped.push("the list of removed members, and a running downgrade".to_owned());
    dropped
}

pub(super) fn notes(facts: &Facts, request: &RestoreRequest) -> Vec<String> {
    let mut notes = Vec::from_iter((request.bump == BumpChoice::None).then(|| KEPT.to_owned()));
    if request.token.is_some() {
        notes.push(
            "if this cluster token was used before, old members could rejoin and corrupt the data"
                .to_owned(),
        );
    }
    if request.prove_hash && facts.hash_kv.is_none() {
        notes.push(
            "HashKV cannot be compared with the source's: the source returned none".to_owned(),
        );
    }
    if !facts.encryption_key_ids.is_empty() {
        notes.push(format!(
            "the API servers will need these keys to read the restored data: {}",
            facts.encryption_key_ids.iter().map(|id| key_name(id)).collect::<Vec<_>>().join(", ")
        ));
    }
    notes
}

/// A key's name. k3s puts a time into it, and older agents cut the name at that time's first colon.
fn key_name(id: &str) -> String {
    let hour = id
        .rsplit_once('T')
        .filter(|(_, hour)| hour.len() == 2 && hour.bytes().all(|byte| byte.is_ascii_digit()));
    match hour.filter(|(day, _)| day.contains('-')) {
        Some(_) => format!("{id}:… (the rest of the name was not recorded by an older agent)"),
        None => id.to_owned(),
    }
}

/// What would prevent etcd from starting, or make it start with other data.
pub(super) fn startup_problems(place: &Place, request: &RestoreRequest) -> Vec<Caveat> {
    let embedded = Embedded::at(&place.data_dir).map(|embedded| {
        let steps = embedded.steps(&request.export_flags);
        let text = format!("do not restore into this directory. It belongs to {steps}");
        Caveat::new(Kind::EmbeddedDataDir, text)
    });
    let old_wal = place.log_elsewhere.then(|| {
        let text = "the existing member keeps its write-ahead log outside of its data directory, \
            and with that old log etcd stops with `member unknown`. Give etcd's --wal-dir to this \
            restore too, or remove it from etcd's flags";
        Caveat::new(Kind::OldWal, text)
    });
    embedded.into_iter().chain(old_wal).collect()
}

impl RestorePlan {
    fn print_data_dir(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  data dir     {}", self.place.data_dir.display())?;
        match &self.moved_aside {
            Some(aside) => {
                write!(
                    f,
                    "\n               the existing one will be renamed to {}",
                    aside.display()
                )?;
            }
            None => write!(f, "\n               there is no member now")?,
        }
        if let Some(log) = &self.place.log_dir {
            write!(f, "\n  log (WAL)    {}; an existing one will be renamed too", log.display())?;
        }
        Ok(())
    }

    /// What is chosen, what is lost, and where the old data goes.
    fn print_briefly(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  revision     {}", self.revision)?;
        writeln!(f, "  lost         all writes after that")?;
        self.bump.to.iter().try_for_each(|to| writeln!(f, "  raised to    {to}"))?;
        let (member, target) = (&self.member, self.target);
        let (name, urls) = (&member.name, member.peer_urls.join(", "));
        writeln!(f, "  member       {name} at {urls}, for etcd {}.{}", target.major, target.minor)?;
        self.print_data_dir(f)?;
        self.notes.iter().try_for_each(|note| write!(f, "\n  note         {note}"))
    }
}

/// The whole plan, or with `{:#}` the part that fits on a screen.
impl fmt::Display for RestorePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Restore of snapshot {} from {}", self.snapshot, self.vault)?;
        writeln!(f, "  selected     {}", self.reason)?;
        match (text::time(self.taken_ms), self.source_version.as_str()) {
            (time, "") => writeln!(f, "  taken        {time}")?,
            (time, version) => writeln!(f, "  taken        {time} from etcd {version}")?,
        }
        if f.alternate() {
            return self.print_briefly(f);
        }
        let trimmed = if self.trim_to.is_some() { ", newer records are dropped" } else { "" };
        writeln!(f, "  revision     {}{trimmed}", self.revision)?;
        match self.bump.to {
            Some(to) => writeln!(f, "  raised to    {to} ({})", self.bump.reason)?,
            None => writeln!(f, "  not raised   {}", self.bump.reason)?,
        }
        writeln!(f, "  for          etcd {}.{}", self.target.major, self.target.minor)?;
        let PlannedMember { name, id, peer_urls, cluster_id, token, .. } = &self.member;
        writeln!(f, "  member       {name} ({id}) at {}", peer_urls.join(", "))?;
        writeln!(f, "  cluster      {cluster_id}, token {token}")?;
        self.print_data_dir(f)?;
        writeln!(f)?;
        writeln!(
            f,
            "  database     about {}; {} is {}",
            text::bytes(self.database_bytes),
            self.quota.source,
            text::bytes(self.quota.bytes)
        )?;
        let free = self.free_bytes.map_or_else(|| "unknown".to_owned(), text::bytes);
        writeln!(f, "  disk         about {} needed, {free} free", text::bytes(self.need_bytes))?;
        for (head, lines) in [
            ("unchanged", &self.carried),
            ("rewritten", &self.rewritten),
            ("dropped", &self.dropped),
        ] {
            lines.iter().enumerate().try_for_each(|(at, line)| {
                writeln!(f, "  {:<12} {line}", if at == 0 { head } else { "" })
            })?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "  note         {note}"))?;
        self.joining.lines().iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        match &self.kubelet {
            Some(kubelet) => {
                writeln!(f, "  then start   {kubelet}")?;
                write!(f, "  by hand      {}", shell_line(&self.command))?;
            }
            None => write!(f, "  then start   {}", shell_line(&self.command))?,
        }
        match self.joining.grow_line() {
            Some(grow) => write!(f, "\n  then grow    {grow}"),
            None => Ok(()),
        }
    }
}

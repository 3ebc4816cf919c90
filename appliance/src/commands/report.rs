//! The answer to `holdfast member status`.

use crate::context::Context;
use crate::decide::View;
use crate::state::{Disk, MemberState, Server};
use crate::status::Phase;
use crate::volume;
use holdfast_agent::report::state::AgentState;
use holdfast_core::ids;
use holdfast_restore::text;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// A member, and what it sees of the others.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    name: String,
    installation: String,
    /// Whether it is a voter with a quorum, ready for clients, and without an alarm.
    pub serves: bool,
    /// One word for what it is busy with.
    pub phase: String,
    /// What it does or waits for.
    pub activity: String,
    /// The cluster of its data, in hex.
    pub cluster_id: Option<String>,
    /// The time and the result of the recovery that began this cluster.
    pub last_recovery: Option<String>,
    /// The doubts about its data that were accepted.
    #[serde(default)]
    pub last_recovery_doubts: Vec<String>,
    /// Whether its server runs, and has yet to be compared with the vault.
    #[serde(default)]
    is_unchecked: bool,
    alarms: Vec<String>,
    members: Vec<Line>,
    moved_aside: Vec<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    name: String,
    data: String,
    revision: Option<i64>,
    activity: String,
}

impl Line {
    fn of(member: &MemberState) -> Line {
        let data = match &member.disk {
            Disk::Unknown => "unknown",
            Disk::Empty => "none",
            Disk::Holds(data) if data.damage.is_some() => "damaged",
            Disk::Holds(_) if member.record.is_retired => "retired",
            Disk::Holds(_) if member.record.has_diverged => "differs",
            Disk::Holds(_) => "sound",
        };
        // The activity is that of its last survey, but the quorum was asked just now.
        let is_outdated = member.server != Server::Serving && member.is_ready;
        Line {
            name: member.name.clone(),
            data: data.to_owned(),
            revision: member.data().map(|data| data.revision),
            activity: if is_outdated {
                "has no quorum".to_owned()
            } else {
                member.activity.clone()
            },
        }
    }
}

impl Report {
    pub(super) async fn of(context: &Context, view: &View) -> Report {
        let (own, current) = (&view.own, context.status.get());
        let mut members = Vec::from_iter(view.members().map(Line::of));
        members.extend(view.others.iter().filter_map(|(name, answer)| {
            let activity = format!("gives no answer: {}", answer.as_ref().err()?.reason);
            Some(Line { name: name.clone(), data: "unknown".to_owned(), revision: None, activity })
        }));
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let mut alarms = match &current.server {
            Some(server) => server.alarms(&context.settings).await,
            None => Vec::new(),
        };
        let agent = AgentState::load(&context.settings.agent.state_directory).unwrap_or_default();
        let cluster_id = own.data().map(|data| ids::hex(data.cluster_id));
        let mut refusals = agent.refused.iter().chain(&agent.unrelated);
        if refusals.any(|refused| Some(&refused.cluster_id) == cluster_id.as_ref()) {
            alarms.push(format!("the vault refuses this cluster: {}", agent.last_error));
        }
        alarms.extend(current.agent_failure.clone());
        let (recovery, is_retired) = (own.record.last_recovery.as_ref(), own.record.is_retired);
        Report {
            name: own.name.clone(),
            installation: own.installation.clone(),
            serves: own.server == Server::Serving
                && current.phase == Phase::Serving
                && !is_retired
                && alarms.is_empty(),
            phase: current.phase.name(),
            activity: Line::of(own).activity,
            cluster_id,
            last_recovery: recovery
                .map(|recovery| format!("{}: {}", text::time(recovery.time_ms), recovery.text)),
            last_recovery_doubts: recovery.map(|it| it.doubts.clone()).unwrap_or_default(),
            is_unchecked: own.server != Server::Stopped && own.record.unchecked.is_some(),
            alarms,
            members,
            moved_aside: volume::moved_aside(&context.settings),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}.\n", self.name, self.activity)?;
        let width = self.members.iter().map(|line| line.name.len()).fold(6, usize::max);
        write!(f, "{:width$}  {:7}  {:>11}  STATE", "MEMBER", "DATA", "REVISION")?;
        for Line { name, data, revision, activity } in &self.members {
            let revision = revision.map_or("-".to_owned(), |revision| revision.to_string());
            let is_repeated = *activity == self.activity && activity.contains(' ');
            let activity = if is_repeated { "as above" } else { activity };
            write!(f, "\n{name:width$}  {data:7}  {revision:>11}  {activity}")?;
        }
        write!(f, "\n\nInstallation: {}", self.installation)?;
        if self.is_unchecked {
            write!(f, "\nIts data is not yet compared with the vault, and may be old.")?;
        }
        self.alarms.iter().try_for_each(|alarm| write!(f, "\nALARM: {alarm}"))?;
        self.last_recovery.iter().try_for_each(|text| write!(f, "\nLast recovery: {text}."))?;
        self.moved_aside.iter().try_for_each(|path| write!(f, "\nMoved aside: {}", path.display()))
    }
}

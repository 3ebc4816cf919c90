//! Plans the adding of members: a pure function of the member list and the requested members.
//!
//! An existing member is never added again, so an interrupted run can be repeated. Members that
//! were already added come first. An unknown learner or a name that is in use is an error before
//! the first change.

use std::fmt;

use holdfast_api::etcdserverpb::Member;
use holdfast_core::ids;
use holdfast_policies::outcome::{Caveat, Kind};

use super::GrowError;
use crate::member::plan::joining_flags;
use crate::node::start::{ClientTls, Start, TlsFiles, default_client_urls};
use crate::support::shell::shell_line;

/// Patch versions of etcd 3.5 that write a learner's promotion only into the v2 store
/// (etcd-io/etcd#19557).
const UNSAVED_PROMOTION_PATCHES: std::ops::RangeInclusive<u32> = 1..=19;
/// The largest useful cluster; more members only make writes slower.
const MAX_MEMBERS: usize = 7;

/// A member to add.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
pub struct NewMember {
    /// Its name.
    pub name: String,
    /// URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// URLs at which we reach it. If empty, those that it advertises once it runs.
    pub client_urls: Vec<String>,
}

/// The state of a requested member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// It is not in the member list.
    Absent,
    /// It was added as a learner, but not started.
    Added,
    /// It runs as a learner.
    Learner,
    /// It is a voting member.
    Voter,
}

/// A requested member and its state.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct PlannedStep {
    /// The member.
    pub member: NewMember,
    /// Its current state.
    pub stage: Stage,
}

/// The plan.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct GrowPlan {
    /// The current members by name, or by id if they never started.
    pub present: Vec<String>,
    /// The members to add, in order.
    pub steps: Vec<PlannedStep>,
    /// Name and `--initial-cluster` of each member that must be started, in order.
    pub clusters: Vec<(String, String)>,
    /// Number of members afterwards.
    pub members_after: usize,
}

/// The start of a joining member.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct MemberStart {
    /// The member.
    pub member: NewMember,
    /// Its member id, in hex.
    pub id: String,
    /// `--initial-cluster`: all members including this one.
    pub initial_cluster: String,
    /// `--quota-backend-bytes`, if the cluster's is not the default.
    pub quota_bytes: Option<i64>,
    /// Whether the other members serve their clients with TLS.
    #[serde(skip)]
    pub client_tls: ClientTls,
}

impl GrowPlan {
    /// Compares the current members with the requested ones.
    ///
    /// # Errors
    /// A requested member conflicts with another one, or the cluster has an unknown learner.
    pub fn make(present: &[Member], wanted: &[NewMember]) -> Result<GrowPlan, GrowError> {
        for (at, member) in wanted.iter().enumerate() {
            check_wanted(member, &wanted[..at], present)?;
        }
        let other = present.iter().find(|member| {
            member.is_learner && !wanted.iter().any(|wanted| is_same(member, wanted))
        });
        if let Some(learner) = other {
            return Err(GrowError::OtherLearner { member: display_name(learner) });
        }
        let mut steps: Vec<PlannedStep> = wanted
            .iter()
            .map(|wanted| {
                let found = present.iter().find(|member| is_same(member, wanted));
                PlannedStep { member: wanted.clone(), stage: stage(found) }
            })
            .collect();
        steps.sort_by_key(|step| match step.stage {
            Stage::Voter => 0,
            Stage::Learner => 1,
            Stage::Added => 2,
            Stage::Absent => 3,
        });
        let absent = steps.iter().filter(|step| step.stage == Stage::Absent).count();
        let members_after = present.len() + absent;
        let clusters = clusters(present, &steps);
        let present = present.iter().map(display_name).collect();
        Ok(GrowPlan { present, steps, clusters, members_after })
    }

    /// What speaks against the number of members afterwards.
    pub(super) fn advice(&self) -> impl Iterator<Item = Caveat> {
        let after = self.members_after;
        let even = after.is_multiple_of(2).then(|| {
            format!("{after} members tolerate no more failures than {}: add one more", after - 1)
        });
        let many = (after > MAX_MEMBERS)
            .then(|| format!("more than {MAX_MEMBERS} members make writes slow"));
        even.into_iter().chain(many).map(|text| Caveat::new(Kind::ClusterAdvice, text))
    }

    /// Whether all requested members are voters.
    pub fn is_done(&self) -> bool {
        self.steps.iter().all(|step| step.stage == Stage::Voter)
    }
}

impl MemberStart {
    /// The start of `member`, which has the given id in the member list `members`.
    pub fn of(member: &NewMember, id: u64, members: &[Member]) -> MemberStart {
        let others = members.iter().filter(|it| it.id != id);
        let mut pairs: Vec<String> = others.flat_map(|it| entries(it, members)).collect();
        pairs.extend(member.peer_urls.iter().map(|url| format!("{}={url}", member.name)));
        let (member, id, initial_cluster) = (member.clone(), ids::hex(id), pairs.join(","));
        let client_tls = ClientTls::of_cluster(members.iter().flat_map(|it| &it.client_urls));
        MemberStart { member, id, initial_cluster, quota_bytes: None, client_tls }
    }

    /// The flag for the quota, if one is needed.
    pub(crate) fn quota_flag(&self) -> Option<String> {
        self.quota_bytes.map(|bytes| format!("--quota-backend-bytes={bytes}"))
    }

    /// The command line, with placeholders for certificates if URLs are https.
    pub fn command(&self, program: &str, data_dir: &str) -> Vec<String> {
        self.command_with(program, data_dir, &TlsFiles::default())
    }

    /// The same with the member's certificates.
    pub fn command_with(&self, program: &str, data_dir: &str, tls: &TlsFiles) -> Vec<String> {
        let start = Start {
            name: &self.member.name,
            data_dir,
            wal_dir: None,
            peer_urls: &self.member.peer_urls,
            client_urls: &self.client_urls(),
            initial_cluster: &self.initial_cluster,
            token: None,
            tls,
        };
        start.command(program).into_iter().chain(self.quota_flag()).collect()
    }

    /// URLs at which clients will reach it.
    pub fn client_urls(&self) -> Vec<String> {
        match &self.member.client_urls[..] {
            [] => default_client_urls(&self.member.peer_urls, self.client_tls),
            urls => urls.to_vec(),
        }
    }

    /// Instructions for the operator: the command, and the flags for a static pod.
    pub fn instructions(&self, tls: &TlsFiles) -> String {
        let name = &self.member.name;
        let mut text = format!(
            "Start this now on the machine of {name}:\n  {}\n",
            shell_line(&self.command_with("etcd", "/var/lib/etcd", tls))
        );
        if let Some(hint) = tls.missing(&self.member.peer_urls, &self.client_urls()) {
            text.push_str(&format!("  ({hint})\n"));
        }
        text.push_str("Where no etcd is installed, write `holdfast server` in place of `etcd`.\n");
        text.push_str(&format!(
            "If kubelet runs etcd there, set these flags in /etc/kubernetes/manifests/etcd.yaml instead:\n  {}{}\n",
            joining_flags(&self.initial_cluster),
 self.quota_flag().map(|flag| format!(" {flag}")).unwrap_or_default()
        ));
        text.push_str(
            "Its data directory must be empty. If --initial-cluster listed only this member, it would \
             create a second, empty cluster.",
        );
        text
    }
}

impl fmt::Display for MemberStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shell_line(&self.command("etcd", "/var/lib/etcd")))
    }
}

impl fmt::Display for GrowPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (now, after) = (self.present.len(), self.members_after);
        let present = self.present.join(", ");
        writeln!(f, "Grow the cluster from {now} to {after} members; current: {present}")?;
        for step in &self.steps {
            let what = match step.stage {
                Stage::Absent => {
                    "add as a learner, start, wait until it has caught up, promote, compare data"
                }
                Stage::Added => {
                    "already added: start, wait until it has caught up, promote, compare data"
                }
                Stage::Learner => {
                    "already a learner: wait until it has caught up, promote, compare data"
                }
                Stage::Voter => "already a voter: nothing to do",
            };
            let NewMember { name, peer_urls, .. } = &step.member;
            writeln!(f, "  {name} at {}: {what}", peer_urls.join(", "))?;
        }
        for (name, cluster) in &self.clusters {
            writeln!(f, "  flags for {name}'s manifest or unit: {}", joining_flags(cluster))?;
        }

        write!(
            f,
            "  Members are added one at a time, each with an empty data directory. A member whose \
             flags list only itself would create a second, empty cluster."
        )
    }
}

/// A member's name, or its id if it never started.
pub(super) fn display_name(member: &Member) -> String {
    if member.name.is_empty() { ids::hex(member.id) } else { member.name.clone() }
}

/// A member in `--initial-cluster`. A joining server compares only the URLs, but takes equal names
/// for one member. So the id stands for a name that another member has too.
fn entries(member: &Member, all: &[Member]) -> Vec<String> {
    let is_shared = all.iter().any(|other| other.name == member.name && other.id != member.id);
    let name = if is_shared { ids::hex(member.id) } else { display_name(member) };
    member.peer_urls.iter().map(|url| format!("{name}={url}")).collect()
}

/// Whether a listed member is the requested one. Compares peer URLs, since a member has no name
/// until it starts.
pub(super) fn is_same(member: &Member, wanted: &NewMember) -> bool {
    member.peer_urls.iter().any(|url| wanted.peer_urls.contains(url))
}

/// `--initial-cluster` for each member to start, assuming that those before it have joined.
fn clusters(present: &[Member], steps: &[PlannedStep]) -> Vec<(String, String)> {
    let pair = |name: &str, url: &String| format!("{name}={url}");
    let started = present.iter().filter(|member| !member.name.is_empty());
    let mut cluster: Vec<String> = started.flat_map(|member| entries(member, present)).collect();
    let waiting = steps.iter().filter(|step| matches!(step.stage, Stage::Absent | Stage::Added));
    let joined = waiting.map(|PlannedStep { member, .. }| {
        cluster.extend(member.peer_urls.iter().map(|url| pair(&member.name, url)));
        (member.name.clone(), cluster.join(","))
    });
    joined.collect()
}

/// A warning if members run an etcd version that does not save promotions, so that a later upgrade
/// would fail.
pub(super) fn unsaved_promotions(versions: &[String]) -> Option<String> {
    let is_affected = |version: &&String| {
        let patch = version.strip_prefix("3.5.").and_then(|patch| patch.split(['-', '+']).next());
        patch
            .and_then(|patch| patch.parse().ok())
            .is_some_and(|n| UNSAVED_PROMOTION_PATCHES.contains(&n))
    };
    let version = versions.iter().find(is_affected)?;
    Some(format!(
        "etcd {version} has a bug: it does not save in its database that a learner was promoted \
         (3.5.1 to 3.5.19). Before you upgrade to 3.6, upgrade all members to the newest 3.5; \
         otherwise the upgrade fails with `too many learner members in cluster`"
    ))
}

fn stage(found: Option<&Member>) -> Stage {
    match found {
        None => Stage::Absent,
        Some(member) if !member.is_learner => Stage::Voter,
        Some(member) if member.name.is_empty() => Stage::Added,
        Some(_) => Stage::Learner,
    }
}

pub(super) fn check_wanted(
    member: &NewMember,
    before: &[NewMember],
    present: &[Member],
) -> Result<(), GrowError> {
    let bad = |reason: String| GrowError::Wanted { name: member.name.clone(), reason };
    if member.name.is_empty() || member.peer_urls.is_empty() {
        return Err(bad("it needs a name and a peer URL: name=https://host:2380".to_owned()));
    }
    let shares =
        |other: &NewMember| other.peer_urls.iter().any(|url| member.peer_urls.contains(url));
    if before.iter().any(|other| other.name == member.name || shares(other)) {
        return Err(bad("its name or peer URL is in the list twice".to_owned()));
    }
    if let Some(other) =
        present.iter().find(|other| other.name == member.name && !is_same(other, member))
    {
        let urls = other.peer_urls.join(", ");
        return Err(bad(format!("the cluster already has a member with this name at {urls}")));
    }
    if let Some(other) = present.iter().find(|other| is_same(other, member)) {
        if !other.name.is_empty() && other.name != member.name {
            return Err(bad(format!("its peer URL is in use by member {}", other.name)));
        }
        if other.name.is_empty() && !other.is_learner {
            return Err(bad(format!(
                "it was already added as a voter, but never started, and counts for the quorum; \
                 remove member {} first",
                ids::hex(other.id)
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn present_member(id: u64, name: &str, learner: bool) -> Member {
        let peer_urls = vec![format!("https://10.0.0.{id}:2380")];
        Member { id, name: name.to_owned(), peer_urls, is_learner: learner, ..Member::default() }
    }

    fn wanted(id: u64, name: &str) -> NewMember {
        let peer_urls = vec![format!("https://10.0.0.{id}:2380")];
        NewMember { name: name.to_owned(), peer_urls, client_urls: Vec::new() }
    }

    fn stages(present: &[Member], list: &[NewMember]) -> Vec<(String, Stage)> {
        let plan = GrowPlan::make(present, list).unwrap();
        plan.steps.into_iter().map(|step| (step.member.name, step.stage)).collect()
    }

    #[test]
    fn interrupted_run_continues_with_half_added_members() {
        let list = [wanted(2, "b"), wanted(3, "c")];
        let one = [present_member(1, "a", false)];
        let expect = |pairs: &[(&str, Stage)]| -> Vec<(String, Stage)> {
            pairs.iter().map(|(name, stage)| ((*name).to_owned(), *stage)).collect()
        };
        let fresh = expect(&[("b", Stage::Absent), ("c", Stage::Absent)]);
        assert_eq!(stages(&one, &list), fresh);
        let added = [present_member(1, "a", false), present_member(3, "", true)];
        assert_eq!(stages(&added, &list), expect(&[("c", Stage::Added), ("b", Stage::Absent)]));
        let learner = [present_member(1, "a", false), present_member(3, "c", true)];
        assert_eq!(stages(&learner, &list), expect(&[("c", Stage::Learner), ("b", Stage::Absent)]));
        let all = [
            present_member(1, "a", false),
            present_member(2, "b", false),
            present_member(3, "c", false),
        ];
        let plan = GrowPlan::make(&all, &list).unwrap();
        assert!(plan.is_done() && plan.advice().count() == 0);
        assert_eq!(plan.members_after, 3);
        let text = GrowPlan::make(&added, &list).unwrap().to_string();
        assert!(text.contains("from 2 to 3") && text.contains("already added"), "{text}");
        let even = GrowPlan::make(&one, &list[..1]).unwrap();
        assert!(even.advice().any(|advice| advice.text().contains("no more failures")));
    }

    #[test]
    fn conflicting_members_are_refused_before_any_change() {
        let one = [present_member(1, "a", false)];
        let refuse =
            |present: &[Member], list: &[NewMember]| GrowPlan::make(present, list).unwrap_err();
        let error = refuse(
            &[present_member(1, "a", false), present_member(9, "z", true)],
            &[wanted(2, "b")],
        );
        assert!(matches!(error, GrowError::OtherLearner { .. }), "{error}");
        for (list, piece) in [
            (vec![wanted(2, "a")], "has a member with this name"),
            (vec![wanted(1, "b")], "in use by member a"),
            (vec![wanted(2, "b"), wanted(3, "b")], "list twice"),
            (vec![wanted(2, "b"), wanted(2, "c")], "list twice"),
            (vec![wanted(2, "")], "needs a name"),
            (vec![NewMember { name: "b".to_owned(), ..NewMember::default() }], "a peer URL"),
        ] {
            let error = refuse(&one, &list).to_string();
            assert!(error.contains(piece), "{error}");
        }
        let voter = [present_member(1, "a", false), present_member(2, "", false)];
        assert!(refuse(&voter, &[wanted(2, "b")]).to_string().contains("remove member 2 first"));
    }

    #[test]
    fn start_command_lists_all_members() {
        let members = [present_member(1, "a", false), present_member(2, "", true)];
        let start = MemberStart::of(&wanted(2, "b"), 2, &members);
        assert_eq!(start.initial_cluster, "a=https://10.0.0.1:2380,b=https://10.0.0.2:2380");
        assert!(start.to_string().contains("--initial-cluster-state existing"), "{start}");
        assert!(start.to_string().contains("--listen-client-urls https://10.0.0.2:2379"));
        let tls = TlsFiles::kubeadm(std::path::Path::new("/etc/kubernetes/pki/etcd"));
        let instructions = start.instructions(&tls);
        assert!(
            instructions.contains("--peer-cert-file /etc/kubernetes/pki/etcd/peer.crt"),
            "{instructions}"
        );
        assert!(!instructions.contains("/PATH/TO"), "{instructions}");
        let flags = "--initial-cluster=a=https://10.0.0.1:2380,b=https://10.0.0.2:2380 \
                     --initial-cluster-state=existing";
        assert!(instructions.contains(flags), "{instructions}");
    }

    #[test]
    fn a_member_with_plain_peers_serves_clients_with_tls_if_its_cluster_does() {
        let new = NewMember { peer_urls: vec!["http://b:2380".to_owned()], ..wanted(2, "b") };
        for (of_cluster, own) in
            [("https://a:1", "https://b:2379"), ("http://a:1", "http://b:2379")]
        {
            let old =
                Member { client_urls: vec![of_cluster.into()], ..present_member(1, "a", false) };
            assert_eq!(MemberStart::of(&new, 2, &[old]).client_urls(), [own]);
        }
    }

    #[test]
    fn members_of_one_name_are_listed_apart() {
        let members = [present_member(1, "default", false), present_member(2, "default", false)];
        let listed = MemberStart::of(&wanted(3, "c"), 3, &members).initial_cluster;
        assert!(listed.starts_with("1=https://10.0.0.1:2380,2=https://10.0.0.2:2380,c="));
        assert_eq!(GrowPlan::make(&members, &[wanted(3, "c")]).unwrap().clusters[0].1, listed);
    }

    #[test]
    fn plan_lists_the_flags_for_each_manifest() {
        let list = [wanted(2, "b"), wanted(3, "c")];
        let plan = GrowPlan::make(&[present_member(1, "a", false)], &list).unwrap();
        let (a, b, c) =
            ("a=https://10.0.0.1:2380", "b=https://10.0.0.2:2380", "c=https://10.0.0.3:2380");
        let want = [("b".to_owned(), format!("{a},{b}")), ("c".to_owned(), format!("{a},{b},{c}"))];
        assert_eq!(plan.clusters, want);
        assert!(plan.to_string().contains("--initial-cluster-state=existing"));
    }

    #[test]
    fn plan_warns_of_versions_that_do_not_save_promotions() {
        let instructions = |version: &str| unsaved_promotions(&[version.to_owned()]).is_some();
        assert!(instructions("3.5.1") && instructions("3.5.19") && instructions("3.5.9-k3s1"));
        for version in ["3.5.0", "3.5.20", "3.4.27", "3.6.1", "3.5", ""] {
            assert!(!instructions(version), "{version}");
        }
    }
}

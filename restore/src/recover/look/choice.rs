//! Asks [`holdfast_policies::choice`] about the state that a recovery would use, and words its
//! question.

use holdfast_policies::choice::{self, Candidate, Holder, Timeline};
use holdfast_policies::outcome::{Caveat, Kind, Noted};

use super::local::{Look, users_in};
use super::stopped::StoppedMember;
use super::survey::Survey;
use crate::read::fetch::small_buckets;
use crate::recover::decide::{self, Decision, Refusal, Seen, THIS_NODE, Way};
use crate::recover::machine::probe::{Prober, raft_position};

impl Survey {
    /// Adds what other stores hold beyond the vault.
    pub fn consider(&mut self, others: impl IntoIterator<Item = Candidate>) {
        self.details.stores.extend(others);
    }

    /// Decides, with all that was seen. `lost`: the members that the operator has named.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn decide(&self, lost: &[String]) -> Result<Decision, Refusal> {
        decide::decide(self.node.prepared.origin, (&self.situation, &self.details), lost)
    }

    /// Members that have told nothing may have had old disks. That shows once there is a quorum.
    pub(crate) async fn lacking_after_start(&self) -> Noted<()> {
        if !self.situation.has_mute() {
            return Noted::new(());
        }
        let prober = Prober { login: &self.login, contents: &self.contents };
        let (origin, seen) = (self.node.prepared.origin, prober.member(&self.local_url()).await);
        let caveats = match seen.data() {
            Some(it) => decide::lacking_after_start(origin, (&self.situation, &self.details), it),
            None => {
                let text = format!("the cluster was not compared with the {origin}: etcd {seen}");
                vec![Caveat::new(Kind::MemberNotCompared, text)]
            }
        };
        Noted::new(()).with(caveats).answered_by(&self.request.answers())
    }

    /// Takes over what was found of this node's member, and asks the running members that have no
    /// quorum how far they have come.
    pub(crate) async fn note_members(&mut self, look: Look) {
        let Look { seen, damage, mut candidate, cluster_id, users } = self.with_files(look).await;
        if let Some((own, users)) = candidate.as_mut().zip(users) {
            self.compare_users(own, users).await;
        }
        let is_former =
            |id: u64| id != self.situation.cluster_id && self.situation.former_ids.contains(&id);
        if let Some(candidate) = &mut candidate
            && cluster_id.is_some_and(is_former)
            && !self.request.is_of_file()
        {
            candidate.timeline = Timeline::Abandoned;
        }
        let own = candidate.is_none().then(|| (THIS_NODE.to_owned(), self.local_url(), &seen));
        let others = self.situation.others.iter();
        let others = others.map(|other| (other.name.clone(), other.url.clone(), &other.seen));
        let running = others.chain(own).filter(|(.., seen)| matches!(seen, Seen::Holding(_)));
        let login = &self.login;
        let asked =
            Vec::from_iter(running.map(|(name, url, _)| async move {
                Some((name, raft_position(login, &url).await?))
            }));
        self.details.applied =
            futures::future::join_all(asked).await.into_iter().flatten().collect();
        (self.details.own, self.details.is_damaged) = (candidate, damage.is_some());
        (self.situation.local, self.damage) = (seen, damage);
    }

    /// A member that runs without a quorum tells neither its users nor its unconfirmed entries, but
    /// a copy of its files does.
    async fn with_files(&self, look: Look) -> Look {
        if look.candidate.is_some()
            || !matches!(look.seen, Seen::Holding(_))
            || self.request.goes_back
        {
            return look;
        }
        match self.look_in(&self.dirs(), &self.contents).await {
            Ok(files) if files.damage.is_none() => Look { seen: look.seen, ..files },
            _ => look,
        }
    }

    /// A restore by etcdutl keeps the cluster's id and counts its entries anew. So a member that
    /// has the vault's users, or later ones, is not behind the vault, whatever its index says.
    async fn compare_users(&self, own: &mut Candidate, users: (u64, bool)) {
        let Ok(small) = small_buckets(&self.state.reader).await else { return };
        let (stored, index) = (users_in(&small), self.state.reader.entry().raft_index);
        if users < stored {
            return;
        }
        let index = index + u64::from(users > stored);
        // The index before unconfirmed entries stays, because it tells whether they were replaced.
        let end = own.unconfirmed.as_mut().unwrap_or(&mut own.position);
        end.raft_index = end.raft_index.max(index);
        if users > stored {
            own.bound.raft_index = own.bound.raft_index.max(index);
        } else if own.unconfirmed.is_none() {
            own.bound.raft_index = 0;
        }
    }

    /// Whether a new cluster gets this member's unconfirmed entries.
    pub(crate) fn keeps_unconfirmed(&self, member: &StoppedMember) -> bool {
        let all = decide::candidates(&self.situation, &self.details);
        let mut own = member.candidate(THIS_NODE);
        let known = all.iter().find(|known| known.name == THIS_NODE);
        own.timeline = known.map_or(own.timeline, |known| known.timeline);
        own.keeps_unconfirmed(&all)
    }

    /// What may hold more than the data that a way uses, and the question about each. The operator
    /// gives those writes up by going back or by `--survivor`; doubts about the vault's state are
    /// its caveats. A cluster whose members have a quorum needs no choice.
    pub(crate) fn questions(&self, way: Way) -> Vec<(Holder, String)> {
        let (request, situation) = (&self.request, &self.situation);
        let has_fellows =
            situation.others.iter().any(|other| !matches!(other.seen, Seen::Absent(_)));
        let holder = match way {
            _ if request.goes_back || request.keeps_survivor || request.keeps_data => {
                return Vec::new();
            }
            Way::Restore => Holder::Vault,
            Way::Survivor => Holder::Member,
            Way::Keep
                if !has_fellows && !situation.is_placed && situation.local.living().is_none() =>
            {
                Holder::Member
            }
            Way::Keep | Way::Join | Way::Files => return Vec::new(),
        };
        let all = decide::candidates(situation, &self.details);
        let is_used = |one: &&Candidate| {
            one.holder == holder && (holder == Holder::Vault || one.name == THIS_NODE)
        };
        let Some(used) = all.iter().find(is_used) else { return Vec::new() };
        let objections = choice::take(used, &all).objections;
        let questions = objections.iter().map(|one| (one.holder, self.question(one, used)));
        let mut questions = Vec::from_iter(questions);
        questions.dedup();
        questions
    }

    /// Says what may hold more than `used`, and names a command for each answer.
    fn question(&self, objection: &Candidate, used: &Candidate) -> String {
        let (origin, stored) = (self.node.prepared.origin, self.contents.revision);
        let restore = format!("--revision {stored} restores the {origin}'s data");
        let more = match objection.bound.revision {
            i64::MAX => "writes in a WAL file that is missing".to_owned(),
            _ if objection.timeline == Timeline::Later => {
                format!("writes of another history, up to revision {}", objection.position.revision)
            }
            revision if revision > stored => format!("writes up to revision {revision}"),
            _ => "later changes of users".to_owned(),
        };
        match objection.holder {
            Holder::Member if objection.name == THIS_NODE => {
                let (state, details) = (self.damage.as_ref(), self.salvage_advice());
                let state = state.map(|damage| format!("{damage}. It ")).unwrap_or_default();
                let answers = match objection.position.revision {
                    0 => "Choose: salvage it with an earlier snapshot (--file)",
                    _ => "Choose: --survivor continues from the salvage",
                };
                format!(
                    "this node's member {state}may have {more}, which the {origin} lacks. \
                     {details}. {answers}; {restore}"
                )
            }
            Holder::Member => self.question_about_running(objection, used),
            _ if objection.text.is_empty() => format!(
                "the {origin} may have later changes of users than this node. Choose: --survivor \
                 continues from this node's data; {restore}"
            ),
            _ if used.holder == Holder::Vault => {
                format!("{}, or give --revision {stored} to do without it", objection.text)
            }
            _ => format!("{}, or give --survivor to do without it", objection.text),
        }
    }

    /// For another member, which runs without a quorum.
    fn question_about_running(&self, member: &Candidate, used: &Candidate) -> String {
        const STOP: &str = "run `holdfast recover --stop` there and name it in --lost";
        let (origin, stored) = (self.node.prepared.origin, self.contents.revision);
        let revision = member.position.revision;
        let answers = match used.holder {
            // --survivor would also keep records that differ from the vault's.
            Holder::Member => format!(
                "Run `holdfast recover --dry-run` there. If that sends you back here, or its log \
                 ends no later, {STOP} ({})",
                self.log_end()
            ),
            _ if revision < stored => format!(
                "The {origin} has revision {stored}. To restore that, {STOP}; `holdfast salvage` \
                 then tells how far its files go"
            ),
            _ => format!("Choose: recover there; or {STOP}"),
        };
        format!(
            "{} runs without a quorum, and its files may have writes after revision {revision}. \
             {answers}",
            member.name
        )
    }

    /// Where this node's log ends. Of two logs, the one with the higher term ends later.
    fn log_end(&self) -> String {
        match self.details.own.as_ref().map(|own| own.last_entry) {
            Some((term @ 1.., index)) => {
                format!("this node's log ends at term {term}, index {index}")
            }
            _ if self.damage.is_some() => "the end of this node's log cannot be read".to_owned(),
            _ => "to see where this node's log ends, run `holdfast recover --stop` here and then \
                  this again"
                .to_owned(),
        }
    }

    /// Whether a new cluster from this node's data is behind the vault, and another survivor may
    /// have a longer log.
    pub(crate) fn caveats_of_survivor(&self) -> Vec<Caveat> {
        let all = decide::candidates(&self.situation, &self.details);
        let own = all.iter().find(|candidate| candidate.name == THIS_NODE);
        let reach = own.map_or(0, |own| own.reach(&all).revision);
        let (origin, stored) = (self.node.prepared.origin, self.contents.revision);
        let is_behind = self.request.keeps_survivor && reach < stored;
        let behind = format!("the {origin} has revision {stored}, and this node only {reach}");
        // Of three members, two survivors have a quorum, and need no choice.
        let members = self.situation.local.data().into_iter().flat_map(|data| &data.members);
        let is_large = members.filter(|member| !member.is_learner).count() > 3;
        let compare = format!(
            "{}. If another member has its data, and its log ends later, recover there",
            self.log_end()
        );
        let behind = is_behind.then(|| Caveat::new(Kind::BehindVault, behind));
        behind
            .into_iter()
            .chain(is_large.then(|| Caveat::new(Kind::OtherSurvivor, compare)))
            .collect()
    }
}

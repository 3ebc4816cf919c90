//! What answers the calls on our side: one member, or a cluster of three in which both kinds of
//! server take turns. Either must answer like a single etcd 3.6.

use super::steps::{Call, Step, Who};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_tests::etcd::BUNDLED;
use holdfast_tests::objects::Random;
use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Debug, Clone)]
pub struct Layout {
    /// The first member serves the watches.
    pub versions: Vec<&'static str>,
    pub leader: usize,
    pub peer_delay_ms: u64,
}

impl Layout {
    pub fn single(version: &'static str) -> Layout {
        Layout { versions: vec![version], leader: 0, peer_delay_ms: 0 }
    }

    /// One or two members of each kind, any of them leading.
    pub fn mixed(seed: u64) -> Layout {
        let mut random = Random::new(!seed);
        let mut pick = |count| usize::try_from(random.below(count)).unwrap();
        let mut versions = vec![BUNDLED, "3.6", [BUNDLED, "3.6"][pick(2)]];
        versions.rotate_left(pick(3));
        Layout { versions, leader: pick(3), peer_delay_ms: [0, 0, 1, 3][pick(4)] }
    }

    pub fn is_cluster(&self) -> bool {
        self.versions.len() > 1
    }

    /// The member that gets a call. It stays the same when other steps are removed.
    pub fn member_for(&self, step: &Step) -> usize {
        if matches!(step.call, Call::Watch(..) | Call::Cancel(..)) {
            return 0;
        }
        let mut hasher = DefaultHasher::new();
        format!("{step:?}").hash(&mut hasher);
        usize::try_from(hasher.finish() % self.versions.len() as u64).unwrap()
    }

    /// The steps that this layout must answer like a single member.
    pub fn comparable(&self, mut steps: Vec<Step>) -> Vec<Step> {
        if !self.is_cluster() {
            return steps;
        }
        steps.retain(|step| {
            use Call::*;
            !matches!(step.call, Members(_) | RemoveMember(_) | PromoteMember(_) | Status)
                && !matches!(step.call, MoveLeader(_) | Downgrade(_))
        });
        steps.iter_mut().for_each(make_reads_succeed);
        steps
    }
}

/// etcd 3.6.16 refuses a transaction for one of its reads only on the member that was asked, and
/// applies it on the others (docs/reference/conformance.md).
fn make_reads_succeed(step: &mut Step) {
    let Call::Txn(txn) = &mut step.call else { return };
    let mut all = txn.success.iter().chain(&txn.failure);
    if all.all(|it| matches!(it.request, Some(Request::RequestRange(_)))) {
        return;
    }
    let may_be_denied = matches!(step.who, Who::User(name) if name != "root");
    for branch in [&mut txn.success, &mut txn.failure] {
        branch.retain_mut(|it| match &mut it.request {
            Some(Request::RequestRange(range)) => {
                range.revision = 0;
                !may_be_denied
            }
            _ => true,
        });
    }
}

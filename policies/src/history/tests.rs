//! Generated histories, compared through a [`Sample`].

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;

/// The key, and whether it is deleted if it exists.
type Write = (u16, bool);

/// A model of etcd. Each record has a revision of its own, from 2 on.
#[derive(Clone, Default)]
struct Etcd {
    records: Vec<(u16, i64, &'static str)>,
    is_compacted: bool,
}

impl Etcd {
    fn revision(&self) -> i64 {
        self.records.len() as i64 + 1
    }

    fn after(&self, writes: &[Write], value: &'static str) -> Etcd {
        let mut next = self.clone();
        for &(key, deletes) in writes {
            let created = match next.records.iter().rfind(|(known, ..)| *known == key) {
                None | Some((_, 0, _)) => next.revision() + 1,
                Some(_) if deletes => 0,
                Some((_, created, _)) => *created,
            };
            next.records.push((key, created, value));
        }
        next
    }

    fn with_keys(&self, keys: std::ops::Range<u16>, value: &'static str) -> Etcd {
        self.after(&Vec::from_iter(keys.map(|key| (key, false))), value)
    }

    fn beside(&self, vault: &Etcd) -> Evidence {
        let (mut sample, mut found, end) = (Sample::default(), Versions::new(), vault.revision());
        for (revision, (key, created, value)) in (2..).zip(&vault.records) {
            sample.add(&key.to_be_bytes(), Version::of(*created, revision, value));
        }
        let at = if self.is_compacted { self.revision() } else { self.revision().min(end) };
        for (revision, (key, created, value)) in (2..=at).zip(&self.records) {
            let key = key.to_be_bytes().to_vec();
            match created {
                0 => found.remove(&key),
                _ => found.insert(key, Version::of(*created, revision, value)),
            };
        }
        let mut evidence = sample.evidence(end, at, &found).0;
        evidence.source.linearizable = true;
        Evidence { is_vault_empty: vault.records.is_empty(), ..evidence }
    }
}

fn writes(keys: std::ops::Range<u16>, max: usize) -> impl Strategy<Value = Vec<Write>> {
    vec((keys, proptest::bool::weighted(0.2)), 0..max)
}

/// The relation of a cluster that is known to differ, as after a refusal.
fn differing(evidence: Evidence) -> Relation {
    compare(&Evidence { difference: Some(String::new()), ..evidence }).0
}

proptest! {
    #[test]
    fn one_history_never_differs(
        past in writes(0..150, 300), later in writes(0..150, 300), is_compacted: bool,
    ) {
        let earlier = Etcd::default().after(&past, "ours");
        let cluster = Etcd { is_compacted, ..earlier.after(&later, "ours") };
        let relation = compare(&cluster.beside(&earlier)).0;
        prop_assert!(relation == Relation::Same || is_compacted && relation == Relation::Unknown);
        let mut lagging = earlier.beside(&cluster);
        lagging.source.linearizable = false;
        let expected = if later.is_empty() { Relation::Same } else { Relation::Behind };
        prop_assert_eq!(compare(&lagging).0, expected);
    }

    #[test]
    fn a_cluster_that_began_anew_is_never_accepted_however_long_it_runs(
        first in 0..20_u16, data in 21..200_u16, life in writes(0..300, 600), is_compacted: bool,
    ) {
        let seeded = Etcd::default().with_keys(0..first, "fixed");
        let vault = seeded.with_keys(first..first + data, "ours");
        let evidence = Etcd { is_compacted, ..seeded.after(&life, "other") }.beside(&vault);
        let evidence = Evidence { first_snapshot: Some(2), ..evidence };
        let is_refused = |relation| matches!(relation, Relation::Empty | Relation::Foreign);
        let relation = compare(&evidence).0;
        prop_assert!(is_refused(relation) || is_compacted && relation == Relation::Unknown);
        prop_assert!(is_refused(differing(evidence)));
    }

    #[test]
    fn a_rollback_that_keeps_most_keys_is_a_fork(
        kept in 60..300_u16, lost in writes(300..320, 100), life in writes(300..400, 200),
    ) {
        let past = Etcd::default().with_keys(0..kept, "ours");
        let vault = past.after(&lost, "ours").with_keys(300..301, "ours");
        prop_assert_eq!(compare(&past.after(&life, "other").beside(&vault)).0, Relation::Forked);
    }

    #[test]
    fn a_copy_of_any_state_and_any_cluster_beside_an_empty_vault_are_accepted(
        past in writes(0..150, 100), later in writes(0..150, 300),
    ) {
        let cluster = Etcd::default().after(&past, "ours");
        let copy = Evidence { is_copy: true, ..cluster.beside(&cluster.after(&later, "ours")) };
        prop_assert_eq!(differing(copy), Relation::Forked);
        prop_assert_eq!(differing(cluster.beside(&Etcd::default())), Relation::Forked);
    }
}

#[test]
fn an_unknown_relation_stops_no_backup_and_ends_no_refusal_by_itself() {
    use Admission::{Continue, Differs, Refuse, Suspect};
    let seeded = Etcd::default().with_keys(0..12, "fixed");
    let vault = seeded.with_keys(12..72, "ours");
    let compacted = |past: &Etcd| {
        let busy = past.after(&[(500, false); 100], "").with_keys(71..72, "later");
        Etcd { is_compacted: true, ..busy }.beside(&vault)
    };
    let (none, reason) = (Doubts::default(), || "it has compacted revision 73".to_owned());
    let differed = Doubts { has_differed: true, ..none };
    for (doubts, wiped, intact) in [
        (none, Continue, Continue),
        (Doubts { has_shrunk: true, ..none }, Suspect, Continue),
        (Doubts { was_refused: true, ..none }, Refuse(reason()), Continue),
        (differed, Refuse(reason()), Differs(reason())),
        (Doubts { has_old_data: true, ..differed }, Differs(reason()), Differs(reason())),
    ] {
        assert_eq!(admit(&compacted(&seeded), doubts), wiped, "{doubts:?}");
        assert_eq!(admit(&compacted(&vault), doubts), intact, "{doubts:?}");
    }
}

//! Salvages simulated members after power cuts and other damage. `tests/salvage.py` does that with
//! upstream's etcd; here every seed repeats exactly, and the workloads are less friendly.
//! `HOLDFAST_SALVAGE_SEEDS` sets the number of members.

mod member;

use std::sync::Arc;

use holdfast_bolt::fault::MemoryDisk;
use holdfast_core::buckets::{AUTH_USERS, LEASE};
use holdfast_core::record::KeyValue;
use holdfast_core::salvage::{Backup, Input, SalvageError, Salvaged, ValueCheck, Verdict};
use holdfast_core::wal::{SEGMENT_BYTES, segment_name};

use crate::random::Random;
use member::{Commit, Member, PAGE, State};

/// Members with a case that takes hundreds of seeds to find.
const RARE_SEEDS: [u64; 13] = [39, 78, 99, 101, 105, 106, 115, 122, 143, 248, 417, 563, 574];
const CASES_PER_MEMBER: usize = 12;

/// One moment of a member, whose WAL begins at an earlier commit.
struct Case<'a> {
    member: &'a Member,
    random: Random,
    /// From that commit to the last.
    commits: &'a [Commit],
    last: &'a Commit,
}

fn for_each_case(check: impl Fn(&mut Case<'_>) -> Result<(), String>) {
    for_each_case_of(Member::run, check);
}

fn for_each_case_of(run: fn(u64) -> Member, check: impl Fn(&mut Case<'_>) -> Result<(), String>) {
    let seeds = std::env::var("HOLDFAST_SALVAGE_SEEDS").map_or(8, |seeds| seeds.parse().unwrap());
    let mut failures = Vec::new();
    for seed in (0..seeds).chain(RARE_SEEDS) {
        let (member, mut random) = (run(seed), Random::new(seed));
        for number in 0..CASES_PER_MEMBER {
            let end = 20 + random.below(member.commits.len() - 20);
            let commits = &member.commits[random.below(end - 10)..=end];
            let (last, random) = (&member.commits[end], Random::new(random.next()));
            let checked = check(&mut Case { member: &member, random, commits, last });
            failures
                .extend(checked.err().map(|text| format!("seed {seed}, case {number}: {text}")));
        }
    }
    assert!(failures.is_empty(), "{} cases:\n{}", failures.len(), failures.join("\n"));
}

fn salvage(database: Vec<u8>, wal: Vec<u8>, backup: Option<&Commit>) -> Salvaged {
    let input = Input {
        database: Arc::new(database),
        segments: vec![(segment_name(0, 0), Arc::new(wal))],
        snapshot_index: 0,
        backup: backup.map(|commit| Backup {
            database: Arc::new(commit.file.clone()),
            has_exact_index: true,
        }),
        scratch: Box::new(MemoryDisk::new()),
        check_value: |_, value| match value.chunks(8).all(|part| value.starts_with(part)) {
            true => ValueCheck::Decoded,
            false => ValueCheck::Damaged,
        },
    };
    holdfast_core::salvage::salvage(input).unwrap()
}

fn state_of(salvaged: &Salvaged) -> State {
    let mut state = State::new();
    let read = salvaged.for_each(|record| {
        let key = record.user_key().unwrap().to_vec();
        assert!(record.at.revision.sub < 10_000, "a later salvage would refuse this record");
        state.remove(&key);
        state.extend((!record.at.tombstone).then(|| (key, record.raw_value.to_vec())));
        Ok::<_, SalvageError>(())
    });
    read.map(|()| state).unwrap()
}

fn expect(holds: bool, what: &str, salvaged: &Salvaged) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| format!("{what}: {:?}", salvaged.report))
}

impl Case<'_> {
    fn wal(&self) -> Vec<u8> {
        self.member.wal(self.commits[0].index, self.last.index)
    }

    /// Page writes of the last commits are lost.
    fn power_cut(&mut self) -> Vec<u8> {
        let cached = &self.commits[self.commits.len() - 2 - self.random.below(8)..];
        let (mut file, times) = (cached[0].file.clone(), self.random.pick(&[2, 3, 10]).unwrap());
        file.resize(self.last.file.len(), 0);
        for (old, new) in cached.iter().zip(&cached[1..]) {
            for (number, page) in new.file.chunks(PAGE).enumerate() {
                if old.file.chunks(PAGE).nth(number) != Some(page) && !self.random.once_in(times) {
                    file[number * PAGE..][..PAGE].copy_from_slice(page);
                }
            }
        }
        file
    }

    /// A result that is called consistent is a state that the member had.
    fn check_claim(&self, salvaged: &Salvaged) -> Result<(), String> {
        let (found, then) = (state_of(salvaged), self.member.state_at(salvaged.report.revision));
        let wrong = found.keys().chain(then.keys()).find(|key| found.get(*key) != then.get(*key));
        let Some(key) = wrong.filter(|_| salvaged.report.is_consistent()) else { return Ok(()) };
        let (name, has, had) =
            (key.escape_ascii(), found.contains_key(key), then.contains_key(key));
        expect(false, &format!("{name} is wrong (present: {has}, expected: {had})"), salvaged)
    }

    fn check_last_state(&self, salvaged: &Salvaged) -> Result<(), String> {
        self.check_claim(salvaged)?;
        expect(salvaged.report.verdict() == Verdict::Exact, "not exact", salvaged)?;
        expect(salvaged.report.revision == self.last.revision, "another revision", salvaged)?;
        let leases = self.last.leases.iter().map(|(key, value)| (&key[..], &value[..]));
        let users = self.last.users.iter().map(|(key, value)| (&key[..], &value[..]));
        expect(salvaged.small.entries(AUTH_USERS).eq(users), "other users", salvaged)?;
        let is_noted = salvaged.report.notes.iter().any(|note| note.contains("leases"));
        expect(is_noted || salvaged.small.entries(LEASE).eq(leases), "other leases", salvaged)
    }
}

#[test]
fn a_sound_member_is_exact_and_has_no_damage() {
    for_each_case(|case| {
        let behind = &case.commits[case.commits.len() - 1 - case.random.below(4)];
        let salvaged = salvage(behind.file.clone(), case.wal(), None);
        case.check_last_state(&salvaged)?;
        expect(salvaged.report.damage.is_empty(), "a false alarm", &salvaged)
    });
}

#[test]
fn a_sound_member_whose_wal_has_once_lost_an_entry_is_exact_and_has_no_damage() {
    for_each_case_of(Member::run_with_lost_entry, |case| {
        let behind = &case.commits[case.commits.len() - 1 - case.random.below(4)];
        let has_entry = behind.index >= case.member.new_term_index();
        let file = if has_entry { &behind.file } else { &case.last.file };
        let backup = &case.commits[case.random.below(case.commits.len() - 4)];
        [None, Some(backup)].into_iter().try_for_each(|backup| {
            let salvaged = salvage(file.clone(), case.wal(), backup);
            case.check_last_state(&salvaged)?;
            expect(salvaged.report.damage.is_empty(), "a false alarm", &salvaged)
        })
    });
}

#[test]
fn the_entries_after_the_last_recorded_commit_are_applied_and_can_be_left_out() {
    for_each_case(|case| {
        let commit = &case.commits[case.commits.len() - 2 - case.random.below(3)];
        let (first, last) = (case.commits[0].index, case.last.index);
        let wal = case.member.wal_of_follower(first, last, commit.index);
        let salvaged = salvage(commit.file.clone(), wal, None);
        case.check_last_state(&salvaged)?;
        let confirmed = salvaged.confirmed();
        let is_named =
            salvaged.report.unconfirmed.is_some() || commit.revision == case.last.revision;
        expect(is_named && confirmed.report.revision == commit.revision, "not told", &salvaged)?;
        let users = commit.users.iter().map(|(key, value)| (&key[..], &value[..]));
        expect(confirmed.small.entries(AUTH_USERS).eq(users), "other users", &confirmed)?;
        case.check_claim(&confirmed)
    });
}

#[test]
fn no_member_holds_more_than_its_upper_bound() {
    for_each_case(|case| {
        let mut file = case.power_cut();
        file.chunks_mut(PAGE).filter(|_| case.random.once_in(3)).for_each(|page| page.fill(0));
        let backup = &case.member.commits[case.random.below(case.member.commits.len())];
        [file, Vec::new()].into_iter().try_for_each(|file| {
            let salvaged = salvage(file, case.wal(), Some(backup));
            expect(salvaged.report.highest_revision >= case.last.revision, "too low", &salvaged)
        })
    });
}

#[test]
fn the_upper_bound_holds_if_the_wal_and_the_newest_records_are_lost() {
    for_each_case(|case| {
        let (mut file, member) = (case.last.file.clone(), case.member);
        let newest = [&case.last.revision.to_be_bytes()[..], b"_"].concat();
        let has = |page: &[u8], part: &[u8]| page.windows(part.len()).any(|bytes| bytes == part);
        let pages = file.chunks_mut(PAGE).filter(|page| !has(page, b"consistent_index"));
        pages.filter(|page| has(page, &newest)).for_each(|page| page.fill(0));
        let backup = &member.commits[case.random.below(member.commits.len())];
        [None, Some(backup)].into_iter().try_for_each(|backup| {
            let salvaged = salvage(file.clone(), Vec::new(), backup);
            expect(salvaged.report.highest_revision >= case.last.revision, "too low", &salvaged)
        })
    });
}

#[test]
fn the_zeros_after_the_last_entry_do_not_make_a_segment_full() {
    let member = Member::run(1);
    let (commit, size) = (&member.commits[50], usize::try_from(SEGMENT_BYTES).unwrap());
    let mut wal = member.wal(0, commit.index);
    wal.resize(size, 0);
    assert_eq!(salvage(commit.file.clone(), wal, None).report.verdict(), Verdict::Exact);
}

#[test]
fn a_database_without_a_wal_is_a_true_state_but_not_exact() {
    let member = Member::run(1);
    let salvaged = salvage(member.commits[50].file.clone(), Vec::new(), None);
    assert!(salvaged.report.is_consistent() && salvaged.report.verdict() == Verdict::Partial);
}

#[test]
fn an_exact_result_after_a_power_cut_is_the_last_state() {
    let exact = std::cell::Cell::new((0, 0));
    for_each_case(|case| {
        let salvaged = salvage(case.power_cut(), case.wal(), None);
        let is_exact = salvaged.report.verdict() == Verdict::Exact;
        exact.update(|(exact, all)| (exact + usize::from(is_exact), all + 1));
        if is_exact { case.check_last_state(&salvaged) } else { case.check_claim(&salvaged) }
    });
    let (exact, all) = exact.get();
    println!("{exact} of {all} are exact");
    assert!(exact * 2 > all);
}

#[test]
fn a_backup_that_the_wal_reaches_makes_any_power_cut_exact() {
    for_each_case(|case| {
        let backup = &case.commits[5 + case.random.below(case.commits.len() - 5)];
        let salvaged = salvage(case.power_cut(), case.wal(), Some(backup));
        case.check_last_state(&salvaged)
    });
}

#[test]
fn a_hole_in_the_wal_gives_a_true_state_or_a_doubt() {
    for_each_case(|case| {
        let mut wal = case.wal();
        let start = wal.len() - case.random.below(wal.len().min(6000));
        wal[start..].iter_mut().take(512 << case.random.below(5)).for_each(|byte| *byte = 0);
        let salvaged = salvage(case.power_cut(), wal, None);
        case.check_claim(&salvaged)
    });
}

#[test]
fn a_lost_page_gives_a_true_state_or_a_doubt_also_with_an_old_or_foreign_backup() {
    let foreign = Member::run(u64::MAX);
    for_each_case(|case| {
        let (mut file, member) = (case.last.file.clone(), case.member);
        let page = case.random.below(file.len() / PAGE / 2);
        file[page * PAGE..][..PAGE].fill(0);
        let backups =
            [&member.commits, &foreign.commits].map(|all| all.get(case.random.below(all.len())));
        let backup = case.random.pick(&[None, backups[0], backups[1]]).unwrap();
        case.check_claim(&salvage(file, case.wal(), backup))
    });
}

#[test]
fn wrong_lengths_and_pointers_cause_no_panic() {
    for_each_case(|case| {
        let (mut file, mut wal) = (case.power_cut(), case.wal());
        for _ in 0..case.random.below(200) {
            let [byte, ..] = case.random.next().to_le_bytes();
            let (page, in_wal) =
                (case.random.below(file.len() / PAGE), case.random.below(wal.len()));
            file[page * PAGE + case.random.below(128)] = byte;
            wal[in_wal] ^= u8::from(byte < 8);
        }
        salvage(file, wal, None).for_each(|_| Ok::<_, SalvageError>(())).unwrap();
        Ok(())
    });
}

#[test]
fn a_member_that_ran_on_without_its_keys_keeps_its_later_writes_and_gets_those_keys_back() {
    let members = (0..7).map(|seed| Member::run_with_loss(seed, 500));
    let mut tried = 0;
    for member in members.filter(|member| member.state_at(300).len() > 100) {
        let before = member.commits.iter().find(|commit| commit.index == 500).unwrap();
        let last = member.commits.last().unwrap();
        let run = |backup| salvage(last.file.clone(), member.wal(50, last.index), backup);
        assert!(!run(None).report.is_consistent());
        let salvaged = run(Some(&member.commits[60]));
        assert_eq!(salvaged.report.verdict(), Verdict::Partial);
        assert!(salvaged.report.revision >= last.revision, "{:?}", salvaged.report);
        let (found, earlier) = (state_of(&salvaged), member.state_at(before.revision));
        let lacking = earlier.keys().filter(|key| !found.contains_key(*key)).count();
        assert!(
            lacking * 3 < earlier.len(),
            "{lacking} of {}: {:?}",
            earlier.len(),
            salvaged.report
        );
        tried += 1;
    }
    assert!(tried > 0);
}

#[test]
fn a_later_backup_does_not_move_a_sound_member_forward() {
    for_each_case(|case| {
        let salvaged = salvage(case.last.file.clone(), case.wal(), case.member.commits.last());
        case.check_last_state(&salvaged)?;
        expect(salvaged.report.damage.is_empty(), "a false alarm", &salvaged)
    });
}

/// So many losses take several replays, and a later one must not vouch for an earlier one's guess.
#[test]
fn a_record_that_the_member_never_wrote_is_named() {
    for_each_case(|case| {
        let mut file = case.last.file.clone();
        file.chunks_mut(PAGE).filter(|_| case.random.once_in(3)).for_each(|page| page.fill(0));
        let salvaged = salvage(file, case.wal(), None);
        let revision = |record: &Vec<u8>| KeyValue::decode(record).unwrap().mod_revision;
        for (key, record) in state_of(&salvaged) {
            let written = case.member.state_at(revision(&record)).get(&key).map(revision);
            let is_named = salvaged.report.doubtful_keys.iter().any(|(name, _)| *name == key);
            let text = format!("{} at {} is not named", key.escape_ascii(), revision(&record));
            expect(is_named || written == Some(revision(&record)), &text, &salvaged)?;
        }
        case.check_claim(&salvaged)
    });
}

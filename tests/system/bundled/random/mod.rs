//! Sends the same random calls to the bundled server, alone or in a mixed cluster, and to upstream,
//! and compares all answers, all watches, and HashKV at the end.
//!
//! Each seed gives a sequence of calls. `HOLDFAST_SEQUENCES` sets the number of sequences (default
//! 12, and 4 in clusters), `HOLDFAST_SEED` the first seed, and `HOLDFAST_STEPS` their length. If a
//! sequence finds a difference, the test shortens it on new servers and prints it with both
//! answers.

mod keys;
mod layout;
mod sequence;
mod side;
mod steps;
mod watches;

use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::{
    AlarmRequest, AuthUserAddRequest, CompactionRequest, Compare, DowngradeRequest, PutRequest,
    TxnRequest, WatchCreateRequest,
};
use holdfast_tests::etcd::BUNDLED;
use layout::Layout;
use side::Side;
use std::fmt::Write as _;
use std::time::Duration;
use steps::{Account, Call, Now, Step, Who};
use tokio::time::{Instant, sleep};

/// Time for the watches of both servers to become equal.
const SETTLED: Duration = Duration::from_secs(10);
/// The greatest number of runs to shorten a sequence.
const MOST_RUNS: usize = 80;

struct Difference {
    at: usize,
    ours: String,
    theirs: String,
}

/// Both servers.
struct Pair {
    layout: Layout,
    ours: Side,
    theirs: Side,
    /// The number of calls with equal answers; `refused` of them were errors.
    calls: u64,
    refused: u64,
}

impl Pair {
    async fn start(layout: Layout) -> Pair {
        let reference = Layout::single("3.6");
        let (ours, theirs) = tokio::join!(Side::start(&layout), Side::start(&reference));
        Pair { layout, ours, theirs, calls: 0, refused: 0 }
    }

    /// Waits until the watches of both are equal. Returns the differences if they stay different.
    async fn wait_for_equal_watches(&self) -> Result<(), (String, String)> {
        let deadline = Instant::now() + SETTLED;
        loop {
            tokio::join!(self.ours.watches.catch_up(), self.theirs.watches.catch_up());
            let shown = |side: &Side| {
                let lines = |lines: Vec<String>| lines.join("\n    ");
                let all = side.watches.log().into_iter();
                let all = all.map(|(id, log)| (id, side.comparable(lines(log))));
                all.collect::<Vec<_>>()
            };
            let (ours, theirs) = (shown(&self.ours), shown(&self.theirs));
            if ours == theirs {
                return Ok(());
            }
            if Instant::now() > deadline {
                let only = |these: &[((usize, i64), String)], those: &[((usize, i64), String)]| {
                    let mut text = String::new();
                    for ((stream, id), log) in these.iter().filter(|one| !those.contains(one)) {
                        write!(text, "\n  stream {stream}, watch {id}:\n    {log}").unwrap();
                    }
                    text
                };
                return Err((only(&ours, &theirs), only(&theirs, &ours)));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Compares the watches, and every member's records and users.
    async fn compare_ends(&mut self) -> Result<(), (String, String)> {
        self.wait_for_equal_watches().await?;
        for member in 0..self.layout.versions.len() {
            self.ours.turn_to(member).await;
            for call in
                [Call::Range(sequence::all()), Call::Account(Account::UserList), Call::HashKv(0)]
            {
                let root = Who::User("root");
                let (ours, theirs) =
                    tokio::join!(self.ours.make(root, &call), self.theirs.make(root, &call));
                if ours != theirs {
                    return Err((format!("member {member} at the end: {ours}"), theirs));
                }
            }
        }
        Ok(())
    }

    async fn compare_step(&mut self, step: &Step) -> Result<(), (String, String)> {
        let now = Now { revision: self.theirs.revision, campaign: self.theirs.campaign };
        let call = now.resolve(&step.call);
        if let Call::Contest(contest) = &call
            && self.theirs.would_wait(step.who, contest).await
        {
            return Ok(());
        }
        // Watches must not lag behind a compaction: whether they are then cancelled depends on
        // timing.
        if matches!(call, Call::Compact(_)) {
            self.wait_for_equal_watches().await?;
        }
        self.ours.turn_to(self.layout.member_for(step)).await;
        let (ours, theirs) =
            tokio::join!(self.ours.make(step.who, &call), self.theirs.make(step.who, &call));
        if ours != theirs {
            return Err((ours, theirs));
        }
        self.calls += 1;
        self.refused += u64::from(side::is_refusal(&ours));
        if matches!(call, Call::Watch(..) | Call::Cancel(..)) {
            self.wait_for_equal_watches().await?;
        }
        Ok(())
    }
}

/// The first difference of a sequence, and the number of calls.
struct SequenceResult {
    difference: Option<Difference>,
    calls: u64,
    refused: u64,
}

async fn run_sequence(layout: &Layout, steps: &[Step]) -> SequenceResult {
    let mut pair = Pair::start(layout.clone()).await;
    let mut found = None;
    for (at, step) in steps.iter().enumerate() {
        if let Err((ours, theirs)) = pair.compare_step(step).await {
            found = Some(Difference { at, ours, theirs });
            break;
        }
    }
    if found.is_none()
        && let Err((ours, theirs)) = pair.compare_ends().await
    {
        found = Some(Difference { at: steps.len() - 1, ours, theirs });
    }
    let (calls, refused) = (pair.calls, pair.refused);
    tokio::join!(pair.ours.stop(), pair.theirs.stop());
    SequenceResult { difference: found, calls, refused }
}

/// Removes steps, first many at once, while there still is a difference.
async fn shorten(
    layout: &Layout,
    mut steps: Vec<Step>,
    mut found: Difference,
) -> (Vec<Step>, Difference) {
    steps.truncate(found.at + 1);
    let (mut size, mut runs) = (steps.len() / 2, 0);
    while size > 0 && runs < MOST_RUNS {
        let mut end = steps.len() - 1;
        while end > 0 && runs < MOST_RUNS {
            let start = end.saturating_sub(size);
            let fewer: Vec<Step> = [&steps[..start], &steps[end..]].concat();
            runs += 1;
            if let Some(still) = run_sequence(layout, &fewer).await.difference {
                steps = fewer;
                steps.truncate(still.at + 1);
                found = still;
                end = start.min(steps.len() - 1);
            } else {
                end = start;
            }
        }
        size /= 2;
    }
    (steps, found)
}

pub(super) fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn random_calls_match_upstream() {
    compare_sequences(12, |_| Layout::single(BUNDLED)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn random_calls_in_mixed_clusters_match_upstream() {
    compare_sequences(4, Layout::mixed).await;
}

async fn compare_sequences(count: u64, layout_of: impl Fn(u64) -> Layout) {
    let first = number("HOLDFAST_SEED", 1);
    let length = usize::try_from(number("HOLDFAST_STEPS", 150)).unwrap();
    let (mut differences, mut calls, mut refused) = (0, 0, 0);
    for seed in first..first + number("HOLDFAST_SEQUENCES", count) {
        let layout = layout_of(seed);
        let steps = layout.comparable(sequence::sequence(seed, length));
        let result = run_sequence(&layout, &steps).await;
        calls += result.calls;
        refused += result.refused;
        let Some(found) = result.difference else { continue };
        differences += 1;
        println!("seed {seed}, {layout:?}: step {} differs: {:?}", found.at, steps[found.at]);
        println!("ours:   {}\ntheirs: {}\nshortened:", found.ours, found.theirs);
        let (steps, found) = shorten(&layout, steps, found).await;
        for (at, step) in steps.iter().enumerate() {
            println!("  {at}: {step:?}");
        }
        println!("ours:   {}\ntheirs: {}", found.ours, found.theirs);
    }
    println!("{calls} calls from seed {first} on, {refused} of them refused");
    assert_eq!(differences, 0, "sequences with a difference");
    // If most calls fail, the test compares too little.
    assert!(refused * 4 < calls * 3, "{refused} of {calls} calls were refused");
}

/// Runs known difficult steps, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn known_difficult_calls_match_upstream() {
    let mut pair = Pair::start(Layout::single(BUNDLED)).await;
    for (what, step) in difficult_steps() {
        if let Err((ours, theirs)) = pair.compare_step(&step).await {
            panic!("{what}: {step:?}\nours:   {ours}\ntheirs: {theirs}");
        }
    }
}

fn difficult_steps() -> Vec<(&'static str, Step)> {
    let key = b"a".to_vec();
    let before = WatchCreateRequest { key, start_revision: -1, ..WatchCreateRequest::default() };
    let compacted = WatchCreateRequest { start_revision: 1, ..before.clone() };
    let chosen = WatchCreateRequest { watch_id: 5, ..compacted.clone() };
    let again = WatchCreateRequest { start_revision: 0, ..chosen.clone() };
    let record = PutRequest { key: b"a".to_vec(), ..PutRequest::default() };
    let compact = CompactionRequest { revision: 3, physical: true };
    let validate = DowngradeRequest { action: 0, version: "3.5.0".to_owned() };
    let root = AuthUserAddRequest {
        name: "root".into(),
        password: "pw".into(),
        ..AuthUserAddRequest::default()
    };
    let alarm = |action: AlarmAction| {
        Call::Alarm(AlarmRequest { action: action as i32, member_id: 0, alarm: 3 })
    };
    let anonymous = |what, call| (what, Step { who: Who::Anonymous, call });
    let account = |call| anonymous("users", Call::Account(call));
    let invalid_token = |what, call| (what, Step { who: Who::InvalidToken, call });
    let no_port = || vec!["http://127.0.0.1".to_owned()];
    let (range, put, delete) = Default::default();
    let txn = TxnRequest { compare: vec![Compare::default()], ..TxnRequest::default() };
    vec![
        anonymous("a watch from before the first revision", Call::Watch(0, before.clone())),
        anonymous("a record", Call::Put(record.clone())),
        anonymous("its successor", Call::Put(record)),
        anonymous("a compaction", Call::Compact(compact)),
        anonymous("a watch from before the compaction", Call::Watch(0, compacted)),
        anonymous("the end of a watch that a compaction ended", Call::Cancel(0, 0)),
        anonymous(
            "a watch of a chosen id from before the compaction",
            Call::Watch(1, chosen.clone()),
        ),
        anonymous("another watch with that id", Call::Watch(1, again.clone())),
        anonymous("cancelling the first", Call::Cancel(1, 5)),
        anonymous("the second watch again", Call::Watch(1, again)),
        anonymous("an alarm of no member and no known kind", alarm(AlarmAction::Activate)),
        anonymous("the status after it", Call::Status),
        anonymous("its end", alarm(AlarmAction::Deactivate)),
        anonymous("a URL without a port", Call::AddMember(no_port())),
        anonymous("an unknown member and no URL", Call::UpdateMember(99, Vec::new())),
        anonymous("an unknown member and a bad URL", Call::UpdateMember(99, no_port())),
        anonymous("the cluster's version", Call::Downgrade(validate)),
        account(Account::UserAdd(root)),
        account(Account::UserGrant("root", "root")),
        account(Account::Enable),
        invalid_token("a range without a key, without a login", Call::Range(range)),
        invalid_token("a put without a key, without a login", Call::Put(put)),
        invalid_token("a deletion without a key, without a login", Call::Delete(delete)),
        invalid_token("a comparison without a key, without a login", Call::Txn(txn)),
        anonymous("leases, though there are none, without a login", Call::Leases),
        anonymous("a sign of life for no lease, without a login", Call::KeepAlive(vec![99])),
        invalid_token("a bad URL, without a login", Call::AddMember(no_port())),
        invalid_token(
            "a watch from before the first revision, without a login",
            Call::Watch(0, before),
        ),
    ]
}

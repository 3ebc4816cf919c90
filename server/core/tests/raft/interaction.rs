//! Runs upstream's interaction files: directives for a group of members, and their expected output.
//!
//! The output must equal upstream's for every file except those in [`NOT_USED`], and for random
//! scripts that upstream's raft has run (`tests/peers/raftscripts`).

mod environment;

use std::collections::BTreeMap;
use std::process::Command;

use crate::raft::datadriven;
use environment::Environment;

const V2: &str = "changes several members at once (V2), which etcd never proposes";
const ASYNC: &str = "asynchronous storage, which etcd does not use";
const FORGET: &str = "forgetting the leader, which etcd never asks for";

/// The files that need features which etcd's server never uses, with the feature.
const NOT_USED: [(&str, &str); 13] = [
    ("async_storage_writes.txt", ASYNC),
    ("async_storage_writes_append_aba_race.txt", ASYNC),
    ("campaign_learner_must_vote.txt", V2),
    ("confchange_disable_validation.txt", V2),
    ("confchange_v2_add_double_auto.txt", V2),
    ("confchange_v2_add_double_implicit.txt", V2),
    ("confchange_v2_add_single_auto.txt", V2),
    ("confchange_v2_add_single_explicit.txt", V2),
    ("confchange_v2_replace_leader.txt", V2),
    ("confchange_v2_replace_leader_stepdown.txt", V2),
    ("forget_leader.txt", FORGET),
    ("forget_leader_prevote_checkquorum.txt", FORGET),
    ("forget_leader_read_only_lease_based.txt", FORGET),
];

#[test]
#[ignore = "needs upstream's raft tests"]
fn upstreams_interaction_files_are_reproduced() {
    let not_used = BTreeMap::from(NOT_USED);
    let (mut failures, mut reproduced) = (Vec::new(), 0);
    let files = datadriven::files("interaction");
    for (name, text) in &files {
        let mut environment = Environment::default();
        let result = datadriven::run(text, |directive| environment.handle(directive));
        match (not_used.get(name.as_str()), result) {
            (None, Ok(directives)) => {
                println!("{name}: {directives} directives");
                reproduced += 1;
            }
            (None, Err(difference)) => failures.push(format!("{name}: {difference}")),
            (Some(_), Err(_)) => {}
            (Some(reason), Ok(_)) => {
                failures.push(format!("{name} is reproduced, but listed as unused: {reason}"));
            }
        }
    }
    for (name, _) in NOT_USED {
        if !files.iter().any(|(known, _)| known == name) {
            failures.push(format!("{name} is listed, but upstream has no such file"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(reproduced + NOT_USED.len(), files.len());
}

/// The number of random scripts that `raft-scripts` runs with upstream's raft.
const SCRIPTS: usize = 500;

#[test]
#[ignore = "needs upstream's raft tests"]
fn random_scripts_give_the_same_output_as_upstreams_raft() {
    let mut scripts = Command::new(holdfast_peers::peer("raft-scripts"));
    let printed = holdfast_peers::run(scripts.arg(SCRIPTS.to_string()));
    let scripts_by_seed: Vec<&str> = printed.split("=== seed ").skip(1).collect();
    assert_eq!(scripts_by_seed.len(), SCRIPTS);
    let (mut failures, mut directives) = (Vec::new(), 0);
    for script in scripts_by_seed {
        let (seed, text) = script.split_once('\n').unwrap();
        let mut environment = Environment::default();
        match datadriven::run(text, |directive| environment.handle(directive)) {
            Ok(count) => directives += count,
            Err(difference) => failures.push(format!("seed {seed}: {difference}")),
        }
    }
    println!("{directives} directives");
    let first = failures.first().map(String::as_str).unwrap_or_default();
    assert!(failures.is_empty(), "{} of {SCRIPTS} differ: {first}", failures.len());
}

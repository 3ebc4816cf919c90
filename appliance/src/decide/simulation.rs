//! Runs the decision in a seeded model of members, raft and the vault. Anything can happen between
//! two answers of a survey, and between two writes of a step.
//!
//! `SCHEDULES` sets the number of schedules, and `PROPTEST_RNG_SEED` the first seed.

mod steps;
mod world;

use super::Step;
use crate::state::{Disk, Order, Promise, Server, Source};
use std::collections::BTreeMap;
use steps::Progress;
use world::{Flaw, World};

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit as u64).unwrap()
    }
}

fn fault(world: &mut World, random: &mut Random) {
    let index = random.below(world.size);
    match random.below(16) {
        0..=2 => world.crash(index),
        3 => world.wipe(index),
        4 | 5 => {
            (0..world.size).filter(|_| random.below(3) > 0).for_each(|index| world.wipe(index));
        }
        6 => world.damage(index, random.below(3) == 0),
        7 => world.nodes.iter_mut().for_each(|node| node.partition = random.below(2)),
        8 => world.nodes.iter_mut().for_each(|node| node.reaches_store = random.below(3) == 0),
        9 => world.order(index, Source::Revision(1)),
        10 => world.order(index, Source::Newest),
        // A power cut, after which the members come back without the store.
        11 => {
            for other in 0..world.size {
                world.crash(other);
                (world.nodes[other].partition, world.nodes[other].reaches_store) = (2, false);
            }
        }
        _ => world.reconnect(),
    }
}

/// One schedule. Returns what has happened in it, or the promise that it has broken.
fn simulate(seed: u64, flaw: Option<Flaw>) -> Result<BTreeMap<&'static str, u64>, String> {
    let mut random = Random(seed);
    let size = [1, 3, 5][usize::try_from(seed % 3).unwrap()];
    let mut world = World::new(size, random.below(8) == 0, flaw);
    let count = world.nodes.len();
    for _ in 0..12 {
        // One member may be much slower than the others.
        let (slow, length) = (random.below(count * 2), [2, 15, 60][random.below(3)] * count);
        for _ in 0..random.below(length) {
            // Faults are likelier while a seed or a learner changes its files.
            if world.nodes.iter().any(|node| {
                matches!(node.progress, Progress::Replacing(..) | Progress::Decided(Step::Seed(_)))
            }) && random.below(4 * count) == 0
            {
                fault(&mut world, &mut random);
            }
            let index = random.below(count);
            match random.below(10) {
                0 | 1 => world.write(index),
                2 => world.back_up(index),
                _ if index == slow && random.below(10) > 0 => {}
                _ => (0..=random.below(2 * size + 2)).try_for_each(|_| world.advance(index))?,
            }
        }
        fault(&mut world, &mut random);
    }
    world.reconnect();
    for _ in 0..1_000 {
        (0..count).try_for_each(|index| world.advance(index))?;
        if world.is_healed() {
            return Ok(world.events);
        }
        // The only question that these faults justify.
        let is_partial = |disk: &Disk| matches!(disk, Disk::Holds(data) if data.is_partial);
        let asking = world.nodes.iter().position(|node| {
            node.is_asking && node.state.server == Server::Stopped && is_partial(&node.state.disk)
        });
        asking.into_iter().for_each(|index| world.order(index, Source::Vault));
    }
    Err(format!(
        "it does not heal: {:#?}",
        Vec::from_iter(world.nodes.iter().map(|node| &node.state))
    ))
}

#[test]
fn one_cluster_serves_no_stored_write_is_lost_and_it_heals() {
    let variable = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let (first, count) =
        (variable("PROPTEST_RNG_SEED").unwrap_or(0), variable("SCHEDULES").unwrap_or(300));
    let mut totals = BTreeMap::new();
    for seed in (0..count).map(|offset| first.wrapping_add(offset)) {
        let events =
            simulate(seed, None).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
        events.into_iter().for_each(|(event, times)| *totals.entry(event).or_insert(0) += times);
    }
    println!("{count} schedules from seed {first}: {totals:?}");
    for event in ["founded", "restored", "continued a survivor", "joined", "went back"] {
        assert!(totals.contains_key(event), "no schedule has {event}");
    }
}

/// A person calls a majority lost that is only cut off. Later it reaches the store, and then all.
fn simulate_mistaken_loss(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    let mut random = Random(seed);
    let size = [3, 5][random.below(2)];
    let mut run_until = |world: &mut World, goal: &str, is_reached: &dyn Fn(&mut World) -> bool| {
        for _ in 0..5_000 {
            world.advance(random.below(size))?;
            if is_reached(world) {
                return Ok(());
            }
        }
        Err(format!("no {goal}"))
    };
    let world = &mut World::new(size, false, flaw);
    run_until(world, "founding", &World::is_healed)?;
    world.mistaken_id = Some(world.vault.cluster_id);
    world.nodes[1..].iter_mut().for_each(|node| (node.partition, node.reaches_store) = (1, false));
    let lost = world.nodes[1..].iter().map(|node| node.state.name.clone()).collect();
    let order = Some(Order { number: 0, source: Source::Survivor, lost });
    let promise = Promise { lineage: world.vault.lineage.clone(), nonce: 0, order };
    world.stop(0);
    world.nodes[0].state.record = world.nodes[0].state.retired(Some(promise));
    run_until(world, "two clusters", &|world| (0..size).all(|node| world.follows(node).is_some()))?;
    world.nodes.iter_mut().for_each(|node| node.reaches_store = true);
    run_until(world, "end", &|world| (1..size).all(|node| world.follows(node).is_none()))?;
    world.mistaken_id = None;
    let new_id = world.vault.cluster_id;
    world.reconnect();
    run_until(world, "healing", &|world| world.is_healed() && world.vault.cluster_id == new_id)
}

#[test]
fn a_cluster_that_was_declared_lost_ends_when_it_reaches_the_vault() {
    for seed in 0..20 {
        assert_eq!(simulate_mistaken_loss(seed, None), Ok(()), "seed {seed}");
    }
    assert_eq!(simulate_mistaken_loss(0, Some(Flaw::LostServesOn)), Err("no end".to_owned()));
}

#[test]
fn it_fails_without_the_promise_the_claim_or_the_wait() {
    // Each search begins at a seed that is known to fail, and goes on if the model has changed.
    for (flaw, first, expected) in [
        (Flaw::NoPromise, 35, "two clusters"),
        (Flaw::ForgottenPromise, 802, "two clusters"),
        (Flaw::NoClaim, 669, "two clusters"),
        (Flaw::SilenceIsEmptiness, 32, "two clusters"),
        (Flaw::NoSurvivor, 3, "a write is lost"),
    ] {
        let fails =
            |seed: &u64| simulate(*seed, Some(flaw)).is_err_and(|text| text.starts_with(expected));
        let seed = (first..10_000).find(fails).unwrap_or_else(|| panic!("{flaw:?} is not noticed"));
        println!("{flaw:?}: {expected} at seed {seed}");
    }
}

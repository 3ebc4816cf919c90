//! Runs the decision in a seeded model of members, raft and the vault. Anything can happen between
//! two answers of a survey, and between two writes of a step.
//!
//! `SCHEDULES` sets the number of schedules, and `PROPTEST_RNG_SEED` the first seed. With
//! `SCHEDULES=1`, each step is printed.

mod raft;
mod steps;
mod world;

use super::Step;
use super::recovery::IF_NO_ELECTION;
use crate::state::{Order, Promise, Source};
use std::collections::BTreeMap;
use steps::Progress;
use world::{Flaw, Rival, SITE, World};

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

/// The faults that only some schedules have, so that the others must heal without a person.
#[derive(Clone, Copy)]
struct Extras {
    sets_back: bool,
    resizes: bool,
}

fn fault(world: &mut World, random: &mut Random, extras: Extras) {
    let (site, index) = (world.site(0), random.below(world.size));
    let most = Vec::from_iter(site.clone().filter(|_| random.below(3) > 0));
    match random.below(22) {
        0..=2 => world.crash(index),
        3 => world.wipe(index),
        4 | 5 => most.into_iter().for_each(|index| world.wipe(index)),
        6 => world.damage(index, random.below(3) == 0),
        7 => world.nodes.iter_mut().for_each(|node| node.partition = random.below(2)),
        8 => world.nodes.iter_mut().for_each(|node| node.reaches_store = random.below(3) == 0),
        9 => world.order(index, Source::Revision(1)),
        10 => world.order(index, Source::Newest),
        // A power cut, after which the members come back without the store.
        11 => {
            for other in site {
                world.crash(other);
                (world.nodes[other].partition, world.nodes[other].reaches_store) = (2, false);
            }
        }
        12..=15 if extras.sets_back => {
            let (age, is_late) = (random.below(2) * random.below(6), random.below(2) == 0);
            if random.below(2) == 0 {
                site.for_each(|other| world.crash(other));
            }
            let partition = random.below(2);
            for other in most {
                world.set_back(other, age);
                world.nodes[other].partition = partition;
                world.nodes[other].reaches_store &= !is_late;
            }
        }
        16 | 17 if extras.resizes => world.grow(),
        18 if extras.resizes => world.shrink(),
        _ => world.reconnect(),
    }
    world.elect();
}

/// Each member takes so many steps in turn. `true`: the cluster has healed.
fn run(world: &mut World, rounds: usize) -> Result<bool, String> {
    for _ in 0..rounds {
        world.in_use().into_iter().try_for_each(|index| world.advance(index))?;
        if world.is_healed() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Members restart while the store is away and an agent spools. Its upload may come first.
fn restart_during_an_outage(world: &mut World, random: &mut Random) -> Result<(), String> {
    let writer = random.below(world.size);
    world.back_up(writer);
    world.nodes.iter_mut().for_each(|node| node.reaches_store = false);
    for _ in 0..=random.below(2) {
        let restarting = Vec::from_iter(world.site(0).filter(|_| random.below(4) > 0));
        restarting.into_iter().filter(|at| *at != writer).for_each(|at| world.crash(at));
        for _ in 0..random.below(120) {
            world.in_use().into_iter().try_for_each(|index| world.advance(index))?;
        }
        (0..random.below(5)).for_each(|_| world.write(writer));
        world.back_up(writer);
    }
    (0..random.below(5)).for_each(|_| world.write(writer));
    world.reconnect();
    world.back_up(writer);
    Ok(())
}

/// A person replaces the members that are not sound, or restores the vault if none is.
fn answer(world: &mut World) {
    world.count("stalled");
    let (sound, others): (Vec<_>, Vec<_>) =
        world.in_use().into_iter().partition(|index| world.is_sound(*index));
    if let Some(first) = sound.first() {
        // Old volumes may list a member that has left.
        let names = world.nodes[*first].state.configured.clone();
        world.change_members(*first, None, |members| {
            let gone = members.iter().position(|peer| !names.contains_key(&peer.name));
            gone.map(|place| members.remove(place)).is_some()
        });
    }
    for index in others {
        let state = &mut world.nodes[index].state;
        match sound.first() {
            Some(first) if (*first < SITE) == (index < SITE) => {
                state.record = state.retired(None);
                world.stop(index);
            }
            Some(_) => {}
            None => {
                // A command waits for the end of a step.
                if matches!(
                    world.nodes[index].progress,
                    Progress::Decided(Step::Ask(_) | Step::Diverged(_) | Step::Wait(_))
                ) {
                    world.nodes[index].progress = Progress::Idle;
                }
                world.order(index, Source::Revision(1));
            }
        }
    }
}

fn take_random_steps(world: &mut World, random: &mut Random, extras: Extras) -> Result<(), String> {
    let all = world.in_use();
    let count = all.len();
    // One member may be much slower than the others, and so may its store.
    let (slow, length) = (random.below(count * 2), [2, 15, 60][random.below(3)] * count);
    for _ in 0..random.below(length) {
        // Faults are likelier while a founder or a learner changes its files.
        if world.nodes.iter().any(|node| {
            matches!(node.progress, Progress::Replacing(..) | Progress::Decided(Step::Found(_)))
        }) && random.below(6 * count) == 0
        {
            fault(world, random, extras);
            break;
        }
        let index = all[random.below(count)];
        match random.below(50) {
            0 => all.iter().for_each(|index| world.copy_volume(*index)),
            1..=10 => world.write(index),
            11..=15 => world.back_up(index),
            _ if index == slow && random.below(10) > 0 => {}
            _ => (0..=random.below(2 * count + 2)).try_for_each(|_| world.advance(index))?,
        }
    }
    Ok(())
}

/// One schedule. Returns what has happened in it, or the promise that it has broken.
fn simulate(seed: u64, flaw: Option<Flaw>) -> Result<BTreeMap<&'static str, u64>, String> {
    let mut random = Random(seed);
    let size = [1, 3, 5][usize::try_from(seed % 3).unwrap()];
    let rival = match random.below(12) {
        0 => Rival::Other,
        1 if size < SITE => Rival::Twin,
        _ => Rival::None,
    };
    let extras = Extras {
        sets_back: random.below(2) == 0,
        resizes: rival == Rival::None && random.below(3) == 0,
    };
    let world = &mut World::new(size, rival, flaw);
    world.compacts = random.below(4) == 0;
    for _ in 0..8 {
        take_random_steps(world, &mut random, extras)?;
        if world.has_had("set back") && random.below(3) == 0 {
            if random.below(2) == 0 {
                world.reconnect();
            }
            for _ in 0..12 * (world.in_use().len() + 3) {
                world.in_use().into_iter().try_for_each(|index| world.advance(index))?;
            }
            world.check_ready_members()?;
        }
        if random.below(8) == 0 {
            restart_during_an_outage(world, &mut random)?;
        }
        // Without a pause, few clusters would be old enough to have old copies.
        if extras.sets_back && random.below(3) == 0 {
            world.reconnect();
            run(world, 200)?;
            world.in_use().into_iter().for_each(|index| world.copy_volume(index));
            for _ in 0..random.below(6) {
                world.write(random.below(world.size));
                if random.below(3) > 0 {
                    world.back_up(0);
                }
            }
        }
        fault(world, &mut random, extras);
    }
    world.reconnect();
    let doubts =
        ["partial", "set back", "resized", "stopped for want of a witness", "asked about users"];
    for attempt in 0..4 {
        if attempt > 0 {
            if rival != Rival::Twin && !doubts.iter().any(|event| world.has_had(event)) {
                break;
            }
            answer(world);
        }
        if run(world, 600)? {
            world.check_ready_members()?;
            return Ok(std::mem::take(&mut world.events));
        }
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
        (variable("PROPTEST_RNG_SEED").unwrap_or(0), variable("SCHEDULES").unwrap_or(120));
    let mut totals = BTreeMap::new();
    let mut failures = Vec::new();
    for seed in (0..count).map(|offset| first.wrapping_add(offset)) {
        match simulate(seed, None) {
            Ok(events) => {
                events
                    .into_iter()
                    .for_each(|(event, times)| *totals.entry(event).or_insert(0) += times);
            }
            Err(failure) if count == 1 => panic!("{failure}"),
            Err(failure) => {
                println!("seed {seed}: {}", failure.lines().next().unwrap_or_default());
                failures.push(seed);
            }
        }
    }
    println!("{count} schedules from seed {first}: {totals:?}");
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
    for event in [
        "founded",
        "restored",
        "continued a survivor",
        "joined",
        "went back",
        "resized",
        "found old data late",
    ] {
        assert!(totals.contains_key(event), "no schedule has {event}");
    }
}

/// Users that differ at one auth revision, a witness whose check is outdated, a survivor that has
/// diverged, and unconfirmed entries of another history. A short run rarely draws these.
#[test]
fn rare_schedules_pass() {
    for seed in [2672, 24611, 27164, 55696] {
        assert_eq!(simulate(seed, None).err(), None, "seed {seed}");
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
    let world = &mut World::new(size, Rival::None, flaw);
    run_until(world, "founding", &World::is_healed)?;
    world.given_up.insert(world.vault.cluster_id);
    world.nodes[1..].iter_mut().for_each(|node| (node.partition, node.reaches_store) = (1, false));
    let lost = world.nodes[1..size].iter().map(|node| node.state.name.clone()).collect();
    let order = Some(Order { number: 0, source: Source::Survivor, lost, accepts_partial: false });
    let promise = Promise { timeline: world.vault.timeline.clone(), nonce: 0, order };
    world.stop(0);
    world.nodes[0].state.record = world.nodes[0].state.retired(Some(promise));
    run_until(world, "two clusters", &|world| (0..size).all(|node| world.follows(node).is_some()))?;
    world.nodes.iter_mut().for_each(|node| node.reaches_store = true);
    run_until(world, "end", &|world| (1..size).all(|node| world.follows(node).is_none()))?;
    world.given_up.clear();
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

/// Most members have served on old volumes while the store was away. Then the store and the other
/// members return. Raft may elect nobody from such logs. `true`: a person has ended that wait.
fn simulate_old_majority(seed: u64) -> Result<bool, String> {
    let mut random = Random(seed);
    let size = [3, 5][random.below(2)];
    let (world, old) = (&mut World::new(size, Rival::None, None), 0..=size / 2);
    run(world, 600)?;
    world.back_up(0);
    old.clone().for_each(|index| world.copy_volume(index));
    (0..=random.below(6)).for_each(|_| world.write(0));
    world.back_up(0);
    world.site(0).for_each(|index| world.crash(index));
    old.clone().for_each(|index| world.set_back(index, 0));
    world.nodes.iter_mut().for_each(|node| node.reaches_store = false);
    for _ in 0..=random.below(3) {
        world.crash(random.below(size));
        (0..100).try_for_each(|_| old.clone().try_for_each(|index| world.advance(index)))?;
        (0..random.below(6)).for_each(|_| world.write(0));
    }
    world.reconnect();
    let slow = random.below(size);
    for _ in 0..400 * size {
        let index = random.below(size);
        if index != slow || random.below(10) == 0 {
            world.advance(index)?;
        }
    }
    for has_ordered in [false, true] {
        if run(world, 600)? || world.nodes.iter().any(|node| node.is_asking) {
            return world.check_ready_members().map(|()| has_ordered);
        }
        if world.nodes[..size].iter().all(|node| node.state.activity.ends_with(IF_NO_ELECTION)) {
            world.nodes[slow].progress = Progress::Idle;
            world.order(slow, Source::Newest);
        }
    }
    let activities = world.nodes[..size].iter().map(|node| &node.state.activity);
    Err(format!("the members wait for {:?}", Vec::from_iter(activities)))
}

#[test]
fn an_old_majority_is_replaced_or_a_person_is_told_what_to_do() {
    let outcome = |seed| simulate_old_majority(seed).unwrap_or_else(|why| panic!("{seed}: {why}"));
    assert_ne!((0..30).filter(|seed| outcome(*seed)).count(), 0);
}

#[test]
fn it_fails_without_any_one_of_its_guards() {
    // Each search begins at a seed that is known to fail, and goes on if the model has changed.
    for (flaw, first, expected) in [
        (Flaw::NoPromise, 107, "two clusters"),
        (Flaw::ForgottenPromise, 5199, "two clusters"),
        (Flaw::NoClaim, 1542, "two clusters"),
        (Flaw::SilenceIsEmptiness, 91, "two clusters"),
        (Flaw::NoSurvivor, 34, "a write is lost"),
        (Flaw::NoFloor, 5, "old data serves"),
        (Flaw::NoLateCheck, 5, "old data serves"),
        (Flaw::NoUsers, 312, "old data serves"),
        (Flaw::NoComparison, 4040, "ready members differ"),
        (Flaw::IdleIsDead, 57, "a twin takes the vault"),
        (Flaw::EarlyLog, 71, "a sound member stops"),
    ] {
        let fails =
            |seed: &u64| simulate(*seed, Some(flaw)).is_err_and(|text| text.starts_with(expected));
        let seed = (first..10_000).find(fails).unwrap_or_else(|| panic!("{flaw:?} is not noticed"));
        println!("{flaw:?}: {expected} at seed {seed}");
    }
}

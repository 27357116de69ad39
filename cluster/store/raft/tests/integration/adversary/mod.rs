//! Tests the core against an adversary that loses, repeats, delays and reorders messages, cuts links, crashes members
//! with unfinished disk writes, runs their clocks at different rates, compacts logs, changes the voters and sends
//! any request to any member. Raft's invariants are checked after every step.
//! Finally the adversary stops, and the cluster has to recover.
//!
//! Run `RAFT_CASES=20000 cargo test -p raft adversary` for more cases.

mod invariants;
mod marks;
mod world;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use raft::NodeId;
use world::{ELECTION_TICKS, LastingFault, World};

/// A move of the adversary. Members are numbered from 1. Picks are taken modulo the number of candidates.
#[derive(Clone, Debug)]
enum Move {
    Tick { id: NodeId, times: u32 },
    Deliver { picks: Vec<u16> },
    DeliverTo { id: NodeId, count: usize },
    Flow { count: usize },
    Lose { pick: u16 },
    Repeat { pick: u16 },
    Persist { id: NodeId, count: usize },
    PersistAll,
    Propose { id: NodeId, count: u32 },
    Read { id: NodeId },
    Crash { id: NodeId, torn: bool },
    Restart { id: NodeId },
    Bounce { id: NodeId },
    Partition { side: u8 },
    Cut { from: NodeId, to: NodeId },
    Freeze { id: NodeId },
    Heal,
    Compact { id: NodeId, tail: u64 },
    Transfer { to: NodeId },
    ToggleVoter { id: NodeId },
    Unreachable { id: NodeId, to: NodeId },
    Elect { id: NodeId, reach: u8 },
    Run { ticks: u32, loss: u64 },
}

fn moves(size: u64) -> impl Strategy<Value = Move> {
    let id = || 1..=size;
    let pick = any::<u16>;
    prop_oneof![
        12 => (id(), 1..=2 * ELECTION_TICKS).prop_map(|(id, times)| Move::Tick { id, times }),
        12 => prop::collection::vec(pick(), 1..6).prop_map(|picks| Move::Deliver { picks }),
        16 => (id(), 1..5usize).prop_map(|(id, count)| Move::DeliverTo { id, count }),
        16 => (1..12usize).prop_map(|count| Move::Flow { count }),
        4 => pick().prop_map(|pick| Move::Lose { pick }),
        3 => pick().prop_map(|pick| Move::Repeat { pick }),
        16 => (id(), 1..4usize).prop_map(|(id, count)| Move::Persist { id, count }),
        8 => Just(Move::PersistAll),
        10 => (id(), 1..5u32).prop_map(|(id, count)| Move::Propose { id, count }),
        6 => id().prop_map(|id| Move::Read { id }),
        3 => (id(), any::<bool>()).prop_map(|(id, torn)| Move::Crash { id, torn }),
        6 => id().prop_map(|id| Move::Restart { id }),
        3 => id().prop_map(|id| Move::Bounce { id }),
        2 => any::<u8>().prop_map(|side| Move::Partition { side }),
        2 => (id(), id()).prop_map(|(from, to)| Move::Cut { from, to }),
        3 => id().prop_map(|id| Move::Freeze { id }),
        4 => Just(Move::Heal),
        5 => (id(), 0..4u64).prop_map(|(id, tail)| Move::Compact { id, tail }),
        5 => id().prop_map(|id| Move::ToggleVoter { id }),
        2 => id().prop_map(|to| Move::Transfer { to }),
        5 => (id(), id()).prop_map(|(id, to)| Move::Unreachable { id, to }),
        5 => (id(), any::<u8>()).prop_map(|(id, reach)| Move::Elect { id, reach }),
        5 => (1..=2 * ELECTION_TICKS, 0..300u64).prop_map(|(ticks, loss)| Move::Run { ticks, loss }),
    ]
}

fn apply_move(world: &mut World, one: &Move) {
    match one.clone() {
        Move::Tick { id, times } => (0..times).for_each(|_| world.tick(id)),
        Move::Deliver { picks } => picks.iter().for_each(|pick| world.deliver_at(usize::from(*pick))),
        Move::DeliverTo { id, count } => world.deliver_to(id, count),
        Move::Flow { count } => (0..count).for_each(|_| world.deliver_at(0)),
        Move::Lose { pick } => world.lose_at(usize::from(pick)),
        Move::Repeat { pick } => world.repeat_at(usize::from(pick)),
        Move::Persist { id, count } => world.persist(id, count),
        Move::PersistAll => world.ids().for_each(|id| world.persist(id, usize::MAX)),
        Move::Propose { id, count } => (0..count).for_each(|_| {
            world.propose(id);
        }),
        Move::Read { id } => {
            world.read(id);
        }
        Move::Crash { id, torn } => world.crash(id, torn),
        Move::Restart { id } => world.restart(id),
        Move::Bounce { id } => {
            world.crash(id, false);
            world.restart(id);
        }
        Move::Partition { side } => world.partition(side),
        Move::Cut { from, to } => world.cut_link(from, to),
        Move::Freeze { id } => world.freeze(id),
        Move::Heal => world.heal(),
        Move::Compact { id, tail } => world.compact(id, tail),
        Move::ToggleVoter { id } => world.toggle_voter(id),
        Move::Transfer { to } => world.transfer(to),
        Move::Unreachable { id, to } => world.unreachable(id, to),
        Move::Elect { id, reach } => world.elect(id, reach),
        Move::Run { ticks, loss } => world.run(ticks, loss),
    }
}

/// Generates a member that may stay faulty at the end.
fn lasting_fault(size: u64) -> impl Strategy<Value = Option<(NodeId, LastingFault)>> {
    prop::option::of((
        1..=size,
        prop::sample::select(&[LastingFault::Down, LastingFault::Deaf, LastingFault::Mute][..]),
    ))
}

fn withstand(size: u64, seed: u64, moves: &[Move], lasting_fault: Option<(NodeId, LastingFault)>) {
    let mut world = World::new(size, seed);
    for one in moves {
        apply_move(&mut world, one);
    }
    world.must_recover(lasting_fault);
}

fn config() -> ProptestConfig {
    let cases = std::env::var("RAFT_CASES").ok().and_then(|n| n.parse().ok());
    ProptestConfig {
        // Keeps the test within a few seconds, since it runs on every change.
        cases: cases.unwrap_or(400),
        failure_persistence: None,
        max_shrink_iters: 20_000,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn three_members_withstand_the_adversary(
        seed in any::<u64>(),
        moves in prop::collection::vec(moves(3), 1..250),
        lasting_fault in lasting_fault(3),
    ) {
        withstand(3, seed, &moves, lasting_fault);
    }

    #[test]
    fn five_members_withstand_the_adversary(
        seed in any::<u64>(),
        moves in prop::collection::vec(moves(5), 1..250),
        lasting_fault in lasting_fault(5),
    ) {
        withstand(5, seed, &moves, lasting_fault);
    }
}

#[test]
fn one_member_alone_elects_itself_commits_and_reads() {
    let mut world = World::new(1, 7);
    world.must_recover(None);
    world.crash(1, false);
    world.must_recover(None);
}

#[test]
fn the_adversary_reaches_every_mark() {
    /// Ten times the number needed, so that the rarest marks do not depend on a single draw.
    const ATTEMPTS: u64 = 6_000;

    let mut runner = TestRunner::deterministic();
    let mut unseen = marks::in_source();
    for seed in 0..ATTEMPTS {
        let size = if seed % 2 == 0 { 3 } else { 5 };
        let strategy = prop::collection::vec(moves(size), 250);
        let moves = strategy.new_tree(&mut runner).expect("moves are never rejected").current();
        for mark in marks::seen(|| withstand(size, seed, &moves, None)) {
            unseen.remove(&mark);
        }
        if unseen.is_empty() {
            return;
        }
    }
    panic!("never came up: {unseen:?}");
}

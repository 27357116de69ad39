//! Tests the rule in a model of a cluster, in every state of three servers and in random sequences of faults.

mod exhaustive;
mod world;

use health::Role;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use std::time::Duration;
use world::{Faults, LINKS, Link, STATES, State, TICK, World};

/// Each role with the time in which it must leave a stalled server. That is the bound of API writes (C112) or of new
/// pods (C114), less 2 s for an election and 8 s for a leader's start and the pod.
const ROLES: [(Role, Duration); 3] = [(Role::STORE, s(18)), (Role::API, s(18)), (Role::LEADER, s(52))];

/// The number of states of three servers and their six links.
const ENVIRONMENTS: usize = 5_usize.pow(3) * 3_usize.pow(6);

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_sample_of_states_and_sequences() {
    check_states((0..ENVIRONMENTS).step_by(97));
    check_sequences(1, 10_000);
}

#[test]
fn mild_faults_move_nothing() {
    for (role, _) in ROLES {
        for mild in 0..8 {
            let mut faults = Faults::equal(3, State::Healthy);
            (0..3).filter(|server| mild >> server & 1 == 1).for_each(|server| faults.states[server] = State::Mild);
            assert_eq!(moves(role, &faults, s(300)), 0, "{role:?} {faults:?}");
        }
    }
}

#[test]
fn equally_sick_servers_keep_their_roles() {
    for (role, _) in ROLES {
        for servers in [1, 2, 3, 5, 7] {
            let mut far = Faults::equal(servers, State::Healthy);
            far.links.iter_mut().for_each(|links| links.fill(Link::Far));
            for faults in [Faults::equal(servers, State::Slow), Faults::equal(servers, State::Stalled), far] {
                assert_eq!(moves(role, &faults, s(300)), 0, "{role:?} {faults:?}");
            }
        }
    }
}

#[test]
fn a_fault_that_follows_the_role_lets_it_try_each_server_and_then_back_off() {
    let hung = |servers, time| moves(Role::LEADER, &Faults::equal(servers, State::Hung), time);
    assert_eq!([10, 13, 45, 50].map(|seconds| hung(3, s(seconds))), [1, 2, 2, 3]);
    for servers in [3, 5, 7] {
        let later = hung(servers, s(720)) - hung(servers, s(360));
        assert!(
            (Role::LEADER.backoff(servers) - TICK) * (later - 1) <= s(360),
            "{later} moves among {servers} servers"
        );
    }
}

#[test]
fn a_leader_that_is_far_or_slow_gives_way_to_a_near_and_quick_one() {
    let mut far = Faults::equal(3, State::Healthy);
    far.links[0].fill(Link::Far);
    (1..3).for_each(|server| far.links[server][0] = Link::Far);
    let mut slow = Faults::equal(3, State::Healthy);
    slow.states[0] = State::Slow;
    for (role, _) in ROLES {
        assert_eq!([&far, &slow].map(|faults| moves(role, faults, s(10)).min(1)), [1, 1], "{role:?}");
    }
}

fn moves(role: Role, faults: &Faults, time: Duration) -> u32 {
    let mut world = World::new(role, faults.states.len());
    world.inject(faults);
    world.run(time);
    world.moves
}

/// Checks environments by their numbers, after each order in which servers may have failed before.
fn check_states(numbers: impl Iterator<Item = usize> + Clone) {
    let orders: [&[usize]; 8] = [&[], &[0], &[1], &[2], &[1, 2], &[2, 1], &[0, 1, 2], &[2, 1, 0]];
    for (role, bound) in ROLES {
        for order in &orders[..if role == Role::API { 1 } else { orders.len() }] {
            let mut start = World::new(role, 3);
            for server in *order {
                start.fail(*server);
                start.run(s(1));
            }
            for mut number in numbers.clone() {
                let mut digit = |base: usize| (number % base, number /= base).0;
                let mut faults = Faults::equal(3, State::Healthy);
                faults.states.fill_with(|| STATES[digit(STATES.len())]);
                for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
                    faults.links[from][to] = LINKS[digit(LINKS.len())];
                }
                if let Err(problem) = heal(&mut start.clone(), &faults, bound) {
                    panic!("{problem}: {role:?} after failures of {order:?}, {faults:?}");
                }
            }
        }
    }
}

/// Checks sequences of a few short faults of any kind, and one that lasts and spares a majority. Each leaves its state
/// of the backoff to the next.
fn check_sequences(seed: u64, count: usize) {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut below = |bound: usize| random.next_u32() as usize % bound;
    let of_size = |servers| ROLES.map(|(role, bound)| (World::new(role, servers), servers, bound));
    let mut worlds = [of_size(3), of_size(5)].concat();
    for sequence in 0..count {
        let index = sequence % worlds.len();
        let (world, servers, bound) = &mut worlds[index];
        for is_last in (0..=below(3)).rev().map(|left| left == 0) {
            let mut faults = Faults::equal(*servers, State::Healthy);
            for _ in 0..if is_last { *servers / 2 } else { below(2 * *servers) } {
                let sick = if below(2) == 0 { world.holder } else { below(*servers) };
                faults.states[sick] = STATES[below(STATES.len())];
                faults.links[sick][below(*servers)] = LINKS[below(LINKS.len())];
            }
            if !is_last {
                world.inject(&faults);
                world.run(TICK * below(24) as u32);
            } else if let Err(problem) = heal(world, &faults, *bound) {
                panic!("{problem}: seed {seed}, sequence {sequence}, {:?}, {faults:?}", world.role);
            }
        }
    }
}

/// Injects lasting faults, and checks what must follow within the bound.
fn heal(world: &mut World, faults: &Faults, bound: Duration) -> Result<(), String> {
    world.inject(faults);
    let servers = faults.states.len();
    let is_stuck = |server: usize| {
        matches!(faults.states[server], State::Stalled | State::Hung) || faults.distance(server).is_none()
    };
    let is_sound = |server: &usize| matches!(faults.states[*server], State::Healthy | State::Mild);
    let is_near = |one: usize, other: usize| faults.round_trip(one, other).is_some_and(|time| time < s(1));
    let is_central = |one: usize| 2 * (0..servers).filter(is_sound).filter(|it| is_near(one, *it)).count() > servers;
    // With at most five servers, a holder that reaches a majority then hears one of those.
    let has_majority = 2 * (0..servers).filter(is_sound).filter(|it| is_central(*it)).count() > servers;
    let is_connected = (0..servers).any(|server| faults.distance(server).is_some());
    let stuck = Vec::from_iter((0..servers).filter(|server| is_stuck(*server)));
    let is_api = world.role == Role::API;
    if !has_majority && !is_api {
        return Ok(());
    }
    for _ in 0..bound.div_duration_f64(TICK) as u32 {
        world.tick();
        let serves = |server: &usize| !world.is_withdrawn[*server];
        if is_api && is_connected && !(0..servers).any(|it| serves(&it)) {
            return Err(format!("no server serves at {:?}", world.now));
        }
        let is_healed = if is_api { !stuck.iter().any(serves) } else { !stuck.contains(&world.holder) };
        if has_majority && is_healed {
            return Ok(());
        }
    }
    if has_majority { Err(format!("the role is still on a stuck server, of {stuck:?}")) } else { Ok(()) }
}

//! Runs the protocol in a model whose servers read, fetch, save and write in separate steps, in seeded orders.

use super::*;
use rt::random::Random;

#[derive(Default)]
struct Server {
    disk: Keyring,
    /// A key that it has generated but not saved yet.
    unsaved: Vec<String>,
    round: Option<Round>,
    is_down: bool,
    is_learner: bool,
    /// False until it has caught up after joining.
    has_caught_up: bool,
}

struct Round {
    revision: u64,
    manifest: Manifest,
    is_saved: bool,
}

#[derive(Default)]
struct World {
    manifest: Manifest,
    revision: u64,
    servers: BTreeMap<u64, Server>,
    /// Source of member IDs and keys.
    counter: u64,
}

fn first_keys() -> Keyring {
    let mut keyring = Keyring::default();
    KeyKind::all().for_each(|kind| keyring.replace(kind, format!("first {kind}")));
    keyring
}

impl World {
    fn new(servers: usize) -> Self {
        let mut world = Self::default();
        (0..servers).for_each(|_| world.join(first_keys()));
        world.settle();
        world
    }

    fn join(&mut self, disk: Keyring) {
        self.counter += 1;
        self.servers.insert(self.counter, Server { disk, ..Server::default() });
    }

    fn server(&mut self, id: u64) -> &mut Server {
        self.servers.get_mut(&id).unwrap()
    }

    fn members(&self, own: u64) -> Members {
        let names = self.servers.keys().map(|id| (*id, format!("s{id}"))).collect();
        let voters = self.servers.iter().filter(|(_, server)| !server.is_learner).map(|(id, _)| *id).collect();
        Members { cluster: 1, own, names, voters }
    }

    fn running(&self) -> Vec<u64> {
        self.servers.iter().filter(|(_, server)| !server.is_down).map(|(id, _)| *id).collect()
    }

    fn commit(&mut self, read_at: u64, manifest: Manifest) {
        if read_at == self.revision && manifest != self.manifest {
            (self.manifest, self.revision) = (manifest, read_at + 1);
        }
    }

    fn step(&mut self, id: u64, reaches_others: bool) {
        let (members, disk) = (self.members(id), self.server(id).disk.clone());
        match self.server(id).round.take() {
            None => {
                let mut manifest = self.manifest.clone();
                manifest.publish(&disk, &members, 0);
                self.server(id).round = Some(Round { revision: self.revision, manifest, is_saved: false });
            }
            Some(round) if !round.is_saved => {
                let mut offered = std::mem::take(&mut self.server(id).unsaved);
                let others = self.servers.values().filter(|other| reaches_others && !other.is_down);
                let unknown = others.flat_map(|other| &other.disk.keys).filter(|(id, _)| !disk.keys.contains_key(id));
                offered.extend(unknown.map(|(_, key)| key.clone()));
                let server = self.server(id);
                server.disk = round.manifest.follow(&disk, &offered);
                server.round = Some(Round { is_saved: true, ..round });
            }
            Some(mut round) => {
                round.manifest.acknowledge(&disk, &members, 0);
                self.commit(round.revision, round.manifest);
                let is_level = self.manifest.entries.iter().all(|(kind, entry)| *disk.slot(*kind) == entry.slot);
                self.server(id).has_caught_up |= is_level;
            }
        }
    }

    fn settle(&mut self) {
        for id in self.running().repeat(4) {
            (0..6).for_each(|_| self.step(id, true));
        }
    }

    /// Takes the step that leads to a phase, through one server.
    fn command(&mut self, id: u64, kind: KeyKind, to: Phase) -> Result<(), Refusal> {
        self.counter += 1;
        let (mut manifest, members, key) = (self.manifest.clone(), self.members(id), format!("key {}", self.counter));
        let (entry, server) = (manifest.entries.get_mut(&kind).unwrap(), self.server(id));
        match to {
            Phase::Trusting => entry.trust(kind, Fingerprint::of(&key), &server.disk, 0)?,
            Phase::Switched => entry.switch(kind, &members, 0)?,
            Phase::Settled => entry.retire(kind, &members, 0)?,
        }
        server.unsaved.push(key);
        server.round = None;
        self.commit(self.revision, manifest);
        Ok(())
    }

    fn holders(&self, kind: KeyKind) -> usize {
        let current = self.manifest.entries[&kind].slot.current.as_ref();
        self.servers.values().filter(|server| server.disk.key(current).is_some()).count()
    }

    fn check(&self, seed: u64) {
        let serving = || self.servers.values().filter(|server| server.has_caught_up).map(|server| &server.disk);
        for (&kind, entry) in &self.manifest.entries {
            assert!(self.holders(kind) > 0, "seed {seed}: the {kind} is lost");
            for disk in serving() {
                if kind.is_token() {
                    let valid = self.manifest.valid_token(kind, disk).map(Fingerprint::of);
                    assert!(valid.is_none() || valid == entry.slot.current, "seed {seed}: an old {kind} is accepted");
                } else {
                    let used = disk.slot(kind).current.as_ref();
                    assert!(serving().all(|other| other.key(used).is_some()), "seed {seed}: an unknown {kind} is used");
                }
            }
        }
    }
}

const STEPS: [Phase; 3] = [Phase::Trusting, Phase::Switched, Phase::Settled];

#[test]
fn rotations_survive_crashes_and_replacements() {
    let (kinds, mut rotated) = ([KeyKind::AdminToken, KeyKind::Authority, KeyKind::EncryptionKey], BTreeSet::new());
    for seed in 0..100 {
        let (mut random, size) = (Random::from_seed(seed), [3, 5][seed as usize % 2]);
        let (mut world, mut may_lose_one) = (World::new(size), true);
        for _ in 0..600 {
            let mut pick = |count: usize| random.below(count as u64) as usize;
            let id = *world.servers.keys().nth(pick(size)).unwrap();
            let server = world.server(id);
            match pick(100) {
                0 if may_lose_one => {
                    // The new machine has the keys of its user data, however old they are.
                    world.servers.remove(&id);
                    world.join(first_keys());
                    may_lose_one = false;
                }
                roll if server.is_down => server.is_down = roll > 20,
                1..=3 => (server.is_down, server.round, server.unsaved) = (true, None, Vec::new()),
                4..=12 => drop(world.command(id, kinds[pick(3)], STEPS[pick(3)])),
                roll => world.step(id, roll > 25),
            }
            world.check(seed);
            may_lose_one |= kinds.iter().all(|kind| world.holders(*kind) == size);
        }
        rotated.extend(
            kinds
                .into_iter()
                .filter(|kind| world.manifest.entries[kind].slot.current != first_keys().slot(*kind).current),
        );
        world.servers.values_mut().for_each(|server| server.is_down = false);
        world.settle();
        for step in STEPS {
            kinds.iter().for_each(|kind| drop(world.command(world.running()[0], *kind, step)));
            world.settle();
        }
        for (kind, entry) in &world.manifest.entries {
            assert_eq!(entry.phase, Phase::Settled, "seed {seed}: the {kind} is stuck");
            assert!(world.servers.values().all(|server| *server.disk.slot(*kind) == entry.slot), "seed {seed}");
        }
        assert!(world.servers.values().all(|server| server.disk.keys.len() == 6), "seed {seed}: an old key is kept");
    }
    assert_eq!(rotated.len(), kinds.len());
}

#[test]
fn only_tokens_rotate_while_a_minority_is_down() {
    let mut world = World::new(3);
    world.server(3).is_down = true;
    for kind in KeyKind::all() {
        world.command(1, kind, Phase::Trusting).unwrap();
        world.settle();
        assert_eq!(world.server(2).disk.current(kind) != first_keys().current(kind), kind.is_token(), "{kind}");
    }
    assert_eq!(world.command(1, KeyKind::Authority, Phase::Switched), Err(Refusal::Waiting(vec!["s3".to_owned()])));
    world.servers.remove(&3);
    assert_eq!(world.command(1, KeyKind::Authority, Phase::Switched), Ok(()));
}

#[test]
fn learners_neither_block_nor_count_toward_a_token_rotation() {
    let rotates = |size, learners: &[u64], down: &[u64]| {
        let mut world = World::new(size);
        learners.iter().for_each(|id| world.server(*id).is_learner = true);
        down.iter().for_each(|id| world.server(*id).is_down = true);
        world.command(1, KeyKind::AdminToken, Phase::Trusting).unwrap();
        world.settle();
        world.server(1).disk.admin_token() != first_keys().admin_token()
    };
    assert!(rotates(2, &[2], &[2]) && rotates(5, &[4, 5], &[3, 4, 5]));
    assert!(!rotates(5, &[4, 5], &[2, 3]));
}

#[test]
fn a_survivor_replaces_lost_keys_except_the_encryption_key() {
    let mut world = World::new(1);
    let agreed = world.manifest.clone();
    KeyKind::all().for_each(|kind| world.server(1).disk.replace(kind, format!("other {kind}")));
    world.settle();
    for (kind, entry) in &world.manifest.entries {
        assert_eq!(entry.slot == agreed.entries[kind].slot, *kind == KeyKind::EncryptionKey, "{kind}");
    }
}

#[test]
fn servers_that_disagreed_before_an_upgrade_converge() {
    let mut world = World::default();
    (0..3).for_each(|_| world.join(first_keys()));
    world.server(2).disk.replace(KeyKind::AdminToken, "made after the file was removed".to_owned());
    world.settle();
    assert!(world.servers.values().all(|server| server.disk.admin_token() == "first admin-token"));
}

#[test]
fn a_joining_server_catches_up_with_another_and_never_goes_back() {
    let (mut world, kind) = (World::new(1), KeyKind::Authority);
    for step in STEPS {
        world.command(1, kind, step).unwrap();
        world.settle();
        let (mut joiner, mut member) = (first_keys(), world.server(1).disk.clone());
        member.catch_up_with(&joiner);
        assert_eq!(member, world.server(1).disk);
        joiner.catch_up_with(&member);
        assert_eq!(joiner.current(kind), member.current(kind));
    }
}

#[test]
fn a_restored_cluster_forgets_acknowledgements() {
    let mut world = World::new(2);
    let restored = Members { cluster: 2, ..world.members(1) };
    world.manifest.publish(&first_keys(), &restored, 0);
    assert_eq!(world.manifest.entries[&KeyKind::Authority].waiting(&restored), ["s1", "s2"]);
}

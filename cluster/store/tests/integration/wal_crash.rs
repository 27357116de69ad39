//! Tests of the log with crashes. A process appends and syncs while its power, its process and its disk fail at random.
//! After each start, it compares what it recovers with what was reported as durable.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use bytes::Bytes;
use raft::{Entry, HardState, SnapshotMeta};
use rt::disk::Dir;
use rt::random::Random;
use simulator::{Config, DiskConfig, DiskFaults, DiskLies, HostId, World};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::wal::{Identity, Recovered, Wal, WalConfig, WalError};

const CONFIG: WalConfig = WalConfig {
    identity: Identity { cluster: 1, member: 1 },
    // A few records per segment, so that segments are created and released all the time.
    segment_bytes: 8192,
};
/// Number of simulated worlds, each with its own faults. Together they have thousands of crashes.
const SEEDS: u64 = 100;
const CRASHES: u64 = 50;
/// Number of entries before a snapshot that the model keeps: far more than the log does.
const RETAINED_ENTRIES: u64 = 1000;

/// Expected content of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct State {
    hard_state: HardState,
    /// All entries since the log began or a snapshot replaced it, except for those released long ago.
    entries: Vec<Entry>,
    /// The newest snapshot. It is on another disk, which never fails.
    snapshot: SnapshotMeta,
}

impl State {
    fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.snapshot.index, |entry| entry.index)
    }

    fn put(&mut self, entry: &Entry) {
        self.entries.retain(|old| old.index < entry.index);
        self.entries.push(entry.clone());
    }

    /// Records a snapshot in the same way as the log does.
    fn note_snapshot(&mut self, snapshot: &SnapshotMeta) {
        if self.last_index() < snapshot.index {
            self.entries.clear();
        }
        self.entries.retain(|entry| entry.index + RETAINED_ENTRIES > snapshot.index);
        self.snapshot = snapshot.clone();
    }

    /// Returns whether a log with this content may be recovered as `recovered`.
    fn is_read_as(&self, recovered: &Recovered) -> bool {
        let first = recovered.entries.first().map_or(self.last_index() + 1, |entry| entry.index);
        self.hard_state == recovered.hard_state
            && self.entries.ends_with(&recovered.entries)
            && first <= self.snapshot.index + 1
    }
}

/// Model of the log, which survives crashes of the process.
#[derive(Default)]
struct Model {
    /// Expected content after each record since the last sync; the first is durable.
    states: Vec<State>,
    acknowledged: u64,
    recoveries: u64,
    segments: u64,
    starved: u64,
}

type Shared = Arc<Mutex<Model>>;

/// Opens the log, checks it, and appends to it until something fails.
async fn process(model: Shared) -> Result<(), WalError> {
    let dir = Dir::open("/data/wal").await.map_err(WalError::Io)?;
    let snapshot = model.lock().unwrap().states.last().unwrap().snapshot.clone();
    let (mut wal, recovered) = match Wal::open(dir.clone(), CONFIG, &snapshot).await {
        Err(error @ (WalError::Io(_) | WalError::NoSpace)) => return Err(error),
        opened => opened.expect("no crash damages a log"),
    };
    let newest = dir.list().await.map_err(WalError::Io)?.pop().unwrap_or_default();
    let newest = newest.trim_start_matches("wal-").trim_end_matches(".log").to_owned();
    check(&model, &recovered, &snapshot, u64::from_str_radix(&newest, 16).unwrap_or(0));
    let mut random = rt::random::stream("process");
    loop {
        match random.below(20) {
            0 => snapshot_and_release(&mut wal, &model, &mut random).await?,
            1 => install(&mut wal, &model, &mut random).await?,
            _ => append(&mut wal, &model, &mut random).await?,
        }
        // Sometimes two writes share a sync.
        if random.chance(800) {
            sync(&mut wal, &model).await?;
        }
        rt::time::sleep(random.jitter(Duration::from_millis(3))).await;
    }
}

/// Checks that the durable content was recovered, possibly with the next few records. From here on, all of it is
/// durable.
fn check(model: &Shared, recovered: &Recovered, snapshot: &SnapshotMeta, segments: u64) {
    let mut model = model.lock().unwrap();
    let found = model.states.iter().find_map(|state| {
        let mut state = state.clone();
        state.note_snapshot(snapshot);
        state.is_read_as(recovered).then_some(state)
    });
    let Some(found) = found else { panic!("recovered {recovered:?}, but it was {:#?}", model.states) };
    model.states = vec![found];
    model.recoveries += 1;
    model.segments = model.segments.max(segments);
}

async fn append(wal: &mut Wal, model: &Shared, random: &mut Random) -> Result<(), WalError> {
    let (mut state, durable) = {
        let model = model.lock().unwrap();
        (model.states.last().unwrap().clone(), model.states[0].clone())
    };
    let mut states = Vec::new();
    let mut term = state.hard_state.term.max(1);
    let mut first = state.last_index() + 1;
    let keep = state.hard_state.commit.max(state.snapshot.index);
    if random.chance(100) && keep + 1 < first {
        // A new leader has other entries.
        term += 1;
        first = keep + 1 + random.below(first - keep - 1);
    }
    let mut entries = Vec::new();
    for index in first..first + random.below(5) {
        let data = Bytes::from(vec![random.next_u64() as u8; random.below(700) as usize]);
        let entry = Entry { term, index, data };
        state.put(&entry);
        states.push(state.clone());
        entries.push(entry);
    }
    let commit = state.hard_state.commit.max(durable.last_index().min(first.saturating_sub(1)));
    let hard_state = HardState { term, vote: random.below(4), commit };
    let hard_state = random.chance(500).then_some(hard_state);
    if let Some(hard_state) = hard_state {
        state.hard_state = hard_state;
        states.push(state);
    }
    // Recorded before the attempt, which may succeed even if the process dies before it returns.
    model.lock().unwrap().states.extend(states);
    loop {
        match wal.append(hard_state.as_ref(), &entries).await {
            Ok(()) if random.chance(500) => return wal.flush().await,
            Err(WalError::NoSpace) => wait_for_space(wal, model).await,
            other => return other,
        }
    }
}

async fn wait_for_space(wal: &mut Wal, model: &Shared) {
    model.lock().unwrap().starved += 1;
    assert!(wal.is_starved());
    rt::time::sleep(Duration::from_millis(5)).await;
    wal.prepare_next();
}

async fn sync(wal: &mut Wal, model: &Shared) -> Result<(), WalError> {
    wal.sync().await?;
    let mut model = model.lock().unwrap();
    model.acknowledged += 1;
    let last = model.states.pop().unwrap();
    model.states = vec![last];
    Ok(())
}

/// Takes a snapshot of the member's own state, and releases old entries.
async fn snapshot_and_release(wal: &mut Wal, model: &Shared, random: &mut Random) -> Result<(), WalError> {
    sync(wal, model).await?;
    let state = model.lock().unwrap().states[0].clone();
    let Some(entry) = state.entries.iter().rfind(|entry| entry.index <= state.hard_state.commit) else {
        return Ok(());
    };
    if entry.index > state.snapshot.index {
        record_snapshot(wal, model, SnapshotMeta { index: entry.index, term: entry.term, voters: vec![1, 2, 3] })
            .await?;
        wal.release(entry.index.saturating_sub(random.below(20))).await?;
    }
    Ok(())
}

/// Installs a snapshot from the leader, which is far ahead of the log.
async fn install(wal: &mut Wal, model: &Shared, random: &mut Random) -> Result<(), WalError> {
    let state = model.lock().unwrap().states.last().unwrap().clone();
    let index = state.last_index() + 1 + random.below(5);
    let meta = SnapshotMeta { index, term: state.hard_state.term.max(1), voters: vec![1, 2, 3] };
    record_snapshot(wal, model, meta).await?;
    wal.release(index + 1).await
}

async fn record_snapshot(wal: &mut Wal, model: &Shared, meta: SnapshotMeta) -> Result<(), WalError> {
    // The snapshot is durable before it is recorded in the log.
    for state in &mut model.lock().unwrap().states {
        state.note_snapshot(&meta);
    }
    loop {
        match wal.snapshot(&meta).await {
            Err(WalError::NoSpace) => wait_for_space(wal, model).await,
            other => return other,
        }
    }
}

/// Runs a process through many crashes. Returns the model of its log, or the reason why it failed.
fn run_with_crashes(seed: u64, lies: DiskLies) -> Result<Model, String> {
    let model: Shared = Arc::new(Mutex::new(Model { states: vec![State::default()], ..Model::default() }));
    let disk = DiskConfig { lies, ..DiskConfig::default() };
    let ours = model.clone();
    let config = Config { seed, executor_seed: seed, disk, ..Config::default() };
    let result = simulator::run(config, move |world| async move {
        let host = world.add_host("s1", IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)));
        world.start(host, move || {
            let model = model.clone();
            Box::pin(async move { drop(process(model).await) })
        });
        let mut random = Random::from_seed(seed);
        for _ in 0..CRASHES {
            world.sleep(random.jitter(Duration::from_millis(60))).await;
            inject_fault(&world, host, &mut random).await;
            if let Some(panic) = world.panics().first() {
                return Err(panic.to_string());
            }
        }
        Ok(())
    });
    result.map_err(|panic| panic.to_string())??;
    Ok(std::mem::take(&mut *ours.lock().unwrap()))
}

/// Injects one fault, and clears it after a while.
async fn inject_fault(world: &World, host: HostId, random: &mut Random) {
    let faults = DiskFaults::default();
    let fault = match random.below(12) {
        0 => Some(DiskFaults { sync_error_permille: 200, ..faults }),
        1 => Some(DiskFaults { write_error_permille: 200, ..faults }),
        2 => Some(DiskFaults { read_error_permille: 200, ..faults }),
        3 => Some(DiskFaults { stalled: true, ..faults }),
        4 => Some(DiskFaults { full: true, ..faults }),
        5 => Some(DiskFaults { slow: 20, ..faults }),
        _ => None,
    };
    if let Some(fault) = fault {
        world.set_disk(host, fault);
        world.sleep(random.jitter(Duration::from_millis(50))).await;
        if random.chance(500) {
            world.set_disk(host, faults);
        }
    }
    match random.below(3) {
        0 => world.kill(host),
        1 => world.power_off(host),
        _ => {}
    }
    world.sleep(Duration::from_millis(1)).await;
    world.set_disk(host, faults);
    world.power_on(host);
    if !world.is_running(host) {
        world.restart(host);
    }
}

#[test]
fn everything_that_was_synced_is_recovered() {
    let mut total = Model::default();
    for seed in 0..SEEDS {
        let model = run_with_crashes(seed, DiskLies::NONE).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        total.acknowledged += model.acknowledged;
        total.recoveries += model.recoveries;
        total.starved += model.starved;
        total.segments += model.segments;
    }
    let Model { acknowledged, recoveries, segments, starved, .. } = total;
    println!("{acknowledged} syncs, {recoveries} recoveries, {segments} segments, starved {starved} times");
    // Makes sure that the worlds really exercise the log.
    assert!(acknowledged > 100 * SEEDS && recoveries > 10 * SEEDS && segments > 10 * SEEDS && starved > 0);
}

#[test]
fn disk_that_ignores_syncs_is_detected() {
    for name in ["synced_is_lost", "synced_names_are_lost"] {
        let (_, lies) = DiskLies::EACH.iter().find(|(lie, _)| *lie == name).unwrap();
        assert!((0..10).any(|seed| run_with_crashes(seed, *lies).is_err()), "{name}");
    }
}

/// Runs `test` in the only process of a simulated world.
fn in_process<Fut>(test: impl Fn(World, HostId) -> Fut + Clone + Send + Sync + 'static)
where
    Fut: Future<Output = ()> + Send + 'static,
{
    let result = simulator::run(Config::default(), |world| async move {
        let host = world.add_host("s1", IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)));
        world.start(host, || Box::pin(std::future::pending()));
        let done = world.spawn_on(host, "test", test(world.clone(), host)).await;
        let panics = world.panics();
        assert!(done.is_ok() && panics.is_empty(), "{panics:?}");
    });
    result.unwrap();
}

fn entry(index: u64) -> [Entry; 1] {
    [Entry { term: 1, index, data: Bytes::from_static(&[7; 500]) }]
}

#[test]
fn log_stays_closed_after_an_error() {
    in_process(|world, host| async move {
        let dir = Dir::open("/wal").await.unwrap();
        let faults = DiskFaults::default();
        let all = 1000;
        for (fault, index) in [
            (DiskFaults { sync_error_permille: all, ..faults }, 1),
            (DiskFaults { write_error_permille: all, ..faults }, 2),
        ] {
            let (mut wal, _) = Wal::open(dir.clone(), CONFIG, &SnapshotMeta::default()).await.unwrap();
            while !wal.is_prepared() {
                rt::time::sleep(Duration::from_millis(1)).await;
            }
            world.set_disk(host, fault);
            wal.append(None, &entry(index)).await.unwrap();
            assert!(wal.sync().await.is_err());
            world.set_disk(host, faults);
            for result in [wal.sync().await, wal.append(None, &entry(index + 1)).await, wal.release(0).await] {
                assert!(matches!(result, Err(WalError::Io(_))), "{result:?}");
            }
        }
    });
}

#[test]
fn full_disk_allows_the_current_and_next_segment_and_is_retried() {
    in_process(|world, host| async move {
        let dir = Dir::open("/wal").await.unwrap();
        let (mut wal, _) = Wal::open(dir, CONFIG, &SnapshotMeta::default()).await.unwrap();
        while !wal.is_prepared() {
            rt::time::sleep(Duration::from_millis(1)).await;
        }
        world.set_disk(host, DiskFaults { full: true, ..DiskFaults::default() });
        let mut index = 1;
        let refused = loop {
            match wal.append(None, &entry(index)).await {
                Ok(()) => index += 1,
                Err(error) => break error,
            }
            wal.sync().await.unwrap();
        };
        assert!(matches!(refused, WalError::NoSpace) && wal.is_starved(), "{refused}");
        // Two segments of 8 KiB hold fifteen entries each.
        assert_eq!(index, 31);
        wal.prepare_next();
        assert!(wal.is_starved(), "an attempt is not yet a success");
        rt::time::sleep(Duration::from_millis(10)).await;
        assert!(wal.is_starved());
        world.set_disk(host, DiskFaults::default());
        wal.prepare_next();
        wal.append(None, &entry(index)).await.unwrap();
        wal.sync().await.unwrap();
        assert!(!wal.is_starved());
    });
}

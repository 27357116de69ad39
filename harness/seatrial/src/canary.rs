//! The scenario `canary`, which must fail: all members of a store lose power, on disks that lose synced data.
//!
//! The product is unchanged. A record has no field for such disks, so the scenario's name selects them. A user's
//! scenario cannot have this name, because it is named by the path of its file.

use faults::{Fault, FaultAction, Kind, Ns, Swarm, Target, Trigger};
use record::{Config, FaultRules};
use storms::DiskLies;

/// The name of the scenario.
pub const NAME: &str = "canary";

const SECOND_NS: Ns = 1_000_000_000;

/// Returns the scenario, which has no other fault.
pub fn config() -> Config {
    let store = storms::scenario(mutants::patch::STORE).expect("the scenario is built in");
    let what = FaultAction::PowerLoss { target: Target::Members((0..store.members).collect()) };
    let outage = Fault { id: 1, kind: Kind::PowerLoss, when: Trigger::At(10 * SECOND_NS), for_ns: SECOND_NS / 5, what };
    let swarm = Swarm { kinds: vec![], ..Swarm::default() };
    Config {
        scenario: NAME.to_owned(),
        one_more_permille: 0,
        freeze_minority_permille: 0,
        faults_ns: 15 * SECOND_NS,
        calm_ns: 15 * SECOND_NS,
        faults: true,
        rules: Some(FaultRules { swarm, strikes: vec![outage] }),
        ..store
    }
}

/// Gives a trial of the canary its disks, and returns any other trial unchanged.
pub fn with_disks(mut trial: storms::Trial) -> storms::Trial {
    if trial.config.scenario == NAME {
        // If only the content of files were lost, members would notice and refuse to start.
        trial.disk_lies = DiskLies { synced_is_lost: true, synced_names_are_lost: true, ..DiskLies::NONE };
    }
    trial
}

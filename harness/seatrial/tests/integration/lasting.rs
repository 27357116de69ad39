//! Shows that a verdict can turn red: each fault that can last is put on all hosts of its role, as the last step.

use crate::applications::folder;
use faults::{Kind, Simulators, Target};

/// Returns the scenario that a user would write from the output of `seatrial faults`, or `None` if the kind must end.
fn scenario(kind: Kind, has_application: bool) -> Option<String> {
    scenario_on(kind, has_application, 3)
}

/// Like [`scenario`], with the fault on the first `count` of the three hosts.
fn scenario_on(kind: Kind, has_application: bool, count: usize) -> Option<String> {
    let example = record::example_step(kind);
    if !example.contains("the fault never ends") || kind.row().simulators == Simulators::Neither {
        return None;
    }
    let is_of_nodes = matches!(kind.example().what.target(), Target::Node(_) | Target::Nodes(_))
        || matches!(kind, Kind::NodeCrashPoint | Kind::ProxyCrashPoint);
    let count = match kind {
        // These need servers on both sides.
        Kind::PartitionBridge => 1,
        Kind::ApiLag | Kind::LinkUnclog => count.min(2),
        _ => count,
    };
    let hosts = (1..=count).map(|number| format!("{}{number}", if is_of_nodes { 'n' } else { 's' }));
    let target = format!("target = {:?}", Vec::from_iter(hosts));
    let step = example.lines().filter_map(|line| match line.split(' ').next()? {
        "target" => Some(target.as_str()),
        "from" => Some("from = 'nodes'"),
        "to" => Some("to = 's3'"),
        "for" | "when" => None,
        _ if line.contains("\"peers\"") => None,
        _ => Some(line),
    });
    let manifests = if has_application { "manifests = ['web.yaml']\n" } else { "" };
    Some(format!("{manifests}topology = {{ servers = 3, nodes = 3 }}\n{}\n", Vec::from_iter(step).join("\n")))
}

fn check(name: &str, cases: impl IntoIterator<Item = (Kind, bool)>) {
    let folder = folder(name);
    let mut wrong = String::new();
    for (kind, has_application) in cases {
        let text = scenario(kind, has_application).unwrap();
        let ended = folder.scenario(&text);
        // A step that never fires gives 14 too, and would prove nothing.
        let is_red = matches!(ended.code, Some(11 | 14)) && !ended.out.contains("never fired");
        let is_harmless = ended.code == Some(0) && kind.row().harmless.is_some();
        if !is_red && !is_harmless {
            wrong += &format!("{text}{ended:?}\n\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

fn lasting_kinds() -> impl Iterator<Item = Kind> {
    Kind::TABLE.iter().copied().filter(|kind| scenario(*kind, false).is_some())
}

#[test]
#[ignore = "needs time: a sweep"]
fn a_sample_of_lasting_faults_turns_the_verdict_red() {
    check(
        "lasting-sample",
        [(Kind::Scheduler, false), (Kind::Kill, true), (Kind::ImagePull, true), (Kind::DiskFull, false)],
    );
}

#[test]
#[ignore = "nightly: needs time"]
fn every_lasting_fault_turns_the_verdict_red() {
    check("lasting-alone", lasting_kinds().map(|kind| (kind, false)));
}

#[test]
#[ignore = "nightly: needs time"]
fn every_lasting_fault_turns_the_verdict_of_an_application_red() {
    check("lasting-application", lasting_kinds().map(|kind| (kind, true)));
}

#[test]
#[ignore = "nightly: needs time"]
fn every_fault_that_is_flagged_on_some_hosts_is_flagged_on_more() {
    let folder = folder("lasting-more");
    let mut wrong = Vec::new();
    for kind in lasting_kinds().filter(|kind| kind.row().harmless.is_none()) {
        let codes = [1, 2].map(|count| folder.scenario(&scenario_on(kind, true, count).unwrap()).code);
        // The tests above show that none of these passes on all three hosts.
        wrong.extend((matches!(codes[0], Some(11 | 14)) && codes[1] == Some(0)).then_some(kind));
    }
    assert_eq!(wrong, []);
}

#[test]
#[ignore = "needs time: a sweep"]
fn a_cluster_that_a_step_has_broken_is_unproven_and_breaks_no_guarantee() {
    let folder = folder("unproven");
    for kind in [Kind::Controllers, Kind::PartitionOne, Kind::DiskError, Kind::ClockFreeze] {
        let ended = folder.scenario(&scenario(kind, false).unwrap());
        assert!(ended.code == Some(14) && ended.out.contains("did not work at the end"), "{kind:?}: {ended:?}");
    }
}

#[test]
#[ignore = "needs time: a sweep"]
fn the_lease_does_not_return_to_controllers_that_hang() {
    let folder = folder("hung-controllers");
    let steps = [10, 25, 48].map(|at| format!("{{ at = '{at}s', fault = 'controllers', target = 'controllers' }}"));
    let head = "topology = { servers = 7, nodes = 1 }\ntime = { faults_seconds = 120, calm_seconds = 1 }";
    let ended = folder.scenario(&format!("{head}\nsteps = [{}]", steps.join(",")));
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
#[ignore = "needs time: a sweep"]
fn sound_hosts_do_not_hide_a_fault_that_the_cluster_cannot_heal() {
    let folder = folder("hidden");
    for (step, accept) in [
        ("fault = 'partition', target = 'n1', from = ['n2']", r#"accept = ["nodes"]"#),
        ("fault = 'disk-full', target = ['s1', 's2']", r#"accept = ["servers"]"#),
    ] {
        let text = format!("topology.nodes = 3\ntime.calm_seconds = 70\nsteps = [{{ at = '10s', {step} }}]");
        let ended = folder.scenario(&text);
        assert!(ended.code == Some(14) && ended.out.contains(accept), "{ended:?}");
    }
}

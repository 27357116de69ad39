//! Tests of reading scenarios.

use super::*;
use faults::{Actor, FOREVER_NS, FaultAction, Target, Trigger};

fn bases() -> Vec<Base> {
    let store = Config {
        scenario: "store".into(),
        members: 3,
        one_more_permille: 150,
        freeze_minority_permille: 100,
        client_hosts: 2,
        faults_ns: 60 * SECOND_NS,
        calm_ns: 30 * SECOND_NS,
        rate: 30,
        keys: 40,
        faults: true,
        cluster: None,
        backend: <_>::default(),
        rules: None,
        tests: None,
        workloads: None,
        has_focus_areas: false,
        steps: None,
        application: None,
        accepted: Vec::new(),
        ends_at_rest: false,
        small: None,
        shrunk: None,
    };
    let cluster = Cluster {
        nodes: 4,
        zones: 2,
        apps: 4,
        pods: 16,
        writes_per_ks: 1_000,
        calls_per_s: 6,
        extensions_permille: 0,
        fast_failover: false,
        size: crate::Size::USUAL,
    };
    let squall = Config { scenario: "squall".into(), cluster: Some(cluster), has_focus_areas: true, ..store.clone() };
    let calm = Config { scenario: "calm".into(), faults: false, ..store.clone() };
    let all = Swarm { kinds: Kind::all().collect(), ..Swarm::default() };
    vec![(store, Swarm::default()), (squall, all), (calm, Swarm::default())]
}

fn read(text: &str) -> Result<Config, ScenarioError> {
    parse_scenario(Path::new("s.toml"), text, &bases(), None)
}

fn read_valid(text: &str) -> Config {
    read(text).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the line number and text of the error.
fn read_error(text: &str) -> (usize, String) {
    match read(text).expect_err("is refused") {
        ScenarioError::Invalid { line, text, .. } => {
            assert!(!text.contains('\n'), "one line: {text}");
            (line, text)
        }
        other => panic!("{other}"),
    }
}

#[test]
fn empty_file_equals_its_base() {
    let (store, _) = &bases()[0];
    assert_eq!(read_valid("base = \"store\""), Config { scenario: "s.toml".into(), ..store.clone() });
}

#[test]
fn all_settings_reach_the_configuration() {
    let config = read_valid(
        r#"
            base = "squall"
            [topology]
            members = 5
            client_hosts = 3
            nodes = 9
            zones = 3
            [workload]
            rate = 7
            keys = 11
            pods = 24
            apps = 8
            writes_per_ks = 500
            calls_per_s = 2
            extensions_permille = 700
            [time]
            faults_seconds = 90
            calm_seconds = 120
            [faults]
            kinds = ["kill", "node-lost", "partition-one"]
            quiet_permille = 0
            on_permille = 900
            quiet_on_permille = 1
            most = 2
            freeze_minority_permille = 250
            own_permille = { kill = 1000 }
            [[strikes]]
            kind = "kill"
            at_seconds = 12.5
            for_seconds = 3
            what = { Kill = { target = "Leader" } }
            [[strikes]]
            kind = "crash-point"
            when = { Effect = { from = 5000000000, nth = 2, index = 0, before = true } }
            for_seconds = 0.5
            what.Kill.target = "Marked"
            "#,
    );
    assert_eq!((config.members, config.one_more_permille, config.client_hosts), (5, 0, 3));
    let cluster = Cluster {
        nodes: 9,
        zones: 3,
        apps: 8,
        pods: 24,
        writes_per_ks: 500,
        calls_per_s: 2,
        extensions_permille: 700,
        fast_failover: false,
        size: crate::Size::USUAL,
    };
    assert_eq!(config.cluster, Some(cluster));
    assert_eq!((config.rate, config.keys), (7, 11));
    assert_eq!(config.freeze_minority_permille, 250);
    assert_eq!((config.faults_ns, config.calm_ns), (90 * SECOND_NS, 120 * SECOND_NS));
    let FaultRules { swarm, injections, .. } = config.rules.clone().expect("it has its own");
    assert_eq!(swarm.kinds, [Kind::PartitionOne, Kind::Kill, Kind::NodeLost]);
    assert_eq!((swarm.quiet_permille, swarm.on_permille, swarm.quiet_on_permille, swarm.most), (0, 900, 1, 2));
    assert_eq!(swarm.own_permille[&Kind::Kill], 1000);
    let when: Vec<&Trigger> = injections.iter().map(|injection| &injection.when).collect();
    let of = Actor::ControlPlane;
    let effect = &Trigger::Effect { from: 5 * SECOND_NS, nth: 2, index: 0, before: true, of };
    assert_eq!(when, [&Trigger::At(12_500_000_000), effect]);
    assert_eq!(injections[1].what, FaultAction::Kill { target: Target::Marked });
    // The record of such a trial is JSON.
    let again: Config = serde_json::from_str(&serde_json::to_string(&config).unwrap()).unwrap();
    assert_eq!(again, config);
}

#[test]
fn a_file_that_sizes_its_apps_has_no_focus_areas() {
    let is_in_any_focus_area =
        |line: &str| read_valid(&format!("base = \"squall\"\n[workload]\n{line}")).has_focus_areas;
    assert_eq!(["rate = 1", "pods = 8", "writes_per_ks = 9"].map(is_in_any_focus_area), [true, false, false]);
}

#[test]
fn workloads_are_named_or_left_to_the_seed() {
    let workloads = |line: &str| read_valid(&format!("base = \"squall\"\n[workload]\n{line}")).workloads;
    assert_eq!(
        workloads("habits = [\"batch-jobs\", \"disks\"]"),
        Some([UserWorkload::Disks, UserWorkload::BatchJobs].into())
    );
    assert_eq!(workloads("habits = []"), Some([].into()));
    assert_eq!(workloads("habits = [\"edited-budgets\"]"), Some([UserWorkload::Evictions].into()), "a former name");
    assert_eq!(workloads(""), None);
}

#[test]
fn base_without_faults_gets_only_the_listed_faults() {
    let injection = "[[strikes]]\nkind = \"pause\"\nat_seconds = 1\nfor_seconds = 1\nwhat.Pause.target = \"Leader\"";
    let config = read_valid(&format!("base = \"calm\"\n{injection}"));
    let rules = config.rules.expect("it has its own");
    assert!(config.faults && rules.swarm.kinds.is_empty() && rules.injections.len() == 1);
    let config = read_valid(&format!("base = \"store\"\n[faults]\nwithout = [\"kill\"]\n{injection}"));
    assert_eq!(config.rules.expect("it has its own").swarm.kinds.len(), Kind::of_store().count() - 1);
    assert!(!read_valid("base = \"store\"\n[faults]\nkinds = []").faults);
    assert_eq!(read_valid("base = \"store\"\n[faults]\nmost = 2").freeze_minority_permille, 100);
    assert_eq!(read_valid("base = \"store\"\n[faults]\nkinds = [\"kill\"]").freeze_minority_permille, 0);
    let frozen = injection.replace("pause", "frozen");
    assert_eq!(read_valid(&format!("base = \"store\"\n{frozen}")).freeze_minority_permille, 0);
    let config = read_valid("base = \"calm\"\n[faults]\nfreeze_minority_permille = 1000");
    assert!(config.faults && config.rules.is_some_and(|rules| rules.swarm.kinds.is_empty()), "and nothing else");
}

#[test]
fn errors_name_the_line_field_and_allowed_values() {
    let injection = |lines: &str| format!("base = \"store\"\n[[strikes]]\n{lines}");
    let kill = "kind = \"kill\"\nfor_seconds = 1\nwhat.Kill.target = \"Leader\"\n";
    let cases: [(String, usize, &[&str]); 34] = [
        ("base = \"store\"\n[size]\nobjects = 1".into(), 2, &["`[size]` needs an orchestrator"]),
        ("base = \"squall\"\n[size]\nobjects = 501\nobject_bytes = 1000000".into(), 2, &["`object_bytes` is 501 MB"]),
        ("base = \"storm\"".into(), 1, &["`base` is \"storm\"", "store, squall, calm"]),
        ("[topology]\nmembers = 3".into(), 1, &["nothing happens"]),
        ("base = \"store\"\n[weather]".into(), 2, &["unknown field `weather`", "`topology`", "`strikes`"]),
        ("base = \"store\"\n[topology]\nmember = 3".into(), 3, &["unknown field `member`", "`members`"]),
        ("base = \"store\"\n[topology]\nmembers = \"3\"".into(), 3, &["`members`", "string", "a whole number"]),
        ("base = \"store\"\n[topology]\nmembers = 2.5".into(), 3, &["`members`", "a whole number"]),
        ("base = \"store\"\n[topology]\nmembers = 16".into(), 3, &["`members` is 16; allowed: 1 to 15"]),
        ("base = \"store\"\n[workload]\n\nrate = -1".into(), 4, &["`rate` is -1; allowed: 1 to 100000"]),
        ("base = \"store\"\n[topology]\nnodes = 4".into(), 3, &["`nodes`", "\"store\" has none"]),
        ("base = \"squall\"\n[topology]\nzones = 5".into(), 3, &["`zones` is 5; allowed: 1 to 4"]),
        ("base = \"squall\"\n[workload]\napps = 17".into(), 3, &["`apps` is 17; allowed: 1 to 16"]),
        ("base = \"squall\"\n[workload]\nhabits = [\"disk\"]".into(), 3, &["`disk`", "`disks`"]),
        ("base = \"store\"\n[workload]\nhabits = [\"disks\"]".into(), 3, &["allowed: shared-leases"]),
        ("base = \"squall\"\n[workload]\nhabits = []\nextensions_permille = 1".into(), 3, &["mutually exclusive"]),
        ("base = \"store\"\n[faults]\nkinds = [\n  \"kil\"]".into(), 4, &["`kinds`", "`kil`", "`partition-one`"]),
        ("base = \"store\"\n[faults]\nkinds = [\"node-lost\"]".into(), 3, &["node-lost", "allowed: partition-"]),
        ("base = \"store\"\n[faults]\nkinds = []\nwithout = [\"kill\"]".into(), 4, &["mutually exclusive"]),
        ("base = \"store\"\n[faults]\non_permille = 1001".into(), 3, &["allowed: 0 to 1000"]),
        ("base = \"store\"\n[faults]\nown_permille = { kil = 1 }".into(), 3, &["`kil`", "`kill`"]),
        (
            "base = \"store\"\n[faults]\nkinds = [\"pause\"]\nown_permille = { kill = 1 }".into(),
            4,
            &["`own_permille` has kill", "allowed: pause"],
        ),
        ("base = \"store\"\n[faults]\nkinds = [\"frozen\"]".into(), 3, &["`freeze_minority_permille`"]),
        (
            injection("kind = \"frozen\"\nat_seconds = 1\nfor_seconds = 90\nwhat.Pause.target.Members = [0, 1]"),
            6,
            &["must target a minority"],
        ),
        (
            injection("kind = \"frozen\"\nat_seconds = 1\nfor_seconds = 91\nwhat.Pause.target = \"Leader\""),
            5,
            &["`for_seconds` is 91; allowed: 0 to 90"],
        ),
        (
            injection(
                "kind = \"link-unclog\"\nat_seconds = 1\nfor_seconds = 1\nwhat.Clog = { target = \"Leader\", to = 3 }",
            ),
            6,
            &["`to` has 3; allowed: 0 to 2"],
        ),
        (
            injection(
                "kind = \"component-hang\"\nat_seconds = 1\nfor_seconds = 1\n\
                     what.Hang = { target = \"Leader\", component = \"Proxy\" }",
            ),
            6,
            &["this server does not run the component Proxy"],
        ),
        (
            "base = \"squall\"\n[[strikes]]\nkind = \"node-proxy\"\nat_seconds = 1\nfor_seconds = 1\n\
                 what.Slow = { target = \"Scheduler\", component = \"Proxy\", delay_ns = 5 }"
                .into(),
            6,
            &["this server does not run the component Proxy"],
        ),
        (
            injection(
                "kind = \"config-change\"\nat_seconds = 1\nfor_seconds = 1\n\
                     what.Reconfigure = { target.Client = 0, setting = 1 }",
            ),
            6,
            &["can only target servers"],
        ),
        (injection(kill), 3, &["needs `at_seconds` or `when`"]),
        (injection(&format!("at_seconds = 59.5\n{kill}")), 5, &["after 60 s", "larger `faults_seconds`"]),
        (
            injection("kind = \"pause\"\nat_seconds = 1\nfor_seconds = 1\nwhat.Kill.target = \"Leader\""),
            6,
            &["not an action of pause"],
        ),
        (
            injection("kind = \"kill\"\nat_seconds = 1\nfor_seconds = 1\nwhat.Kill.target.Member = 3"),
            6,
            &["`Member` has 3; allowed: 0 to 2"],
        ),
        (
            injection(
                "kind = \"kill\"\nat_seconds = 1\nfor_seconds = 1\nwhat.Kill = { target = \"Leader\", hard = 1 }",
            ),
            6,
            &["`what`", "hard", "target"],
        ),
    ];
    for (text, line, says) in cases {
        let (at, said) = read_error(&text);
        assert_eq!(at, line, "{text}: {said}");
        assert!(says.iter().all(|part| said.contains(part)), "{text}: {said}");
    }
}

#[test]
fn error_names_the_missing_file() {
    let error = read_scenario(Path::new("/nonexistent/s.toml"), &bases(), None).expect_err("is not there").to_string();
    assert!(error.starts_with("cannot read /nonexistent/s.toml: "), "{error}");
}

/// Returns a squall with one fault at 1 s.
fn squall_with(kind: &str, lines: &str) -> String {
    format!("base = 'squall'\n[[strikes]]\nkind = '{kind}'\nat_seconds = 1\n{lines}")
}

fn first_injection(text: &str) -> Fault {
    read_valid(text).rules.expect("it has strikes").injections.remove(0)
}

#[test]
fn an_injection_without_a_duration_never_ends() {
    let text = squall_with("pause", "what.Pause.target = 'Leader'");
    assert_eq!(first_injection(&text).for_ns, FOREVER_NS);
    assert_eq!(read_valid(&text).freeze_minority_permille, 0);
    assert!(read_error(&text.replace("at_seconds = 1", "when.At = 61000000000")).1.contains("start after 60 s"));
}

#[test]
fn injections_that_can_do_nothing_are_refused() {
    for (kind, lines, says) in [
        ("kill", "what.Kill.target.Members = []", "`Members` is empty"),
        ("kill", "what.kill.target = 'leader'", "of kill: `what = { Kill = { target = \"Leader\" } }`"),
        ("power-loss", "for_seconds = 1\nwhat.PowerLoss.target.Zone = 0", "`what`: unknown variant `Zone`"),
        ("kill", "when.marked.from = 0", "`when.marked.from`: unknown variant"),
        ("pause", "for_seconds = 0\nwhat.Pause.target = 'Leader'", "`for_seconds` is 0"),
        ("container-sick", "what.Containers = { target = 'Leader', fault = 'Hang' }", "only target nodes"),
        ("node-lost", "what.Lost.target.Members = [0, 1, 2]", "only target nodes"),
        ("response-drop", "what.Fuse = { target.Node = 0, bytes = 0 }", "only target servers"),
        ("link-unclog", "what.Clog = { target.Member = 1, to = 1 }", "no link"),
        ("partition-bridge", "what.Partition = { side.Members = [0, 1, 2], cut = 'Bridge' }", "no link"),
        ("link-loss", "what.Loss = { target = 'Leader', permille = 0 }", "allowed: 0.1 to 100 %"),
        ("link-delay", "what.Delay = { target = 'Leader', delay_ns = 0, jitter_ns = 0 }", "the delay is 0"),
        ("disk-stall", "what.Disk = { target = 'Leader', fault.Slow = 1 }", "2 or more"),
        ("webhook-hang", "what.Webhook.timeout_seconds = 31", "allowed: 1 to 30"),
        ("disk-wipe", "what.Membership = { target = 'Leader', fault = 'Wipe' }", "add `for_seconds`"),
    ] {
        let said = read_error(&squall_with(kind, lines)).1;
        assert!(said.contains(says), "{lines}: {said}");
    }
    assert_eq!(first_injection(&squall_with("kill", "for_seconds = 0\nwhat.Kill.target = 'Leader'")).for_ns, 0);
}

#[test]
fn kinds_that_are_never_drawn_are_refused() {
    for kind in ["webhook-hang", "restart"] {
        assert!(read_error(&format!("base = 'squall'\nfaults.kinds = ['{kind}']")).1.contains("never drawn"));
    }
    read_valid("base = 'squall'\nfaults.kinds = ['node-kill', 'node-restart']");
}

#[test]
fn the_kind_follows_the_target() {
    let kind = |kind, what| first_injection(&squall_with(kind, what)).kind;
    assert_eq!(kind("power-loss", "what.PowerLoss.target.Node = 0"), Kind::NodePowerLoss);
    assert_eq!(kind("node-kill", "what.Kill.target = 'Leader'"), Kind::Kill);
    assert_eq!(kind("link-hold", "what.Hold.target.Node = 0"), Kind::LinkHold);
}

#[test]
fn an_unknown_mark_is_refused_with_the_nearest() {
    let when = "when.Marked = { from = 0, mark = 'vote grantd', delay_ns = 0 }";
    let config = read_valid(&squall_with("kill", "what.Kill.target = 'Marked'").replace("at_seconds = 1", when));
    assert!(check_marks(&config, &["vote refused", "vote granted"]).unwrap_err().ends_with("\"vote granted\""));
    assert_eq!(check_marks(&config, &["vote grantd"]), Ok(()));
}

#[test]
fn the_example_of_every_kind_is_accepted() {
    for kind in Kind::TABLE {
        let fault = first_injection(&format!("base = 'squall'\nworkload.habits = ['cloud']\n{}", example_step(*kind)));
        assert_eq!((fault.kind, fault.what), (*kind, kind.example().what));
    }
}

#[test]
fn every_case_of_the_matrix_can_be_written_as_an_injection() {
    for case in faults::matrix::cases() {
        let hosts = faults::Hosts { members: 3, client_hosts: 2, nodes: 4, zones: 2 };
        let fault = case.fault(FIRST_EXPLICIT_FAULT_ID, SECOND_NS, hosts);
        let what = format!("what = {}", injection::inline(&fault.what));
        assert_eq!(first_injection(&squall_with(fault.kind.name(), &what)), fault);
    }
}

fn step_faults(steps: &str) -> Vec<(Kind, FaultAction)> {
    let rules = read_valid(&format!("steps = [{steps}]")).rules.expect("it has faults");
    assert_eq!(rules.swarm.kinds, [], "without a base, nothing is drawn");
    rules.injections.into_iter().map(|fault| (fault.kind, fault.what)).collect()
}

#[test]
fn a_zone_has_servers_and_nodes() {
    let of = |fault: &str| step_faults(&format!("{{ at = '1s', fault = '{fault}', target = 'zone:z3' }}"));
    let (server, nodes) = (Target::Member(2), Target::Nodes(vec![2, 5]));
    assert_eq!(
        of("power-loss"),
        [
            (Kind::PowerLoss, FaultAction::PowerLoss { target: server }),
            (Kind::NodePowerLoss, FaultAction::PowerLoss { target: nodes.clone() })
        ]
    );
    assert_eq!(of("node-kill"), [(Kind::NodeKill, FaultAction::Kill { target: nodes })]);
    let side = Target::Hosts { members: vec![2], nodes: vec![2, 5] };
    assert_eq!(of("partition"), [(Kind::NodePartition, FaultAction::Partition { side, cut: faults::Cut::Symmetric })]);
}

#[test]
fn the_length_follows_from_the_steps() {
    let config = read_valid("steps = [{ at = '30s..50s', fault = 'kill', target = 's2', for = '2m' }]");
    assert_eq!([config.faults_ns, config.calm_ns].map(|ns| ns / SECOND_NS), [170, 70]);
    assert!(!config.has_users());
    assert_eq!(config.rules.expect("it has faults").ranges, [(1, 20 * SECOND_NS)]);
    let lost = read_valid("steps = [{ at = '5s', fault = 'power-loss', target = 'n1' }]");
    assert!(lost.faults_ns == 5 * SECOND_NS && lost.calm_ns > crate::FAILOVER_NS);
}

#[test]
fn a_wrong_step_is_refused_with_its_line_and_the_nearest_word() {
    for (wrong, says) in [
        ("target = 'leadr'", "the nearest is \"leader\""),
        ("target = 'zone:z4'", "zone:z1, zone:z2, zone:z3"),
        ("target = 'n7'", "n1 to n6"),
        ("target = 'pods:web'", "needs labels"),
        ("target = ['leader', 'n1']", "a step of its own"),
        ("fault = 'link-dealy'", "the nearest is \"link-delay\""),
        ("at = 30", "as in \"30s\""),
        ("at = '50s..30s'", "write \"30s..50s\""),
        ("for = '2 minuts'", "not a duration"),
        ("for = '0s'", "would do nothing"),
        ("dealy = '1s'", "the nearest is `delay`"),
        ("mode = 'slow'", "allowed: delay"),
    ] {
        let key = wrong.split(' ').next();
        let others = ["at = '1s'", "fault = 'link-delay'", "target = 's1'"].into_iter();
        let others: Vec<&str> = others.filter(|line| line.split(' ').next() != key).collect();
        let (line, said) = read_error(&format!("[[steps]]\n{}\n{wrong}", others.join("\n")));
        assert!(line == others.len() + 2 && said.contains(says), "{wrong}: line {line}: {said}");
    }
    assert!(read_error("steps = [{ at = '1s', aply = 'a.yaml' }]").1.contains("the nearest to `aply` is `apply`"));
    assert!(read_error("steps = [{ at = '1s', apply = 'a.yaml' }]").1.contains("add `manifests"));
    assert!(read_error("manifest = ['a.yaml']").1.ends_with("the nearest is `manifests`"));
}

#[test]
fn a_cut_between_two_sets_of_hosts_repeats_after_days() {
    let cut = "fault = 'partition', target = 'n1', from = ['n2', 's3'], for = '5s'";
    let config = read_valid(&format!("steps = [{{ at = '2d', {cut}, repeat = {{ every = '1m', times = 3 }} }}]"));
    assert_eq!(config.faults_ns, 172_925 * SECOND_NS);
    let faults = config.rules.unwrap().injections;
    assert_eq!(BTreeSet::from_iter(faults.iter().map(|it| it.id)).len(), 3);
    assert!(faults.iter().all(|it| step_of(it) == Some(1)));
    let last = r#"{ at = "172920s", fault = "partition-between", target = "n1", from = ["s3", "n2"], for = "5s" }"#;
    assert_eq!(written_step(&faults[2]), last);
}

#[test]
fn useless_cuts_repetitions_and_times_are_refused() {
    for (step, error) in [
        ("at = '1s', fault = 'partition', from = 'nodes'", "no link is cut"),
        ("at = '1s', fault = 'partition', from = 'leader'", "make \"leader\" the `target`"),
        ("at = '1s', fault = 'kill', repeat = { every = '5s', times = 2 }", "add `for`"),
        ("at = '1s', fault = 'kill', for = '5s', repeat = { every = '5s', times = 2 }", "raise `every`"),
        ("at = '32d', fault = 'kill'", "within 31 days"),
        ("at = '5000000h', fault = 'kill'", "is too long"),
    ] {
        let (_, text) = read_error(&format!("steps = [{{ target = 'n1', {step} }}]"));
        assert!(text.contains(error), "{text}");
    }
    assert!(read_error("base = 'squall'\naccept = ['pods']").1.contains("allowed: API writes"));
}

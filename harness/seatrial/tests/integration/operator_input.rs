//! Tests `seatrial operator` with invalid input, and with small operators that are slow or cannot be tested.

use crate::commands::{Ended, Folder};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

const STEPS: &str = "- create: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n";

/// The start of an operator in Python. `call` sends a request for ConfigMaps, and returns the status.
const CLIENT: &str = r#"
import base64, http.client, json, os, ssl, time
config = json.load(open(os.environ["KUBECONFIG"]))
cluster = config["clusters"][0]["cluster"]
tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
connection = http.client.HTTPSConnection(cluster["server"].removeprefix("https://"), context=tls)
def call(method, name="", body=None, token=config["users"][0]["user"]["token"]):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": "Bearer " + token, "Content-Type": kind}
    connection.request(method, "/api/v1/namespaces/default/configmaps" + name, body and json.dumps(body), headers)
    response = connection.getresponse()
    response.read()
    return response.status
"#;

/// An operator that creates the ConfigMap `b` once `a` exists.
const COPIER: &str = r#"
while call("GET", "/a") != 200 or call("POST", "", {"metadata": {"name": "b"}}) not in (201, 409):
    time.sleep(0.1)
time.sleep(600)
"#;

fn command(folder: &Folder, flags: &[&str], operator: &[&str]) -> Command {
    fs::write(folder.0.join("steps.yaml"), STEPS).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_seatrial"));
    command.current_dir(&folder.0).args(["operator", "--steps", "steps.yaml", "--rest", "1"]);
    command.args(flags).arg("--").args(operator);
    command
}

fn run(folder: &Folder, flags: &[&str], operator: &[&str]) -> Ended {
    Ended::from(&command(folder, flags, operator).output().unwrap())
}

fn run_python(folder: &Folder, flags: &[&str], script: &str) -> Ended {
    fs::write(folder.0.join("main.py"), format!("{CLIENT}{script}")).unwrap();
    run(folder, flags, &["python3", "main.py"])
}

#[track_caller]
fn assert_unusable(ended: &Ended, parts: &[&str]) {
    assert!(ended.code == Some(2) && parts.iter().all(|part| ended.err.contains(part)), "{ended:?}");
}

#[test]
fn invalid_input_is_refused_before_the_operator_starts() {
    let folder = Folder::new("operator-input");
    fs::write(folder.0.join("nameless.yaml"), "apiVersion: v1\nkind: ConfigMap\n").unwrap();
    for (flags, expected) in [
        (&["-f", "missing.yaml"][..], "cannot read missing.yaml"),
        (&["-f", "nameless.yaml"], "nameless.yaml:1: metadata.name is missing"),
        (&["--service-account", "manager"], "no ServiceAccount manager"),
        (&["--ignore", "status.port"], "expected Kind[/name][:field]"),
        (&["--save", "steps.yaml"], "exists and is not a snapshot"),
        (&["--timeout", "0"], "from 0.1 to 3600"),
        (&["--minutes", "0"], "minutes above 0"),
        (&["--seeds", "3"], "cannot be used with"),
    ] {
        assert_unusable(&run(&folder, flags, &["touch", "started"]), &[expected]);
    }
    assert_unusable(&folder.run(&["operator", "--steps", "steps.yaml"]), &["<COMMAND>"]);
    assert_unusable(&folder.run(&["operator", "--", "true"]), &["--steps"]);
    assert!(!folder.0.join("started").exists());
}

#[test]
fn an_operator_that_does_not_start_or_exits_is_reported_with_its_log() {
    let folder = Folder::new("operator-start");
    let asleep = run(&folder, &["--jobs", "1", "--timeout", "2"], &["sh", "-c", "echo asleep; sleep 600"]);
    assert_unusable(&asleep, &["made no request", "asleep"]);
    let run = |operator: &[&str]| run(&folder, &["--jobs", "1"], operator);
    assert_unusable(&run(&["./missing"]), &["cannot start the operator ./missing"]);
    let exited = run(&["sh", "-c", r"printf 'no \033]0;config\n' >&2; exit 3"]);
    assert_unusable(&exited, &["the operator exited without a fault (exit status: 3)", "no \u{fffd}]0;config"]);
    for name in ["summary.md", "junit.xml", "index.html", "report.json"] {
        let report = fs::read_to_string(folder.0.join("target/operator").join(name)).unwrap();
        assert!(report.contains("if it looks for the token of a pod"), "{report}");
    }
}

#[test]
#[ignore = "needs python3"]
fn an_operator_that_ignores_the_steps_or_lacks_a_right_does_not_pass() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-idle");
    let script = "print('listed', call('GET')); time.sleep(600)";
    let idle = run_python(&folder, &["--jobs", "1"], script);
    assert_unusable(&idle, &["wrote nothing in or after step 1 (create ConfigMap a)", "listed 200"]);
    let forbidden = run_python(&folder, &["--jobs", "1", "--service-account", "system/manager"], script);
    assert_unusable(&forbidden, &["lacks a right", r#""system:serviceaccount:system:manager" cannot list resource"#]);
}

#[test]
#[ignore = "needs python3"]
fn an_operator_that_never_comes_to_rest_is_a_finding() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-restless");
    let script = "while True: call('PATCH', '/a', {'data': {'now': str(time.time())}}); time.sleep(0.1)";
    let ended = run_python(&folder, &["--timeout", "15"], script);
    let expected = "Finding 1: the operator never comes to rest: data.now of ConfigMap default/a still changes";
    assert!(ended.code == Some(11) && ended.out.contains(expected), "{ended:?}");
    assert!(ended.out.contains("exclude them with --ignore ConfigMap:data.now\n"), "{ended:?}");
}

#[test]
#[ignore = "needs python3"]
fn a_slow_retry_holds_and_faults_beyond_the_time_are_left_out() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-slow");
    let script = r#"
while call("GET", "/a") != 200:
    time.sleep(0.1)
while call("POST", "", {"metadata": {"name": "b"}}) == 500:
    time.sleep(8)
time.sleep(600)
"#;
    let ended = run_python(&folder, &["--fault=fail", "--fault=throttle", "--jobs=1", "--minutes=0.01"], script);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    for text in [
        "No findings: 1 trial (1 held, 0 failed); 1 more left out",
        "fail:1:create:ConfigMap/default/b:1: recovered after ",
        "throttle:1:create:ConfigMap/default/b:1",
    ] {
        assert!(ended.out.contains(text), "{ended:?}");
    }
}

#[test]
#[ignore = "needs python3"]
fn a_starved_run_is_repeated_with_fewer_jobs() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-starved");
    // The first calm run and the first trial get no time for their cluster, and their operator gives up.
    let stall = r#"
import signal
with open("starts", "a") as starts:
    print(os.getpid(), file=starts)
if open("starts").read().split().index(str(os.getpid())) in (0, 4):
    os.kill(os.getppid(), signal.SIGSTOP)
    time.sleep(14)
    os.kill(os.getppid(), signal.SIGCONT)
    exit(1)
"#;
    let ended = run_python(&folder, &["--fault=lost", "--jobs=2"], &format!("{stall}{COPIER}"));
    assert!(ended.code == Some(0) && ended.out.contains("1 trial (1 held, 0 failed)"), "{ended:?}");
    assert!(ended.out.contains("2 runs had to be repeated, with as few as 1 job"), "{ended:?}");
}

#[test]
#[ignore = "needs python3"]
fn a_missing_right_is_a_warning_only_if_it_changes_nothing() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-rights");
    let role = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: copier}
rules: [{apiGroups: [''], resources: [configmaps], verbs: [get, create]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: copier}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: copier}
subjects: [{kind: ServiceAccount, name: copier, namespace: system}]";
    fs::write(folder.0.join("role.yaml"), role).unwrap();
    let flags = ["-f", "role.yaml", "--service-account", "system/copier", "--list"];
    let start = "assert config['contexts'][0]['context']['namespace'] == 'system'\nmay_list = call('GET') == 200";
    let tolerated = run_python(&folder, &flags, &format!("{start}{COPIER}"));
    assert!(
        tolerated.code == Some(0) && tolerated.err.contains("Warning: the operator lacks a right"),
        "{tolerated:?}"
    );
    let more = "\nif may_list: call('POST', '', {'metadata': {'name': 'c'}})";
    let hindered = run_python(&folder, &flags, &format!("{start}{more}{COPIER}"));
    assert_unusable(&hindered, &["these differ: ConfigMap default/c;", "cannot list resource"]);
}

#[test]
#[ignore = "needs python3"]
fn the_operator_gets_only_the_cluster_of_its_trial() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-environment");
    let script = r#"
is_same = os.path.samefile(os.environ["KUBECONFIG"], os.path.expanduser("~/.kube/config"))
print("host", os.environ.get("KUBERNETES_SERVICE_HOST"), "home", is_same, "own", os.environ["OPERATOR_NAMESPACE"])
print("server", connection.host, "token", call("GET"), "other", call("GET", token="other"))
ssl.create_default_context(ssl.Purpose.CLIENT_AUTH).load_cert_chain(
    *(os.environ["TMPDIR"] + "/k8s-webhook-server/serving-certs/tls." + it for it in ("crt", "key")))
exit(7)
"#;
    let mut command = command(&folder, &["--jobs", "1"], &["python3", "-c", &format!("{CLIENT}{script}")]);
    command.env("KUBECONFIG", "real").env("KUBERNETES_SERVICE_HOST", "127.0.0.1").env("OPERATOR_NAMESPACE", "sea");
    let expected = ["status: 7", "host None home True own sea", "server 127.0.0.1 token 200 other 401"];
    assert_unusable(&Ended::from(&command.output().unwrap()), &expected);
}

#[test]
#[ignore = "needs python3"]
fn shards_merge_and_a_fault_that_is_not_reached_is_reported() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-shards");
    let faults = ["--fault", "kill", "--fault", "lost:1:delete:Secret/default/c:1"];
    for shard in ["0", "1"] {
        let flags = ["--shard", &format!("{shard}/2"), "--out", shard];
        let ended = run_python(&folder, &[&faults[..], &flags[..]].concat(), COPIER);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let merged = folder.run(&["merge", "0", "1"]);
    assert!(merged.code == Some(0) && merged.out.contains("2 trials (1 held, 0 failed, 1 not reached)"), "{merged:?}");
    assert!(merged.out.contains("lost:1:delete:Secret/default/c:1: the operator made no such request"), "{merged:?}");
}

#[test]
#[ignore = "needs python3"]
fn an_operator_that_retries_a_refused_write_forever_fails() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-retries");
    let ended = run_python(&folder, &["--fault", "kill"], &COPIER.replace("not in (201, 409)", "!= 201"));
    let expected = "Finding 1: ConfigMap default/b: the operator never stops retrying; its create gets status 409";
    assert!(ended.code == Some(11) && ended.out.contains(expected), "{ended:?}");
}

#[test]
#[ignore = "needs python3"]
fn a_value_that_changes_after_the_first_calm_runs_raises_no_alarm() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-drift");
    // The file counts the starts of the operator, so the value changes like a time stamp in minutes.
    let count = "print(file=open('starts', 'a'), flush=True); minute = str(os.path.getsize('starts') > 3)";
    let copier = COPIER.replace(r#""b"}"#, r#""b"}, "data": {"minute": minute}"#);
    let ended = run_python(&folder, &["--fault", "lost", "--ignore", "Configmap"], &format!("{count}{copier}"));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    for text in ["1 trial (1 held", "A later calm run differed", "--ignore Configmap/*:* matches no object"] {
        assert!(ended.out.contains(text), "{ended:?}");
    }
}

#[test]
fn no_process_is_left_after_an_interrupt_or_a_kill() {
    fn wait_until(what: &str, condition: impl Fn() -> bool) {
        let mut attempts = 0..6_000;
        while !condition() {
            assert!(attempts.next().is_some(), "{what}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    for signal in [Signal::INT, Signal::KILL] {
        let folder = Folder::new("operator-signal");
        let operator = ["sh", "-c", "trap '' TERM INT; sleep 600 & echo $! $TMPDIR > started; wait"];
        let mut testbed = command(&folder, &["--jobs", "1"], &operator).stderr(Stdio::null()).spawn().unwrap();
        let started = || fs::read_to_string(folder.0.join("started")).unwrap_or_default();
        wait_until("the operator starts", || started().ends_with('\n'));
        kill_process(Pid::from_child(&testbed), signal).unwrap();
        assert_eq!(testbed.wait().unwrap().code(), (signal == Signal::INT).then_some(130));
        let started = started();
        let (pid, directory) = started.trim().split_once(' ').unwrap();
        let is_gone = || !fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
        wait_until("the operator's child ends", is_gone);
        wait_until("the trial's files are removed", || !fs::exists(directory).unwrap());
    }
}

#[test]
#[ignore = "needs python3"]
fn a_step_that_tests_nothing_is_pointed_out() {
    needs::programs(&["python3"]);
    let folder = Folder::new("operator-idle-step");
    fs::write(folder.0.join("main.py"), format!("{CLIENT}{COPIER}")).unwrap();
    let run = |field: &str| {
        let mut command = command(&folder, &["--fault", "kill"], &["python3", "main.py"]);
        let patch = format!("- patch: {{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, {field}: {{k: v}}}}\n");
        fs::write(folder.0.join("steps.yaml"), format!("{STEPS}{patch}")).unwrap();
        Ended::from(&command.output().unwrap())
    };
    assert_unusable(&run("dta"), &["step 2", "unknown field \"dta\""]);
    let ignored = run("data");
    assert!(ignored.out.contains("Warning: even without faults, the operator writes nothing in step 2"), "{ignored:?}");
}

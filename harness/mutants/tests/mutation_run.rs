//! Tests a mutation run from its patches to its exit code, in a workspace of a few lines whose compiler is a
//! shell script.

#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use mutants::sources;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Replacement for cargo: makes a script whose trials fail as its bug says. It writes each build to `builds`, and each
/// run with its bug to `runs`. Code that says "broken" does not compile.
const CARGO: &str = r##"#!/bin/sh
root=$(dirname "$0")
file=cluster/x/src/lib.rs
echo build >> "$root/builds"
cat -n $file | while read -r line code; do
    case $code in *'"broken"') { echo "error: no such thing"; echo " --> $file:$line:1"; } >&2; exit 1 ;; esac
done || exit 101
hash=$(COPY=$PWD "$HELPER" --exact tells_the_hash_of_a_copy --nocapture | while read -r label text; do
    [ "$label" = hash ] && echo "${text##* }"
done)
[ -f "$root/stale" ] && hash=stale
program="$root/program"
cat > "$program" <<END
#!/bin/sh
root=$root
hash=$hash
END
cat >> "$program" <<'END'
[ "$1" = build-hash ] && { echo "$hash"; exit; }
word=$1
while [ $# -gt 0 ]; do
    case $1 in
        --brief) brief=$2 ;;
        --out) out=$2 ;;
    esac
    shift
done
if [ "$word" = shrink ]; then cp "$root/small.toml" "$out"; exit; fi
echo "${SEATRIAL_BUG:-original}" >> "$root/runs"
failed= trial=null
[ -f "$root/unsound" ] && failed='"C1"'
case $SEATRIAL_BUG in
    says-early) failed='"C1"' ;;
    says-late) failed='"C7"' ;;
esac
[ "$SEATRIAL_BUG" = says-nothing ] || [ -z "$SEATRIAL_BUG" ] || echo "$SEATRIAL_BUG" | tr , " " > "$SEATRIAL_BUG_REACHED"
case $word,$SEATRIAL_BUG in
    scripts,*says-fatal*) kill -9 $$ ;;
    scripts,*says-slow,* | scripts,*,says-slow*) exec sleep 60 ;;
    scripts,says-slow) failed='"C84"' ;;
    scripts,*) failed= ;;
esac
mkdir -p "$out"
[ -n "$failed" ] && trial='"3"' && echo '{}' > "$out/3.json"
echo "{\"trials\": 1, \"cpu_s\": 1.5, \"failed\": [$failed], \"trial\": $trial}" > "$brief"
END
chmod +x "$program"
echo "{\"reason\": \"compiler-artifact\", \"target\": {\"name\": \"seatrial\"}, \"executable\": \"$program\"}"
"##;

/// Also prints the hash of the copy that `COPY` names, for [`CARGO`].
#[test]
fn tells_the_hash_of_a_copy() {
    let hash = |copy: &Path| sources::hash(copy, &sources::list(copy).unwrap()).unwrap();
    if let Some(copy) = std::env::var_os("COPY") {
        println!("\nhash of the copy: {}", hash(Path::new(&copy)));
    }
    let workspace = Workspace::new();
    let before = hash(workspace.0.path());
    workspace.write("cluster/x/src/lib.rs", "");
    assert_ne!(hash(workspace.0.path()), before);
}

/// A shrunk trial with two faults.
const SMALL: &str = r#"
format = 1
seed = 3
executor_seed = 3
[config]
scenario = "store"
members = 3
one_more_permille = 0
client_hosts = 1
faults_ns = 9
calm_ns = 1
rate = 1
keys = 1
faults = true
[[faults]]
id = 1
kind = "kill"
for_ns = 1
when = { At = 1 }
what = { Kill = { target = "Leader" } }
[[faults]]
id = 2
kind = "kill"
for_ns = 1
when = { At = 3 }
what = { Kill = { target = "Leader" } }
"#;

struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Self {
        let workspace = Self(tempfile::tempdir().unwrap());
        workspace.write("harness/seatrial/Cargo.toml", "");
        workspace.write("cluster/x/src/lib.rs", "pub fn say() -> &'static str {\n    \"sound\"\n}\n");
        workspace.write("cargo", CARGO);
        workspace.write("small.toml", SMALL);
        fs::set_permissions(workspace.0.path().join("cargo"), fs::Permissions::from_mode(0o755)).unwrap();
        workspace
    }

    fn write(&self, path: &str, content: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Makes a mutant that says something else.
    fn mutant(&self, said: &str, guarantee: &str) {
        let patch = format!(
            "Guarantee: {guarantee}\nSource: a test\nMechanism: it says {said}.\n\n--- a/cluster/x/src/lib.rs\n\
             +++ b/cluster/x/src/lib.rs\n@@ -2,1 +2,1 @@\n-    \"sound\"\n+    \"{said}\"\n"
        );
        self.write(&format!("harness/mutants/patches/says-{said}.patch"), &patch);
    }

    /// Runs the command. Returns the exit code, the output, and the lines about the builds and runs that it took.
    fn run_mutants(&self, words: &[&str]) -> (Option<i32>, String, Vec<String>) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mutants"));
        command.args(words).current_dir(&self.0).env("CARGO", self.0.path().join("cargo"));
        // One worker gives the runs an order.
        for (flag, value) in [("--jobs", "1"), ("--search", "30"), ("--methods", "small")] {
            command.args([flag, value].into_iter().filter(|_| !words.contains(&flag)));
        }
        let output = command.env("HELPER", std::env::current_exe().unwrap()).output().unwrap();
        let mut done = Vec::new();
        for name in ["builds", "runs"] {
            let path = self.0.path().join(name);
            done.extend(fs::read_to_string(&path).unwrap_or_default().lines().map(str::to_owned));
            let _ = fs::remove_file(path);
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout) + &text(&output.stderr), done)
    }
}

/// Returns how often each of these was built or run.
fn counts<const N: usize>(done: &[String], names: [&str; N]) -> [usize; N] {
    names.map(|name| done.iter().filter(|it| *it == name).count())
}

#[test]
fn all_mutants_cost_one_build_and_are_searched_for_and_judged() {
    let workspace = Workspace::new();
    workspace.mutant("early", "C1, C2");
    workspace.mutant("late", "C1");
    workspace.mutant("nothing", "none");
    let (code, printed, done) = workspace.run_mutants(&["--json", "--shrink"]);
    assert_eq!((code, counts(&done, ["build", "says-nothing"])), (Some(0), [1, 2]), "{printed}");
    let all: serde_json::Value = serde_json::Deserializer::from_str(&printed).into_iter().next().unwrap().unwrap();
    let facts = ["found", "method", "shrunk_to"].map(|key| {
        all["rows"].as_array().unwrap().iter().map(|row| row[key].to_string()).collect::<Vec<_>>().join(" ")
    });
    assert_eq!(facts, ["\"expected\" \"otherwise\" \"no\"", "\"small\" \"small\" null", "2 2 null"]);
    assert_eq!((&all["good"], &all["score"]["found"], &all["score"]["flagged"]), (&true.into(), &2.into(), &0.into()));
    let source = fs::read_to_string(workspace.0.path().join("cluster/x/src/lib.rs")).unwrap();
    assert!(source.contains("sound") && !source.contains("early"), "the checkout has no bug: {source}");
    let log = fs::read_to_string(workspace.0.path().join("target/mutants/board.log")).unwrap();
    assert!(log.contains("says-late: found by C7 in small, not as expected ("), "{log}");
}

#[test]
fn a_run_goes_on_where_it_was_as_long_as_nothing_has_changed() {
    let workspace = Workspace::new();
    workspace.mutant("early", "C1");
    workspace.mutant("late", "C1");
    let tried = |words: &[&str]| counts(&workspace.run_mutants(words).2, ["says-early", "says-late"]).map(|it| it > 0);
    // The results look as if the run had been stopped after the first mutant.
    assert_eq!(tried(&["says-early"]), [true, false]);
    assert_eq!(tried(&["--resume"]), [false, true]);
    let (code, printed, done) = workspace.run_mutants(&["--resume"]);
    assert_eq!((code, done), (Some(0), vec![]), "{printed}");
    assert!(printed.contains("2 of 2 mutants found (1 only by an unexpected guarantee)"), "{printed}");
    workspace.mutant("early", "C2");
    assert_eq!(tried(&["--resume"]), [true, false], "the patch is another one");
    workspace.write("cluster/x/src/more.rs", "");
    assert_eq!(tried(&["--resume"]), [true, true], "the sources are others");
    assert_eq!(tried(&["says-late"]), [false, true], "without --resume everything is run again");
}

#[test]
fn a_bug_that_no_trial_finds_says_whether_it_was_reached() {
    let workspace = Workspace::new();
    workspace.mutant("idle", "C1");
    workspace.mutant("nothing", "C1");
    let (code, printed, done) = workspace.run_mutants(&[]);
    assert_eq!((code, counts(&done, ["says-idle", "says-nothing"])), (Some(10), [10, 10]), "{printed}");
    for expected in ["although reached", "never reached"] {
        assert!(printed.contains(&format!("NOT FOUND, {expected}")), "{expected}: {printed}");
    }
}

#[test]
fn a_seed_that_also_fails_without_the_bug_finds_nothing() {
    let workspace = Workspace::new();
    workspace.mutant("early", "C1");
    workspace.write("unsound", "");
    let (code, printed, _) = workspace.run_mutants(&[]);
    assert_eq!(code, Some(10), "{printed}");
    assert!(printed.contains("--seed 3 --seeds 1` FAILS WITHOUT ANY MUTANT (C1)"), "{printed}");
}

#[test]
fn what_does_not_compile_is_left_out_and_a_stale_program_is_not_run() {
    let workspace = Workspace::new();
    workspace.mutant("broken", "C1");
    workspace.mutant("early", "C1");
    let (code, printed, done) = workspace.run_mutants(&[]);
    assert_eq!(code, Some(10), "{printed}");
    assert!(printed.contains("no such thing") && printed.contains("1 of 2 mutants found"), "{printed}");
    assert_eq!(counts(&done, ["build", "says-broken"]), [2, 0]);
    workspace.write("stale", "");
    let (code, printed, done) = workspace.run_mutants(&["says-early"]);
    assert_eq!((code, done.len()), (Some(1), 2), "{printed}");
    assert!(printed.contains("not running it"), "{printed}");
    workspace.write("cluster/x/src/lib.rs", "pub fn say() {}\n");
    assert_eq!(workspace.run_mutants(&["says-early"]).0, Some(1), "a patch that does not apply");
}

#[test]
fn the_search_survives_crashes_and_hangs_and_a_round_has_its_own_results() {
    let workspace = Workspace::new();
    workspace.mutant("fatal", "any");
    workspace.mutant("late", "any\nRound: 7");
    workspace.mutant("slow", "any\nRound: 7");
    // In a file of its own, this bug can share runs.
    let patch = "harness/mutants/patches/says-slow.patch";
    workspace.write(patch, &fs::read_to_string(workspace.0.path().join(patch)).unwrap().replace("/x/", "/y/"));
    workspace
        .write("cluster/y/src/lib.rs", &fs::read_to_string(workspace.0.path().join("cluster/x/src/lib.rs")).unwrap());
    let search = ["--methods", "rest", "--resume"];
    let (code, printed, _) = workspace.run_mutants(&search);
    assert_eq!(code, Some(0), "{printed}");
    for expected in ["by crash in rest", "found first by rest 1\n1 of 1 mutants found"] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    let round = [&search[..], &["--round", "7"]].concat();
    let (_, printed, _) = workspace.run_mutants(&round);
    assert!(
        printed.contains("says-slow: found by C84 in rest") && printed.contains("1 of 2 mutants found ("),
        "{printed}"
    );
    assert_eq!(
        (workspace.run_mutants(&search).2, workspace.run_mutants(&round).2),
        (vec![], vec![]),
        "both results are kept"
    );
}

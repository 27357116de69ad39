//! Tests the files that are packaged with the program: systemd units with example settings, manual pages, completions.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const PROGRAM: &str = env!("CARGO_BIN_EXE_seaworthy");

/// Maximum exposure level of a unit, on systemd's scale of 0 to 100. Up to 20 is rated "OK" or better.
const MAX_EXPOSURE: &str = "20";

const ROLES: [&str; 2] = ["server", "agent"];

fn packaging() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging")
}

fn unit(role: &str) -> String {
    fs::read_to_string(packaging().join(format!("seaworthy-{role}.service"))).unwrap()
}

/// Returns all values of each setting, by name.
fn settings(unit: &str) -> BTreeMap<String, Vec<String>> {
    let mut settings: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in unit.lines().filter(|line| !line.starts_with('#')) {
        if let Some((name, value)) = line.split_once('=') {
            settings.entry(name.to_owned()).or_default().push(value.to_owned());
        }
    }
    settings
}

/// Creates a directory for this test.
fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn run(program: &str, arguments: &[&str]) -> Output {
    Command::new(program).args(arguments).output().unwrap()
}

#[test]
fn units_run_valid_commands_and_confine_them() {
    for role in ROLES {
        let settings = settings(&unit(role));
        let one = |name: &str| settings.get(name).unwrap_or_else(|| panic!("{role}: {name} is not set"))[0].as_str();
        for on in ["DynamicUser", "NoNewPrivileges", "PrivateTmp", "ProtectHome", "MemoryDenyWriteExecute"] {
            assert_eq!(one(on), "yes", "{role}: {on}");
        }
        assert_eq!((one("ProtectSystem"), one("Restart")), ("strict", "on-failure"));
        // An agent that cannot read the boot ID mistakes each of its restarts for a reboot, and considers its
        // containers gone.
        assert!(!settings.contains_key("ProcSubset"), "{role} must be able to read the identity of the boot");
        assert!(one("LimitNOFILE").parse::<u32>().is_ok_and(|limit| limit >= 65_536));
        // With `--help`, the program checks these arguments without reading the configuration file, which does not
        // exist.
        let words: Vec<&str> = one("ExecStart").split(' ').collect();
        assert_eq!(words[..2], ["/usr/bin/seaworthy", role]);
        let data = format!("/var/lib/{}", one("StateDirectory"));
        assert!(words.contains(&data.as_str()), "{role}: {words:?}");
        let output = run(PROGRAM, &[&words[1..], &["--help"]].concat());
        assert!(output.status.success(), "{role}: {output:?}");
        assert_eq!(one("RestartPreventExitStatus"), if role == "server" { "2 3" } else { "2" });
    }
}

#[test]
fn units_read_the_files_that_have_examples() {
    for role in ["server", "agent", "node"] {
        let settings = settings(&unit(role));
        assert!(settings["ExecStart"][0].contains(&format!(" --config /etc/seaworthy/{role}.toml ")), "{role}");
        assert_eq!(settings["EnvironmentFile"], [format!("-/etc/seaworthy/{role}.env")]);
        let example = fs::read_to_string(packaging().join(format!("{role}.toml"))).unwrap();
        assert!(example.contains(&format!("/etc/seaworthy/{role}.env")), "{role}");
    }
}

#[test]
fn example_config_files_parse() {
    for (role, command) in [("server", "server"), ("agent", "agent"), ("node", "agent")] {
        let dir = scratch();
        let config = packaging().join(format!("{role}.toml"));
        // The token is invalid. That is reported after the file was read, and nothing is started.
        let arguments = [command, "--config"];
        let mut command = Command::new(PROGRAM);
        command.args(arguments).arg(&config).arg("--data-dir").arg(dir.path()).env("SEAWORTHY_TOKEN", "none");
        let output = command.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{printed}");
        assert!(printed.contains("SEAWORTHY_TOKEN"), "{printed}");
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_units_and_rates_them_as_confined() {
    needs::programs(&["systemd-analyze"]);
    let dir = scratch();
    for role in ["server", "agent", "node"] {
        let path = dir.path().join(format!("seaworthy-{role}.service"));
        fs::write(&path, unit(role).replace("/usr/bin/seaworthy", PROGRAM)).unwrap();
        let path = path.to_str().unwrap();
        let verified = run("systemd-analyze", &["verify", "--man=no", path]);
        let printed = String::from_utf8_lossy(&verified.stderr);
        assert!(verified.status.success() && !printed.contains("seaworthy"), "{printed}");
        // A node with real containers needs the whole machine.
        if ROLES.contains(&role) {
            let judged = run("systemd-analyze", &["security", "--offline=true", "--threshold", MAX_EXPOSURE, path]);
            assert!(judged.status.success(), "{}", String::from_utf8_lossy(&judged.stdout));
        }
    }
}

#[test]
fn real_containers_outlive_the_unit_that_starts_them() {
    let settings = settings(&unit("node"));
    for (name, value) in [("KillMode", "process"), ("Delegate", "yes"), ("TasksMax", "infinity")] {
        assert_eq!(settings[name], [value], "{name}");
    }
    let words: Vec<&str> = settings["ExecStart"][0].split(' ').collect();
    let output = run(PROGRAM, &[&words[1..], &["--help"]].concat());
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn every_command_has_a_manual_page() {
    let dir = scratch();
    assert!(run(PROGRAM, &["man", dir.path().to_str().unwrap()]).status.success());
    let page = |name: &str| fs::read_to_string(dir.path().join(format!("{name}.1"))).unwrap_or_default();
    for command in ["up", "server", "agent", "reset", "kubeconfig", "store", "kv", "kv-put", "completion"] {
        assert!(page(&format!("seaworthy-{command}")).starts_with(".ie"), "{command} has no page");
    }
    assert!(page("seaworthy").contains("seaworthy\\-up(1)"));
    assert!(page("seaworthy-up").contains("\\-\\-hollow\\-nodes"));
    assert!(page("seaworthy-man").is_empty(), "what is hidden has no page");
    let nowhere = run(PROGRAM, &["man", "/nonexistent"]);
    assert_eq!(nowhere.status.code(), Some(1));
}

#[test]
fn shells_complete_commands_and_flags() {
    for shell in ["bash", "zsh", "fish"] {
        let script = String::from_utf8(run(PROGRAM, &["completion", shell]).stdout).unwrap();
        assert!(script.contains("hollow-nodes") && script.contains("kubeconfig"), "{shell}");
    }
}

#[test]
fn the_version_is_printed() {
    let printed = String::from_utf8(run(PROGRAM, &["--version"]).stdout).unwrap();
    assert!(printed.starts_with(&format!("seaworthy {}", env!("CARGO_PKG_VERSION"))), "{printed}");
}

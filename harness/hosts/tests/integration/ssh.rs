//! Remote hosts: local hosts that run sshd, each with a user who has sudo in the host's private /etc.

use crate::lab::{LONG, Lab, cut, expect, output, pings, sh, until};
use hosts::{Capability, Command, Error, Fault, Host, Hosts, HostsFile, Inventory, Needs, Victim};
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

/// A shell would misread this path.
const DIRECTORY: &str = "/var/lib/a run's $HOME; *";

const SSHD: &str = r#"
grep -q '^overlay /etc ' /proc/mounts
useradd --create-home --home-dir /var/lib/tester --shell /bin/bash --password '*' tester
echo 'echo a greeting of the login script' >/var/lib/tester/.bashrc
echo 'tester ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/tester
mkdir /run/sshd
install -m 644 "$0.pub" /run/keys
exec /usr/sbin/sshd -De -f /dev/null -h "$0" -o AuthorizedKeysFile=/run/keys
"#;

fn machines(test: &str, names: &[&str]) -> Lab {
    let lab = Lab::open(test, Inventory::Local, names);
    let key = lab.folder.join("key");
    let keygen = Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key);
    lab.hosts.all()[0].run(&keygen).expect("a key");
    let public = fs::read_to_string(key.with_extension("pub")).expect("a key");
    let known = lab.folder.join("known_hosts");
    fs::write(&known, format!("* {public}")).expect("a folder");
    let options = "User tester\nIdentitiesOnly yes\nIdentityAgent none\nKexAlgorithms curve25519-sha256";
    fs::write(lab.folder.join("config"), format!("{options}\nUserKnownHostsFile {known:?}\n")).expect("a folder");
    lab.hosts.all().iter().for_each(|host| host.start(host.name(), &sh(SSHD).arg(&key)));
    until(|| lab.hosts.all().iter().all(|host| TcpStream::connect((host.address(), 22)).is_ok()));
    lab
}

fn file(lab: &Lab, more: &str) -> HostsFile {
    let mut text = "ssh_config = 'config'\n".to_owned();
    for host in lab.hosts.all() {
        text += &format!("[[host]]\nname = '{}'\naddress = '{}'\n", host.name(), host.address());
        text += &format!("identity_file = 'key'\ndisposable = true\ndirectory = {DIRECTORY:?}\n");
    }
    let path = lab.folder.join("hosts.toml");
    fs::write(&path, text + more).expect("a folder");
    HostsFile::read(&path).expect("a valid file")
}

fn open(lab: &Lab) -> Result<Hosts, Error> {
    hosts::check(&Inventory::Remote(file(lab, "")), &Needs::default())?.open(&lab.folder.join("run"))
}

/// Returns the process ids of the agent, its supervisor, sudo, and the sshd of its connection.
fn ancestors(host: &Host) -> Vec<String> {
    let script = "p=$PPID; for _ in 1 2 3 4; do echo $p; p=$(cut -d ' ' -f 4 /proc/$p/stat); done";
    output(host, script).lines().map(str::to_owned).collect()
}

/// Starts a process that has a child, and injects faults.
fn inject_faults(host: &Host, from: &Host, duration: Duration) {
    host.on_close(&Command::new("touch").arg("/run/closed")).expect("a connection");
    host.start("p", &sh("setsid sleep 600 & echo up; wait"));
    expect(host, &["started", "up"]);
    host.lease(&Fault::Pause(Victim::Process("p".into())), duration);
    cut(host, from, duration);
    output(host, "true");
}

fn is_healed(machine: &Host) -> bool {
    output(machine, "nft list tables; grep -s 'T (stopped)' $(grep -slx 'Name:.sh' /proc/*/status) || true").is_empty()
}

fn has_directory(machine: &Host) -> bool {
    machine.run(&Command::new("test").args(["-e", DIRECTORY])).is_ok()
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn a_run_installs_programs_spares_ssh_and_excludes_others() {
    let lab = machines("run", &["a", "b"]);
    let hosts = open(&lab).unwrap();
    let [a, b] = hosts.all() else { unreachable!() };
    assert_eq!(a.capabilities().lacks(Capability::Reboot), Some("the host shares the kernel of the testbed"));
    let echo = a.install(Path::new("/bin/echo")).unwrap();
    assert!(echo.starts_with(DIRECTORY));
    assert_eq!(a.run(&Command::new(echo).arg("$HOME")).unwrap(), b"$HOME\n");
    cut(a, b, LONG);
    assert!(!pings(a, a.address(), b.address()));
    assert!(output(b, &format!("echo | busybox nc {} 22 || true", a.address())).starts_with("SSH-"));
    for error in [open(&lab).unwrap_err(), hosts::clean(&file(&lab, "")).unwrap_err()] {
        assert!(error.to_string().contains("another run is using"), "{error}");
    }
    hosts.close().unwrap();
    assert!(lab.hosts.all().iter().all(|machine| is_healed(machine) && !has_directory(machine)));
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn leases_end_without_the_testbed() {
    let lab = machines("lease", &["a", "b"]);
    let (machine, hosts) = (&lab.hosts.all()[0], open(&lab).unwrap());
    let [a, b] = hosts.all() else { unreachable!() };
    let sshd = &ancestors(a)[3];
    inject_faults(a, b, Duration::from_secs(2));
    output(machine, &format!("kill -STOP {sshd}"));
    until(|| is_healed(machine));
    output(machine, &format!("kill -CONT {sshd}"));
    hosts.close().unwrap();
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn a_host_cleans_up_however_the_run_ends() {
    let lab = machines("end", &["a", "b"]);
    let machine = &lab.hosts.all()[0];
    // Kill the connection, or the agent.
    for victim in [3, 0] {
        let hosts = open(&lab).unwrap();
        let [a, b] = hosts.all() else { unreachable!() };
        inject_faults(a, b, LONG);
        assert!(!is_healed(machine));
        output(machine, &format!("kill -KILL {}", ancestors(a)[victim]));
        until(|| !has_directory(machine) && !a.is_up());
        assert!(is_healed(machine));
        output(machine, "rm /run/closed; ! grep -qsx sleep /proc/*/comm");
    }
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn leftovers_are_reported_and_removed() {
    let lab = machines("left", &["a", "b"]);
    let (machine, hosts) = (&lab.hosts.all()[0], open(&lab).unwrap());
    let [a, b] = hosts.all() else { unreachable!() };
    inject_faults(a, b, LONG);
    let pids = ancestors(a);
    output(machine, &format!("kill -STOP {0}; kill -KILL {1}; kill -KILL {0} || true", pids[0], pids[1]));
    hosts.close().unwrap_err();
    let error = open(&lab).unwrap_err().to_string();
    assert!(error.contains("a: it has leftovers") && error.ends_with("hosts.toml --clean"), "{error}");
    hosts::clean(&file(&lab, "")).unwrap();
    assert!(is_healed(machine) && !has_directory(machine));
    output(machine, "rm /run/closed");
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn the_check_reports_all_problems_and_changes_nothing() {
    let lab = machines("check", &["a", "b"]);
    let [a, b] = lab.hosts.all() else { unreachable!() };
    let precious = Path::new(DIRECTORY).join("precious");
    a.write(&precious, b"").unwrap();
    output(b, "rm /etc/sudoers.d/tester");
    let state = || output(a, "find /var/lib | sort; nft list ruleset; tc qdisc; cat /proc/mounts");
    let before = state();
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let all =
        file(&lab, &format!("[[host]]\nname = 'c'\naddress = '127.0.0.1'\nport = {closed}\nidentity_file = 'key'"));
    let needs = Needs { programs: vec![("absent".into(), "its-package".into())], ports: vec![22], ..Needs::default() };
    let Err(Error::Unfit(problems)) = hosts::check(&Inventory::Remote(all.clone()), &needs) else { panic!("fit") };
    let expected = [
        ("a", "lacks absent", "sudo apt-get install --yes its-package"),
        ("a", "not made by a run", "set `directory`"),
        ("a", "port 22 is in use", "ss -ltnp"),
        ("b", "sudo:", "visudo"),
        ("c", "not marked as disposable", "disposable = true"),
        ("c", "Connection refused", "-- 127.0.0.1 true"),
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for (it, (host, cause, remedy)) in problems.iter().zip(expected) {
        assert!(it.host == host && it.cause.contains(cause) && it.remedy.contains(remedy), "{it}");
    }
    assert!(matches!(hosts::clean(&all), Err(Error::Unfit(_))));
    hosts::clean(&file(&lab, "")).unwrap_err();
    assert_eq!(state(), before);
}

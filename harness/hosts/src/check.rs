//! The preflight check. Agents report facts without changing anything, and pure functions evaluate them.

use crate::connection::Route;
use crate::file::{DIRECTORY, quote, validate_names};
use crate::host::text;
use crate::{Entry, Error, HostsFile, Inventory, in_parallel};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};

/// The agent's programs and their Debian packages. Hosts on loopback need only the first.
const PROGRAMS: [(&str, &str); 5] =
    [("setpriv", "util-linux"), ("unshare", "util-linux"), ("mount", "mount"), ("ip", "iproute2"), ("nft", "nftables")];
/// CAP_NET_ADMIN and CAP_SYS_ADMIN.
const ADMIN_CAPABILITIES: u64 = 1 << 12 | 1 << 21;
/// CAP_SYS_BOOT and CAP_SYS_TIME.
const KERNEL_CAPABILITIES: u64 = 1 << 22 | 1 << 25;
/// Number of bytes at the start of an executable that are searched for the names of its imported symbols.
const HEAD_BYTES: u64 = 1 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TESTBED: &str = "this machine";

/// The requirements of the system under test on each host.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    /// Names or paths of programs, each with its Debian package.
    pub programs: Vec<(String, String)>,
    /// Programs of the testbed that will be installed.
    pub binaries: Vec<PathBuf>,
    /// TCP ports that must be free on remote hosts.
    pub ports: Vec<u16>,
}

/// A reason why a host cannot take part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub host: String,
    pub cause: String,
    pub remedy: String,
}

/// A family of faults that only some hosts support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// Partitions and loss.
    Network,
    Delay,
    FullDisk,
    Clock,
    Reboot,
}

/// The faults that a host supports. By default, all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities(BTreeMap<Capability, &'static str>);

/// Hosts that passed the check and have not been modified yet.
#[derive(Clone, Debug)]
pub struct Checked {
    pub(crate) inventory: Inventory,
    /// The facts reported by remote hosts.
    pub(crate) facts: Vec<Facts>,
    capabilities: Vec<Capabilities>,
}

/// The report of `agent/facts.py`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Facts {
    boot_id: String,
    network_namespace: u64,
    whole_machine: bool,
    rights: u64,
    #[serde(flatten)]
    platform: Platform,
    missing: Vec<String>,
    listening: Vec<u16>,
    /// `None` if no interface has the host's address.
    pub(crate) mac: Option<String>,
    pub(crate) ssh_port: Option<u16>,
    busy: bool,
    leftovers: bool,
    foreign_directory: bool,
    nftables: bool,
    netem: bool,
    custom_qdisc: bool,
    loop_devices: bool,
    sysrq: bool,
}

/// The platform that a host has or a program needs.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
struct Platform {
    /// The architecture, as numbered by ELF.
    machine: u16,
    /// The minor version of the GNU C library.
    glibc: Option<u32>,
}

/// A cause and its remedy.
type Finding = (String, String);

/// Checks all hosts, and changes nothing.
///
/// # Errors
/// Fails with all problems of all hosts.
pub fn check(inventory: &Inventory, needs: &Needs) -> Result<Checked, Error> {
    let (facts, capabilities) = match inventory {
        Inventory::Loopback(names) => (Vec::new(), check_local(names, needs, false)?),
        Inventory::Local(names) => (Vec::new(), check_local(names, needs, true)?),
        Inventory::Remote(file) => {
            let facts = check_remote(file, needs)?;
            let capabilities = facts.iter().map(|it| Capabilities::of(it, shared_kernel(it, &facts, &boot_id())));
            (facts.clone(), capabilities.collect())
        }
    };
    Ok(Checked { inventory: inventory.clone(), facts, capabilities })
}

fn check_local(names: &[String], needs: &Needs, namespaces: bool) -> Result<Vec<Capabilities>, Error> {
    validate_names(names).map_err(|cause| Error::host("names", cause))?;
    let unfit = |found: Vec<Finding>| Error::Unfit(found.into_iter().map(|it| Problem::new(TESTBED, it)).collect());
    let programs = needs.with(if namespaces { &PROGRAMS } else { &PROGRAMS[..1] });
    let facts = inspect(&Route::Local, None, &programs);
    let facts = facts.map_err(|cause| unfit(vec![(cause, "run: sudo apt-get install python3".to_owned())]))?;
    let found = [missing_programs(&facts, &programs, ""), missing_rights(&facts, "").filter(|_| namespaces)];
    if found.iter().any(Option::is_some) {
        return Err(unfit(found.into_iter().flatten().collect()));
    }
    let mut capabilities = Capabilities::of(&facts, Some("the host shares the kernel of the testbed"));
    if !namespaces {
        let lacking = [Capability::Network, Capability::Delay, Capability::FullDisk];
        capabilities.0.extend(lacking.map(|it| (it, "the host has no namespaces, which need root, ip and nft")));
    }
    Ok(vec![capabilities; names.len()])
}

fn check_remote(file: &HostsFile, needs: &Needs) -> Result<Vec<Facts>, Error> {
    let programs = needs.with(&PROGRAMS);
    let platforms = needs.binaries.iter().map(|path| Platform::read(path)).collect::<Result<Vec<_>, _>>()?;
    let reports = in_parallel(&file.hosts, |entry| {
        let facts = inspect(&Route::Ssh(file.ssh_arguments(entry)), Some(entry), &programs)?;
        Ok::<_, String>((no_route(entry, &facts), facts))
    });
    let (mut problems, mut all) = (Vec::new(), Vec::<Facts>::new());
    for (entry, report) in file.hosts.iter().zip(reports) {
        let ssh = file.ssh_arguments(entry).iter().fold("ssh ".to_owned(), |line, word| line + &quote(word) + " ");
        let mut found = Vec::new();
        match report {
            Err(cause) => found.push(no_agent(cause, &ssh)),
            Ok((no_route, facts)) => {
                found.extend(no_route);
                found.extend(missing_programs(&facts, &programs, &ssh));
                found.extend(missing_rights(&facts, &ssh));
                found.extend(obstacles(file, entry, &facts, needs, &ssh));
                let binaries = needs.binaries.iter().zip(&platforms);
                found.extend(binaries.filter_map(|(path, needed)| needed.as_ref()?.mismatch(facts.platform, path)));
                if all.iter().any(|it| it.boot_id == facts.boot_id && it.network_namespace == facts.network_namespace) {
                    found.push(("it is the same machine as an earlier host".into(), "list each machine once".into()));
                }
                all.push(facts);
            }
        }
        problems.extend(not_disposable(file, entry));
        problems.extend(found.into_iter().map(|it| Problem::new(&entry.name, it)));
    }
    if problems.is_empty() { Ok(all) } else { Err(Error::Unfit(problems)) }
}

fn inspect(route: &Route, entry: Option<&Entry>, programs: &BTreeMap<&str, &str>) -> Result<Facts, String> {
    let directory = entry.map_or(DIRECTORY.to_owned(), |entry| text(&entry.directory));
    let address = entry.map(|entry| entry.address);
    route.ask(json!({"op": "inspect", "directory": directory, "address": address, "programs": programs}))
}

/// Connects to the host's address directly, because SSH may have gone through a jump host.
fn no_route(entry: &Entry, facts: &Facts) -> Option<Finding> {
    let port = facts.ssh_port.filter(|_| facts.mac.is_some())?;
    let error = TcpStream::connect_timeout(&(entry.address, port).into(), CONNECT_TIMEOUT).err()?;
    let cause = format!("the testbed cannot reach {}:{port} directly: {error}", entry.address);
    (error.kind() != ErrorKind::ConnectionRefused).then(|| (cause, "run the testbed in the hosts' network".to_owned()))
}

pub(crate) fn not_disposable(file: &HostsFile, entry: &Entry) -> Option<Problem> {
    let remedy =
        format!("if the machine and its data may be destroyed, set `disposable = true` in {}", text(&file.path));
    (!entry.disposable).then(|| Problem::new(&entry.name, ("it is not marked as disposable".to_owned(), remedy)))
}

/// Chooses a remedy from the error output of ssh, the shell or sudo.
fn no_agent(cause: String, ssh: &str) -> Finding {
    let says = |phrases: &[&str]| phrases.iter().any(|phrase| cause.contains(phrase));
    let remedy = if says(&["cannot run ssh"]) {
        "run: sudo apt-get install openssh-client".to_owned()
    } else if says(&["sudo: not found", "sudo: command not found"]) {
        "as root on the host, run: apt-get install sudo".to_owned()
    } else if says(&["python3: command not found", "python3 is older", "ModuleNotFoundError"]) {
        format!("run: {ssh}sudo apt-get install --yes python3")
    } else if says(&["sudo:", "sudoers", "not allowed to execute"]) {
        format!("add `USER ALL=(ALL) NOPASSWD: ALL` with visudo on the host, then try: {ssh}sudo -n true")
    } else if says(&["Host key verification failed"]) {
        format!("verify and accept the host's key: {ssh}true")
    } else {
        format!("this must succeed without a prompt: {ssh}true")
    };
    (cause, remedy)
}

fn missing_programs(facts: &Facts, programs: &BTreeMap<&str, &str>, ssh: &str) -> Option<Finding> {
    let packages: BTreeSet<&str> = facts.missing.iter().filter_map(|it| programs.get(it.as_str()).copied()).collect();
    let remedy = format!("run: {ssh}sudo apt-get install --yes {}", Vec::from_iter(packages).join(" "));
    (!facts.missing.is_empty()).then(|| (format!("it lacks {}", facts.missing.join(", ")), remedy))
}

fn missing_rights(facts: &Facts, ssh: &str) -> Option<Finding> {
    if facts.rights & ADMIN_CAPABILITIES != ADMIN_CAPABILITIES {
        let remedy = "run as root with sudo, and start a container with --privileged";
        return Some(("CAP_NET_ADMIN or CAP_SYS_ADMIN is missing".to_owned(), remedy.to_owned()));
    }
    (!facts.nftables && facts.missing.is_empty())
        .then(|| ("its kernel refuses nftables".to_owned(), format!("run: {ssh}sudo modprobe nf_tables")))
}

fn obstacles(file: &HostsFile, entry: &Entry, facts: &Facts, needs: &Needs, ssh: &str) -> Vec<Finding> {
    let (mut found, path) = (Vec::new(), quote(&text(&file.path)));
    if facts.mac.is_none() && !facts.missing.iter().any(|program| program == "ip") {
        let remedy = format!("set `address` in {path} to one of: {ssh}ip -4 -brief address");
        found.push((format!("it does not have the address {}", entry.address), remedy));
    }
    if facts.busy {
        let remedy = "wait for its end; a run whose testbed has vanished ends after two minutes";
        found.push(("another run is using it".to_owned(), remedy.to_owned()));
        return found;
    }
    if facts.leftovers {
        found
            .push(("it has leftovers of another run".to_owned(), format!("run: seatrial real --hosts {path} --clean")));
    }
    if facts.foreign_directory {
        let cause = format!("{} exists and was not made by a run", entry.directory.display());
        found.push((cause, format!("set `directory` in {path} to a path that does not exist")));
    }
    for port in needs.ports.iter().filter(|port| facts.listening.contains(port)) {
        let remedy = format!("stop the program that this shows: {ssh}sudo ss -ltnp sport = :{port}");
        found.push((format!("port {port} is in use"), remedy));
    }
    found
}

/// Returns the reason why a host may share its kernel, if any. `all` includes the host.
fn shared_kernel(host: &Facts, all: &[Facts], testbed_boot_id: &str) -> Option<&'static str> {
    let users = all.iter().filter(|other| other.boot_id == host.boot_id).count();
    let reasons = [
        (host.boot_id.is_empty() || testbed_boot_id.is_empty(), "the host's kernel cannot be told from the testbed's"),
        (host.boot_id == testbed_boot_id, "the host shares the kernel of the testbed"),
        (!host.whole_machine, "the host is a container"),
        (users > 1, "the host shares its kernel with another host"),
        (host.rights & KERNEL_CAPABILITIES != KERNEL_CAPABILITIES, "the host lacks CAP_SYS_TIME or CAP_SYS_BOOT"),
    ];
    reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

/// Returns the identity of the testbed's running kernel, or nothing if it is unknown.
pub(crate) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

impl Needs {
    fn with<'a>(&'a self, more: &[(&'a str, &'a str)]) -> BTreeMap<&'a str, &'a str> {
        self.programs.iter().map(|(name, package)| (&**name, &**package)).chain(more.iter().copied()).collect()
    }
}

impl Checked {
    /// Returns the capabilities of each host, in the order of the inventory.
    pub fn capabilities(&self) -> &[Capabilities] {
        &self.capabilities
    }
}

impl Capabilities {
    fn of(facts: &Facts, shared_kernel: Option<&'static str>) -> Self {
        let custom_qdisc = facts.custom_qdisc.then_some("the host's interface already has a queueing discipline");
        let reasons = [
            (Capability::Delay, (!facts.netem).then_some("the host's kernel has no netem").or(custom_qdisc)),
            (Capability::FullDisk, (!facts.loop_devices).then_some("the host lacks loop devices or mkfs.ext4")),
            (Capability::Clock, shared_kernel),
            (Capability::Reboot, shared_kernel.or((!facts.sysrq).then_some("the host has no /proc/sysrq-trigger"))),
        ];
        Self(reasons.into_iter().filter_map(|(capability, reason)| Some((capability, reason?))).collect())
    }

    /// Returns why these faults are unavailable, or `None` if the host supports them.
    pub fn lacks(&self, capability: Capability) -> Option<&'static str> {
        self.0.get(&capability).copied()
    }
}

impl Platform {
    /// Returns the platform that a program needs, or `None` if it is a script.
    fn read(path: &Path) -> Result<Option<Self>, Error> {
        let mut head = Vec::new();
        let read = fs::File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
        read.map(|_| Self::parse(&head)).map_err(|error| Error::file(path, error))
    }

    fn parse(head: &[u8]) -> Option<Self> {
        let machine = u16::from_le_bytes(head.strip_prefix(b"\x7fELF")?.get(14..16)?.try_into().ok()?);
        let version = |name: &[u8]| str::from_utf8(name.strip_prefix(b"GLIBC_2.")?).ok()?.parse::<u32>().ok();
        Some(Self { machine, glibc: head.split(|byte| *byte == 0).filter_map(version).max() })
    }

    fn mismatch(self, host: Self, program: &Path) -> Option<Finding> {
        let cause = if self.machine == host.machine {
            format!("{} needs glibc 2.{}", program.display(), self.glibc.filter(|_| self.glibc > host.glibc)?)
        } else {
            format!("{} is built for another architecture", program.display())
        };
        Some((cause, "use a static program, built on the host's architecture: cargo run -p xtask -- dist".to_owned()))
    }
}

impl Problem {
    fn new(host: &str, (cause, remedy): Finding) -> Self {
        Self { host: host.to_owned(), cause, remedy }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n    {}", self.host, self.cause, self.remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_faults_require_an_unshared_kernel() {
        let own = Facts { boot_id: "a".into(), whole_machine: true, rights: u64::MAX, sysrq: true, ..Facts::default() };
        let allowed = |all: Vec<Facts>, testbed: &str| {
            let capabilities = Capabilities::of(&all[0], shared_kernel(&all[0], &all, testbed));
            [Capability::Clock, Capability::Reboot].map(|it| capabilities.lacks(it).is_none())
        };
        assert_eq!(allowed(vec![own.clone()], "t"), [true; 2]);
        for (all, testbed) in [
            (vec![own.clone()], "a"),
            (vec![own.clone()], ""),
            (vec![own.clone(), own.clone()], "t"),
            (vec![Facts { boot_id: String::new(), ..own.clone() }], "t"),
            (vec![Facts { whole_machine: false, ..own.clone() }], "t"),
            (vec![Facts { rights: ADMIN_CAPABILITIES, ..own }], "t"),
        ] {
            assert_eq!(allowed(all, testbed), [false; 2]);
        }
    }

    #[test]
    fn a_program_needs_its_architecture_and_c_library() {
        let fits = |names: &[u8], machine, glibc| {
            let program = Platform::parse(&[b"\x7fELF".as_slice(), &[0; 14], &[62, 0], names].concat()).unwrap();
            program.mismatch(Platform { machine, glibc }, Path::new("p")).is_none()
        };
        let dynamic = b"GLIBC_2.9\0GLIBC_2.34\0";
        assert!(fits(b"", 62, None) && fits(dynamic, 62, Some(34)));
        assert!(!fits(b"", 183, None) && !fits(dynamic, 62, Some(31)) && !fits(dynamic, 62, None));
    }
}

//! The machines of a trial as the administrator knows them, and the actions that can be taken on them.

use super::lost_files::FileLoss;
use rt::random::Random;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// The data directory on every machine. Other files are in [`HOME`], where commands run.
pub(super) const DATA: &str = "/data";
pub(super) const HOME: &str = "/root";

/// A machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Server(u8),
    Node(u8),
    /// The server of another cluster.
    Other,
    /// The machine of the administrator and the users, which keeps the backups. Its clock is correct.
    Desk,
}

impl Host {
    pub(super) const SERVERS: [Self; 5] =
        [Self::Server(1), Self::Server(2), Self::Server(3), Self::Server(4), Self::Server(5)];
    pub(super) const NODES: [Self; 3] = [Self::Node(1), Self::Node(2), Self::Node(3)];

    /// Returns the machines that can be part of the cluster.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Self::SERVERS.into_iter().chain(Self::NODES)
    }

    pub(super) fn is_server(self) -> bool {
        matches!(self, Self::Server(_))
    }

    pub(super) fn ip(self) -> IpAddr {
        let last = match self {
            Self::Server(number) => 10 + number,
            Self::Node(number) => 20 + number,
            Self::Other => 31,
            Self::Desk => 41,
        };
        Ipv4Addr::new(10, 0, 0, last).into()
    }

    pub(super) fn api(self) -> String {
        format!("{}:6443", self.ip())
    }

    /// Returns the servers whose addresses occur in a text.
    pub(super) fn named_in(text: &str) -> impl Iterator<Item = Self> {
        Self::SERVERS.into_iter().filter(move |host| text.contains(&host.ip().to_string()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(number) => write!(f, "s{number}"),
            Self::Node(number) => write!(f, "n{number}"),
            Self::Other => f.write_str("other"),
            Self::Desk => f.write_str("desk"),
        }
    }
}

/// The arguments of `seaworthy`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Arguments {
    /// The command with its operands.
    pub(super) command: String,
    /// The flags in order, without their dashes. A switch has an empty value.
    pub(super) flags: Vec<(&'static str, String)>,
}

impl Arguments {
    /// Returns a command for the machine's data directory.
    pub(super) fn of(command: impl Into<String>) -> Self {
        Self { command: command.into(), flags: Vec::new() }.with("data-dir", DATA)
    }

    pub(super) fn with(mut self, flag: &'static str, value: impl ToString) -> Self {
        self.flags.push((flag, value.to_string()));
        self
    }

    pub(super) fn without(mut self, flag: &str) -> Self {
        self.flags.retain(|(name, _)| *name != flag);
        self
    }

    pub(super) fn value(&self, flag: &str) -> Option<&str> {
        self.flags.iter().find(|(name, _)| *name == flag).map(|(_, value)| value.as_str())
    }

    /// Returns whether these are the arguments of a server that stands for an earlier release.
    pub(super) fn is_old(&self) -> bool {
        self.value("store-format").is_some()
    }

    pub(super) fn words(&self) -> Vec<String> {
        let flags = self.flags.iter().flat_map(|(name, value)| [format!("--{name}"), value.clone()]);
        self.command.split(' ').map(str::to_owned).chain(flags).filter(|word| !word.is_empty()).collect()
    }
}

/// An action of the administrator, or of a fault, on one machine.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    /// Runs a command to its end.
    Run(Arguments),
    /// Runs a command, and kills it after this time.
    Interrupt(Arguments, Duration),
    /// Runs a server or an agent as a service, replacing the previous one. `usual` has the correct flags.
    Start {
        given: Arguments,
        usual: Arguments,
    },
    Stop,
    /// Stops the service permanently.
    Disable,
    /// Moves a file or directory away.
    Erase(String),
    /// Copies a file or directory from another machine.
    Copy {
        from: Host,
        source: String,
        target: String,
    },
    /// Sets the clock this many seconds ahead of the right time.
    SetClock(i64),
    /// Sets all clocks ahead by as many days.
    PassDays(u32),
    Sleep(Duration),
    DeleteNode(String),
    Kill,
    PowerOff,
    PowerOn,
    Cut,
    Heal,
    HangDisk,
    HealDisk,
    LoseFiles(FileLoss),
}

impl Action {
    pub(super) fn start(usual: Arguments) -> Self {
        Self::Start { given: usual.clone(), usual }
    }

    pub(super) fn erase_data() -> Self {
        Self::Erase(DATA.to_owned())
    }

    /// Copies a token from the data directory of a server to the file `token`.
    pub(super) fn fetch_token(from: Host, role: &str) -> Self {
        Self::Copy { from, source: format!("{DATA}/{role}-token"), target: format!("{HOME}/token") }
    }
}

/// The server or agent that is set up on a machine.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    pub(super) given: Arguments,
    pub(super) usual: Arguments,
}

/// The administrator's notes on the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Site {
    pub(super) units: BTreeMap<Host, Unit>,
    /// The servers of the current cluster that accepted writes in the last survey.
    pub(super) working: Vec<Host>,
    /// The servers that were founded with a `--server` list.
    pub(super) founders: Vec<Host>,
    /// The flags that all servers get.
    pub(super) settings: Vec<(&'static str, String)>,
    /// Machines on which a server has run.
    pub(super) used: Vec<Host>,
    pub(super) has_backup: bool,
    /// Days since the cluster was created.
    pub(super) days: u32,
}

impl Site {
    pub(super) fn servers(&self) -> Vec<Host> {
        self.units.keys().copied().filter(|host| host.is_server()).collect()
    }

    pub(super) fn nodes(&self) -> Vec<Host> {
        self.units.keys().copied().filter(|host| matches!(host, Host::Node(_))).collect()
    }

    /// Returns the name under which a machine runs.
    pub(super) fn name(&self, host: Host) -> String {
        let given = self.units.get(&host).and_then(|unit| unit.given.value("name").or(unit.given.value("node")));
        given.map_or(host.to_string(), str::to_owned)
    }

    /// Returns the command of a server that is a cluster of its own.
    pub(super) fn first_server(&self, host: Host) -> Arguments {
        let mut arguments = Arguments::of("server").with("name", host).with("address", host.ip());
        arguments.flags.extend(self.settings.clone());
        arguments
    }

    /// Returns the command of a server that joins through `via`.
    pub(super) fn joining_server(&self, host: Host, via: Host) -> Arguments {
        self.first_server(host).with("join", format!("https://{}", via.api())).with("token-file", "token")
    }

    /// Returns the command of one of the founders. All but the first need the token.
    pub(super) fn listed_server(&self, host: Host) -> Arguments {
        let entry = |it: &Host| ("server", format!("{it}={}:2380,{}", it.ip(), it.api()));
        let mut arguments = self.first_server(host).without("address");
        arguments.flags.extend(self.founders.iter().map(entry));
        arguments
    }

    /// Returns the command with which a server starts again.
    pub(super) fn same_server(&self, host: Host) -> Arguments {
        self.units.get(&host).map_or_else(|| self.first_server(host), |unit| unit.usual.clone())
    }

    pub(super) fn agent(host: Host, via: Host) -> Arguments {
        Arguments::of("agent")
            .with("node", host)
            .with("ip", host.ip())
            .with("server", via.api())
            .with("token-file", "token")
    }
}

/// Returns one of `items`, unless there are none.
pub(super) fn pick<T: Copy>(random: &mut Random, items: &[T]) -> Option<T> {
    (!items.is_empty()).then(|| items[random.below(items.len() as u64) as usize])
}

//! What each path argument is for, and a command line to try it in.

use super::scene::{DIRECTORIES, Holder, OTHER_FILES, THINGS};
use clap::{Arg, Command};

/// What a command does with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    Reads,
    /// Takes the credentials from the directory of a running server.
    Connects,
    /// Needs the directory of such a stopped process.
    Needs(&'static [Holder]),
    /// Makes an empty directory its own, or continues in that of such a stopped process.
    Occupies(&'static [Holder]),
    /// Mounts a volume on an empty directory.
    Covers,
    /// Adds files to any directory.
    AddsTo,
    /// Creates a file.
    Writes,
}

use Holder::{Agent, Server, Store, Up};
use Use::{AddsTo, Connects, Covers, Needs, Occupies, Reads, Writes};

/// Stands for a socket or a service that does not exist, so that no test reaches a real runtime or cloud.
pub const ABSENT: [&str; 2] = ["absent.sock", "127.0.0.1:9"];

/// Each command line works as it is, or until it needs something [`ABSENT`]. Names that begin with `own` are free to
/// change. `ID:` names a positional argument. The second column is the use of the data directory or the like.
///
/// `agent --check` is missing, because it examines the real machine.
const LINES: &[(&str, Use)] = &[
    ("up --data-dir own --listen API --pod-cidr 127.32.0.0/16", Occupies(&[Up])),
    ("server --data-dir own --name s5 --address PEER,API --pod-cidr 127.32.0.0/16", Occupies(&[Server, Up])),
    ("agent --data-dir own --node NODE --ip 127.0.3.1 --server RUNNING --token-file agent-token", Occupies(&[Agent])),
    ("agent --uninstall --data-dir own", Needs(&[Agent])),
    ("reset --data-dir own", Needs(&[Agent, Up])),
    ("store --data-dir own --name s5 --member s5=PEER,API", Occupies(&[Store])),
    ("status --data-dir things/s1", Connects),
    ("member list --data-dir things/s1", Connects),
    ("node revoke other --force --data-dir things/s1", Connects),
    ("rotate status --data-dir things/s1", Connects),
    ("kubeconfig --user ann --data-dir things/s1", Connects),
    ("why namespace/default --kubeconfig things/s1/kubeconfig", Reads),
    ("snapshot save file:own.snapshot --data-dir things/s1", Connects),
    ("snapshot save file:own.snapshot --offline --data-dir things/s2", Needs(&[Server, Up])),
    ("snapshot status file:saved", Reads),
    ("snapshot restore file:saved --force --token-file things/s1/server-token --data-dir own", Occupies(&[])),
    ("recover --yes --force --data-dir own", Needs(&[Server, Up])),
    ("user-data --server s1=10.0.0.1", Reads),
    ("boot mount dir:own --config aws.toml", Covers),
    ("boot prepare dir:own --config aws.toml", Covers),
    ("gateway file:own", Reads),
    ("man dir:own", AddsTo),
];

/// The flags that an argument needs in order to take effect.
fn companions(id: &str) -> &'static str {
    match id {
        "audit_log_path" => "--audit-policy-file policy",
        "audit_policy_file" => "--audit-log-path own.log",
        "root_dir" => "--runtime unix://ROOT/absent.sock",
        "ingress_access_log" => "--runtime unix://ROOT/absent.sock --root-dir own-pods",
        _ => "",
    }
}

/// Returns `None` for an argument that this file lacks. `main` is the second column of its line.
fn usage(line: &str, id: &str, main: Use) -> Option<Use> {
    Some(match (line.split(' ').next()?, id) {
        (_, "data_dir" | "dir") => main,
        ("agent", "root_dir") if main != Needs(&[Agent]) => Occupies(&[]),
        ("up" | "server", "snapshot_dir") => AddsTo,
        ("up" | "user-data", "kubeconfig") | (_, "audit_log_path" | "encryption_key_file") => Writes,
        ("agent", "ingress_access_log") if main != Needs(&[Agent]) => Writes,
        ("snapshot", "file") if line.starts_with("snapshot save") => Writes,
        ("up" | "agent" | "user-data", "root_dir" | "ingress_access_log") => Reads,
        (_, id) if INPUTS.split_whitespace().any(|input| input == id) => Reads,
        _ => return None,
    })
}

const INPUTS: &str = "audit_policy_file aws_authority config containerd_configs etcd_cafile etcd_certfile etcd_keyfile \
    file image_archives kubeconfig oidc_ca_file provider_bin_dir provider_config registry_authorities scheduler_config \
    token_file";

/// The words in the names of values that are not paths of this machine.
const OTHER_VALUES: &str = "ALGORITHMS ARN BOOL BYTES CLAIM CLOUD DAYS DURATION EFFECT FILTER FORMAT GROUP HOST ID IP \
    KEY KIND LOG MIB MODE N NAME NAMES NAMESPACE NETWORK POLICY PORT PREFIX PRESET PROXY RANGE RATE REVISION ROLE \
    RUNTIME SECONDS SHARE SHELL SUM TEXT URL URLS VALUE ZONE external";

impl Use {
    /// Returns the things that the argument is not meant for.
    pub fn wrong_things(self) -> impl Iterator<Item = (&'static str, Holder)> {
        let (more, right): (&[_], &[_]) = match self {
            Needs(holders) | Occupies(holders) => (&DIRECTORIES, holders),
            Connects => (&DIRECTORIES, &[Holder::RunningServer, Server, Up]),
            Covers => (&DIRECTORIES, &[]),
            Writes => (&OTHER_FILES, &[]),
            Reads | AddsTo => (&[], &[]),
        };
        THINGS.iter().chain(more).copied().filter(|(_, holder)| !right.contains(holder))
    }

    pub fn may_add_to(self, holder: Holder) -> bool {
        self == AddsTo || (holder == Holder::Empty && matches!(self, Occupies(_)))
    }

    pub fn must_refuse(self, holder: Holder) -> bool {
        match self {
            Connects | Needs(_) => true,
            Occupies(_) | Covers => holder != Holder::Empty,
            Writes => holder == Holder::File,
            Reads | AddsTo => false,
        }
    }
}

/// A path argument of a command.
pub struct Case {
    pub usage: Use,
    /// True for a directory that the command uses.
    pub is_directory: bool,
    /// The command line, with `PATH` as the argument's value.
    pub line: String,
}

/// Returns a case for each path argument and each line of its command.
pub fn cases() -> Vec<Case> {
    let (mut cases, mut pending) = (Vec::new(), vec![(String::new(), seaworthy::cli::command())]);
    while let Some((words, command)) = pending.pop() {
        pending.extend(command.get_subcommands().map(|it| (format!("{words}{} ", it.get_name()), it.clone())));
        for argument in command.get_arguments().filter(|argument| takes_path(argument)) {
            let lines = Vec::from_iter(LINES.iter().filter(|(line, _)| line.starts_with(&words)));
            assert!(!lines.is_empty(), "add a line for `{words}` to LINES");
            cases.extend(lines.into_iter().filter_map(|(line, main)| case(&command, argument, line, *main)));
        }
    }
    cases
}

fn value_name(argument: &Arg) -> String {
    argument.get_value_names().map_or(argument.get_id().as_str().to_uppercase(), |names| names[0].to_string())
}

fn takes_path(argument: &Arg) -> bool {
    if !argument.get_action().takes_values() {
        return false;
    }
    let name = value_name(argument);
    let words = || name.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
    let is_path = words().any(|word| ["DIR", "FILE", "PATH"].contains(&word));
    let is_known = words().all(|word| OTHER_VALUES.split_whitespace().any(|other| other == word));
    assert!(is_path || is_known, "name the value of {} DIR or FILE, or add {name} to OTHER_VALUES", argument.get_id());
    is_path
}

/// Returns `None` if the argument conflicts with a switch of the line.
fn case(command: &Command, argument: &Arg, line: &str, main: Use) -> Option<Case> {
    let (id, name) = (argument.get_id().as_str(), value_name(argument));
    let usage = usage(line, id, main).unwrap_or_else(|| panic!("say in `usage` what `{line}` does with {id}"));
    let conflicts =
        |one, other: &Arg| command.get_arg_conflicts_with(one).iter().any(|it| it.get_id() == other.get_id());
    let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    for other in command.get_arguments() {
        let flag = other.get_long().map(|long| format!("--{long}"));
        let Some(at) = words.iter().position(|word| Some(word) == flag.as_ref()) else { continue };
        if other.get_id() == id || conflicts(argument, other) || conflicts(other, argument) {
            other.get_action().takes_values().then(|| drop(words.drain(at..at + 2)))?;
        }
    }
    for word in &mut words {
        if let Some((positional @ ("file" | "dir"), value)) = word.split_once(':') {
            *word = if positional == id { "PATH" } else { value }.to_owned();
        }
    }
    let key = if name.contains('=') { "host=" } else { "" };
    // With real containers, `up` would examine the real machine. It passes their flags to the same code as `agent`.
    let companions = Some(companions(id)).filter(|flags| !(words[0] == "up" && flags.contains("--runtime")));
    words.extend(argument.get_long().map(|long| format!("--{long} {key}PATH {}", companions.unwrap_or_default())));
    Some(Case { usage, is_directory: name == "DIR" && usage != Reads, line: words.join(" ") })
}

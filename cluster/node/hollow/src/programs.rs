//! The behaviour of hollow containers: [`Programs`] chooses a [`Program`] for each container's configuration.

use crate::state::ContainerSpec;
use std::time::Duration;

/// A choice of behaviour for containers. [`StandardPrograms`] suits most simulations; others can have their own.
pub trait Programs: Send + Sync + 'static {
    /// Returns the program of a container with this configuration.
    fn program(&self, container: &ContainerSpec) -> Program;

    /// Returns whether this image exists.
    fn exists(&self, image: &str) -> bool;

    /// Returns the user ID that all images specify. Without one they run as root, which `runAsNonRoot` refuses.
    fn user(&self) -> Option<i64> {
        None
    }

    /// Returns whether a command that asks for readiness succeeds in a program that is ready by itself.
    fn passes(&self, _container: &ContainerSpec, _command: &[String]) -> bool {
        true
    }
}

/// The behaviour of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// True if it serves HTTP on the pod's address at every TCP port that it declares.
    pub serves: bool,
    /// The ports on which it serves instead of those.
    pub ports: Option<Vec<u16>>,
    /// The `version` in its responses.
    pub version: String,
    /// Delay before it listens.
    pub starts_after: Duration,
    /// Its exit, if it exits by itself.
    pub ends: Option<End>,
    pub never_ready: bool,
    /// Interval at which it changes between unready and ready, beginning unready.
    pub flaps: Option<Duration>,
    /// True if it accepts connections and never responds.
    pub hangs: bool,
    /// Delay of its responses.
    pub slow: Duration,
    /// True if it ignores SIGTERM.
    pub ignores_term: bool,
    /// Time that it takes to exit after SIGTERM. It accepts no connections in that time.
    pub drain: Duration,
    /// Exit code after SIGTERM.
    pub term_code: i32,
}

/// The exit of a program that exits by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Time from its start to its exit.
    pub after: Duration,
    pub code: i32,
    /// True if the system killed it for lack of memory.
    pub out_of_memory: bool,
}

/// Prefix of the images whose names select their containers' behaviour.
const OWN_IMAGES: &str = "hollow/";
/// Time in which a server finishes its work after SIGTERM.
const DRAIN_DURATION: Duration = Duration::from_millis(50);
/// Default duration of a job.
const JOB_DURATION: Duration = Duration::from_secs(5);
/// Run time of programs that crash by themselves.
const CRASH_DELAY: Duration = Duration::from_secs(1);
/// Default duration of a slow start.
const SLOW_START: Duration = Duration::from_secs(20);
/// Default interval at which a flapping program changes.
const FLAP_INTERVAL: Duration = Duration::from_secs(15);

impl Program {
    /// Returns a server without any fault.
    pub fn server(version: &str) -> Program {
        Program {
            serves: true,
            ports: None,
            version: version.to_owned(),
            starts_after: Duration::ZERO,
            ends: None,
            never_ready: false,
            flaps: None,
            hangs: false,
            slow: Duration::ZERO,
            ignores_term: false,
            drain: DRAIN_DURATION,
            term_code: 0,
        }
    }

    /// Returns a program that does nothing but exit after a while.
    pub fn job(after: Duration, code: i32) -> Program {
        let ends = Some(End { after, code, out_of_memory: false });
        Program { serves: false, ends, drain: Duration::ZERO, term_code: 143, ..Program::server("") }
    }
}

/// The programs of the tables in the documentation of this crate.
#[derive(Clone, Copy, Debug, Default)]
pub struct StandardPrograms;

impl Programs for StandardPrograms {
    fn program(&self, container: &ContainerSpec) -> Program {
        let (name, tag) = split(&container.image);
        let mut program = if container.is_initial && !name.starts_with(OWN_IMAGES) {
            // A server would block the rest of its pod forever.
            Program { version: tag.to_owned(), ..Program::job(Duration::ZERO, 0) }
        } else {
            of_image(name, tag)
        };
        of_command(container, &mut program);
        of_env(container, &mut program);
        program
    }

    fn exists(&self, image: &str) -> bool {
        split(image).0 != "hollow/missing"
    }
}

/// Returns an image's name and tag.
fn split(image: &str) -> (&str, &str) {
    match image.rsplit_once(':') {
        // A colon before the last slash belongs to the port of a registry.
        Some((name, tag)) if !tag.contains('/') => (name, tag),
        Some(_) | None => (image, "latest"),
    }
}

fn of_image(name: &str, tag: &str) -> Program {
    let server = Program::server(tag);
    match name {
        "hollow/job" => Program { version: tag.to_owned(), ..Program::job(JOB_DURATION, 0) },
        "hollow/fail" => Program { version: tag.to_owned(), ..Program::job(JOB_DURATION, 1) },
        "hollow/sleep" => Program { ends: None, version: tag.to_owned(), ..Program::job(JOB_DURATION, 0) },
        "hollow/crash" => Program { ends: Some(End { after: CRASH_DELAY, code: 1, out_of_memory: false }), ..server },
        "hollow/oom" => Program { ends: Some(End { after: CRASH_DELAY, code: 137, out_of_memory: true }), ..server },
        "hollow/never-ready" => Program { never_ready: true, ..server },
        "hollow/slow-start" => Program { starts_after: SLOW_START, ..server },
        "hollow/flapping" => Program { flaps: Some(FLAP_INTERVAL), ..server },
        "hollow/hang" => Program { hangs: true, ..server },
        "hollow/stubborn" => Program { ignores_term: true, ..server },
        _ => server,
    }
}

fn of_command(container: &ContainerSpec, program: &mut Program) {
    let words: Vec<&str> = container.command.iter().chain(&container.args).map(String::as_str).collect();
    let job = |after: Duration, code| Program { version: program.version.clone(), ..Program::job(after, code) };
    let new = match words.as_slice() {
        ["true" | "/bin/true"] => job(Duration::ZERO, 0),
        ["false" | "/bin/false"] => job(Duration::ZERO, 1),
        ["sleep" | "/bin/sleep", "infinity"] => Program { ends: None, ..job(JOB_DURATION, 0) },
        ["sleep" | "/bin/sleep", seconds] => match seconds.parse() {
            Ok(seconds) => job(Duration::from_secs(seconds), 0),
            Err(_) => job(Duration::ZERO, 1),
        },
        ["sh" | "/bin/sh", "-c", script] => match script.strip_prefix("exit ").map(str::parse) {
            Some(Ok(code)) => job(Duration::ZERO, code),
            Some(Err(_)) | None => return,
        },
        _ => return,
    };
    *program = new;
}

fn of_env(container: &ContainerSpec, program: &mut Program) {
    let text = |name: &str| container.env.get(name).map(String::as_str);
    let ms = |name: &str| text(name).and_then(|text| text.parse().ok()).map(Duration::from_millis);
    let code = |name: &str| text(name).and_then(|text| text.parse::<i32>().ok());
    let set = |name: &str| matches!(text(name), Some("1" | "true"));
    if let Some(version) = text("VERSION") {
        program.version = version.to_owned();
    }
    if let Some(after) = ms("HOLLOW_RUN_MS") {
        let code = code("HOLLOW_EXIT_CODE").unwrap_or(0);
        program.ends = Some(End { after, code, out_of_memory: false });
    } else if let (Some(code), Some(ends)) = (code("HOLLOW_EXIT_CODE"), &mut program.ends) {
        ends.code = code;
    }
    if let Some(after) = ms("HOLLOW_OOM_MS") {
        program.ends = Some(End { after, code: 137, out_of_memory: true });
    }
    program.starts_after = ms("HOLLOW_START_MS").unwrap_or(program.starts_after);
    program.flaps = ms("HOLLOW_FLAP_MS").or(program.flaps);
    program.slow = ms("HOLLOW_SLOW_MS").unwrap_or(program.slow);
    program.drain = ms("HOLLOW_DRAIN_MS").unwrap_or(program.drain);
    program.term_code = code("HOLLOW_TERM_CODE").unwrap_or(program.term_code);
    program.never_ready |= text("HOLLOW_READY") == Some("never");
    program.hangs |= set("HOLLOW_HANG");
    program.ignores_term |= set("HOLLOW_IGNORE_TERM");
}

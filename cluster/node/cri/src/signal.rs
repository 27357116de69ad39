//! CRI's signal numbers, which differ from those of Linux.

/// Signals in order of CRI's numbers, from 1. Real-time signals follow.
const NAMED: [&str; 34] = [
    "SIGABRT",
    "SIGALRM",
    "SIGBUS",
    "SIGCHLD",
    "SIGCLD",
    "SIGCONT",
    "SIGFPE",
    "SIGHUP",
    "SIGILL",
    "SIGINT",
    "SIGIO",
    "SIGIOT",
    "SIGKILL",
    "SIGPIPE",
    "SIGPOLL",
    "SIGPROF",
    "SIGPWR",
    "SIGQUIT",
    "SIGSEGV",
    "SIGSTKFLT",
    "SIGSTOP",
    "SIGSYS",
    "SIGTERM",
    "SIGTRAP",
    "SIGTSTP",
    "SIGTTIN",
    "SIGTTOU",
    "SIGURG",
    "SIGUSR1",
    "SIGUSR2",
    "SIGVTALRM",
    "SIGWINCH",
    "SIGXCPU",
    "SIGXFSZ",
];
const SIGRTMIN: i32 = 35;
const SIGRTMAX: i32 = 65;

/// Returns CRI's number of a signal in a pod's spec, such as `SIGTERM` or `SIGRTMIN+3`. Returns 0 for any other text,
/// which selects the image's stop signal.
pub(crate) fn number(name: &str) -> i32 {
    if let Some(at) = NAMED.iter().position(|named| *named == name) {
        return at as i32 + 1;
    }
    let from = |base: &str| name.strip_prefix(base).map(|rest| if rest.is_empty() { "0" } else { rest });
    let offset = |rest: &str| rest.parse::<i32>().ok();
    let number = from("SIGRTMIN").and_then(offset).and_then(|it| it.checked_add(SIGRTMIN));
    let number = number.or_else(|| from("SIGRTMAX").and_then(offset).and_then(|it| it.checked_add(SIGRTMAX)));
    number.filter(|number| (SIGRTMIN..=SIGRTMAX).contains(number)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn signals_have_the_numbers_of_cri() {
        let numbers =
            ["SIGABRT", "SIGTERM", "SIGXFSZ", "SIGRTMIN", "SIGRTMIN+15", "SIGRTMAX-14", "SIGRTMAX"].map(number);
        assert_eq!(numbers, [1, 23, 34, 35, 50, 51, 65]);
        assert_eq!(["", "TERM", "SIGRTMAX+1", "SIGRTMIN+99"].map(number), [0; 4]);
    }
}

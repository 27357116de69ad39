//! The rule for slow disks, links and processors: they exclude no time, but that time counts for less.
//!
//! An outage of 30 s among hosts with a delay of 0.5 s counts as 20 s, so each bound is [`stretched`] by a half.

use faults::aim::Host;
use faults::{Ns, STRETCH_NS, stretched};
use record::{Injection, Record};

/// The faults of a trial that delay their hosts.
pub(crate) struct Slowness(Vec<Delay>);

struct Delay {
    from_ns: Ns,
    until_ns: Ns,
    hosts: Vec<Host>,
    delay_ns: Ns,
}

impl Slowness {
    pub(crate) fn new(record: &Record) -> Self {
        let delay = |injection: &Injection| {
            let delay_ns = Some(delay_ns(record, injection)).filter(|delay_ns| *delay_ns > 0)?;
            let until_ns = injection.until_ns + record.cluster.vantage.backoff_ns();
            Some(Delay { from_ns: injection.from_ns, until_ns, hosts: hosts(injection), delay_ns })
        };
        Self(record.injections.iter().filter_map(delay).collect())
    }

    /// Returns the time that a period counts for, if the work needs these hosts.
    pub(crate) fn counted_ns(&self, hosts: &[Host], (from_ns, until_ns): (Ns, Ns)) -> Ns {
        let mut times = Vec::from_iter(self.periods(hosts).flat_map(<[Ns; 2]>::from).chain([from_ns, until_ns]));
        times.retain(|at_ns| (from_ns..=until_ns).contains(at_ns));
        times.sort_unstable();
        let counted_ns = |&[from_ns, until_ns]: &[Ns; 2]| {
            let active = self.of(hosts).filter(|it| (it.from_ns..it.until_ns).contains(&from_ns));
            let factor = stretched(STRETCH_NS, active.map(|it| it.delay_ns).sum());
            (u128::from(until_ns - from_ns) * u128::from(STRETCH_NS) / u128::from(factor)) as Ns
        };
        times.array_windows().map(counted_ns).sum()
    }

    /// Returns the periods in which one of these hosts is slow.
    pub(crate) fn periods(&self, hosts: &[Host]) -> impl Iterator<Item = (Ns, Ns)> {
        self.of(hosts).map(|it| (it.from_ns, it.until_ns))
    }

    fn of(&self, hosts: &[Host]) -> impl Iterator<Item = &Delay> {
        self.0.iter().filter(|it| it.hosts.iter().any(|host| hosts.contains(host)))
    }
}

/// Returns the delay that a fault gives its hosts.
pub(crate) fn delay_ns(record: &Record, injection: &Injection) -> Ns {
    record.action(injection).map_or(0, |what| record.config.delay_ns(what, !injection.members.is_empty()))
}

/// Returns the hosts that a fault has hit.
pub(crate) fn hosts(injection: &Injection) -> Vec<Host> {
    let members = injection.members.iter().copied().map(Host::Member);
    let clients = injection.clients.iter().copied().map(Host::Client);
    members.chain(clients).chain(injection.nodes.iter().copied().map(Host::Node)).collect()
}

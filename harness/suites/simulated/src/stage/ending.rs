//! Runs an application, if there is one, and ends the trial once the cluster is at [rest](crate::rest).

use super::Stage;
use crate::application::ClientHosts;
use crate::rest::MAX_OVERTIME_NS;
use crate::trial::{SECOND, Trial};
use record::{Ns, PENDING_WORK, Unproven, UnprovenCause};
use rt::lock;
use std::sync::Arc;
use std::time::Duration;
use workloads::cluster::Phases;

/// Time for the probes' last attempts.
const LAST_PROBES_NS: Ns = 20 * SECOND;

/// The tolerations that pods get for a lost node, by default and with `--failover fast`.
const TOLERATION: Duration = Duration::from_secs(300);
const FAST_TOLERATION: Duration = Duration::from_secs(4);

impl Stage {
    /// Runs a trial to its end, and returns how its cluster then differs from the topology.
    pub(super) async fn run_to_end(&self, trial: &Trial) -> Vec<Unproven> {
        let Some(mirror) = self.mirror.as_ref().filter(|_| self.config.has_open_end()) else {
            self.world.sleep_until_ns(self.phases.get().ended_ns).await;
            return Vec::new();
        };
        let has_faults = || !lock(&self.injector).faults.active().is_empty();
        let is_up = self.play(trial).await;
        let healed_ns = self.phases.get().healed_ns;
        let limit_ns = healed_ns + trial.config.calm_ns + MAX_OVERTIME_NS;
        let is_at_rest = || {
            let has_faults = has_faults();
            let is_reached = lock(mirror).rest.is_reached(self.world.now_ns(), healed_ns, limit_ns, has_faults);
            is_reached && self.application.as_ref().is_none_or(|it| it.is_at_rest())
        };
        if is_up {
            self.world.sleep_until_ns(healed_ns + trial.config.calm_ns).await;
            while !is_at_rest() && self.world.now_ns() < limit_ns {
                self.world.sleep_ns(SECOND).await;
            }
        }
        let is_restless = self.world.now_ns() >= limit_ns;
        let ended_ns = self.world.now_ns() - self.world.now_ns() % SECOND + LAST_PROBES_NS;
        self.phases.set(Phases { ended_ns, ..self.phases.get() });
        self.world.sleep_until_ns(ended_ns).await;
        let has_faults = has_faults();
        let mut differences = lock(mirror).rest.differences(ended_ns, has_faults);
        differences.extend(is_restless.then(|| Unproven {
            subject: PENDING_WORK.to_owned(),
            obstacle: format!("pods still come and go {} s after the calm phase", MAX_OVERTIME_NS / SECOND),
            cause: UnprovenCause::Application,
        }));
        differences
    }

    /// Installs the application, and runs its steps, with which the fault phase ends. Returns false if it does not come
    /// up.
    async fn play(&self, trial: &Trial) -> bool {
        let Some(application) = self.application.clone() else { return true };
        let (world, observer) = (self.world.clone(), Arc::clone(&self.observer));
        let is_fast = self.config.cluster.as_ref().is_some_and(|it| it.fast_failover);
        let hosts = ClientHosts {
            outside: self.clients[0],
            nodes: self.nodes.ids.clone(),
            toleration: if is_fast { FAST_TOLERATION } else { TOLERATION },
            phases: self.phases.clone(),
            log: Arc::new(move |text| lock(&observer).application_said(world.now_ns(), text)),
        };
        let is_up = Arc::clone(&application).install(hosts).await;
        if is_up {
            self.world.sleep_until_ns(self.world.now_ns().next_multiple_of(SECOND)).await;
            self.begin(trial);
            application.play(Duration::from_nanos(self.phases.get().healed_ns - self.origin_ns())).await;
        }
        self.phases.set(Phases { healed_ns: self.world.now_ns() - self.world.now_ns() % SECOND, ..self.phases.get() });
        is_up
    }
}

//! Withdraws a server that makes no progress, unless the others are no better.
//!
//! ```text
//! each second: a check ──late for 3 s, or writes keep failing──▶ stalled ──the paces of all servers──▶ withdrawn
//! ```
//!
//! **Invariant:** if all servers are slow, none is withdrawn (`only_a_server_that_is_worse_than_others_withdraws`).

use crate::server::store_handle::StoreHandle;
use apiserver::{CheckStep, Core, PACE_PATH, Pace};
use client::{Client, ClientConfig, JSON, Method, Servers};
use rt::Live;
use rt::time::{Instant, sleep, timeout};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks, and the unit in which their delay is counted, so that a paused process is not late.
const TICK: Duration = Duration::from_secs(1);
/// Delay of a check that makes a stall, in ticks: longer than an election takes.
const STALL_TICKS: u64 = 3;
/// Time for which a server reports itself as slow after it has nearly stalled. Equally slow servers take turns in
/// completing their checks.
const SLOW_TTL: Duration = Duration::from_secs(10);
/// Timeout for the pace of another server, which responds from memory.
const PACE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The task that checks a server.
#[derive(Clone)]
pub(crate) struct Monitor {
    pub(crate) core: Arc<Core>,
    pub(crate) store: StoreHandle,
    pub(crate) servers: Servers,
    pub(crate) client: ClientConfig,
    /// See [`ControlConfig::stall`](crate::ControlConfig::stall).
    pub(crate) stall: Live<Option<String>>,
}

impl Monitor {
    pub(crate) async fn run(self) {
        tokio::join!(self.check_forever(), self.withdraw_without_timers());
    }

    /// Withdraws the server when its clock stands still, because its checks then never count as late. The next check
    /// returns it to service.
    async fn withdraw_without_timers(&self) {
        let StoreHandle::Embedded(local) = &self.store else { return };
        let is_frozen = local.is_clock_frozen();
        loop {
            let changed = is_frozen.changed();
            if is_frozen.get() {
                self.core.set_withdrawn(self.store.unready());
            }
            changed.await;
        }
    }

    async fn check_forever(&self) {
        let step = Live::new(CheckStep::Store);
        let mut slow_until = Instant::now();
        loop {
            let began = Instant::now();
            tokio::select! {
                biased;
                () = self.core.check_progress(&step) => {}
                () = self.while_late(&step, &mut slow_until) => {}
            }
            if began.elapsed() >= TICK {
                self.core.forget_failed_writes();
            }
            let failing = self.core.failing_writes().await;
            self.report(failing.is_some() || Instant::now() < slow_until);
            if let Some(resource) = failing {
                self.stalled(format!("its writes of {resource} keep failing; check its disk and its log")).await;
            } else {
                if self.stall.get().is_some() {
                    tracing::info!("this server makes progress again");
                }
                self.stall.set(None);
                self.core.set_withdrawn(None);
            }
            self.core.jobs().pause("check progress", TICK).await;
        }
    }

    /// Acts on a check that does not complete. Never returns.
    async fn while_late(&self, step: &Live<CheckStep>, slow_until: &mut Instant) {
        for ticks in 1..=u64::MAX {
            // A check that has waited for an election shows nothing about this server's speed.
            let was_ready = self.store.unready().is_none();
            sleep(TICK).await;
            self.report(true);
            if ticks + 1 >= STALL_TICKS && was_ready && self.store.unready().is_none() {
                *slow_until = Instant::now() + SLOW_TTL;
            }
            if ticks >= STALL_TICKS {
                self.stalled(self.describe(step.get())).await;
            }
        }
    }

    fn report(&self, slow: bool) {
        self.core.set_pace(self.store.member(), slow);
    }

    async fn stalled(&self, why: String) {
        // A store that is not ready reports that itself.
        let unready = self.store.unready();
        if unready.is_none() && self.stall.get().is_none() {
            tracing::warn!("this server makes no progress: {why}");
        }
        self.stall.set(unready.is_none().then(|| why.clone()));
        let withdraws = must_withdraw(self.store.member(), &self.paces().await, self.store.roster().members.len());
        self.core.set_withdrawn(withdraws.then(|| unready.unwrap_or(why)));
    }

    fn describe(&self, step: CheckStep) -> String {
        let roster = self.store.roster();
        let leader = roster.members.get(&self.store.leader()).filter(|_| !self.store.is_etcd() && !self.store.leads());
        match (step, leader.map(|it| &it.address)) {
            (CheckStep::Store, Some(leader)) => format!(
                "it follows {}, but its reads get no response; check that it can send to {}, and its disk",
                leader.name, leader.peer
            ),
            (CheckStep::Store, None) => "its store does not respond; check the store's network and disks".to_owned(),
            (CheckStep::View, _) => "its view of the store stands still; check its load, or restart it".to_owned(),
            (CheckStep::Watches, _) => "its watches stand still; check its load, or restart it".to_owned(),
        }
    }

    /// Returns the paces of the servers that respond.
    async fn paces(&self) -> Vec<Pace> {
        let ask = |address| {
            let client = Client::new(ClientConfig { endpoints: vec![address], max_attempts: 1, ..self.client.clone() });
            let pace = async move { ask_pace(&client).await.ok().flatten() };
            rt::task::spawn("pace", pace).abort_on_drop()
        };
        let mut paces = Vec::new();
        for task in self.servers.addresses().into_iter().map(ask).collect::<Vec<_>>() {
            paces.extend(task.await.ok().flatten());
        }
        paces
    }
}

/// Returns the pace of a server, or `None` if it runs a release that has none.
pub(super) async fn ask_pace(client: &Client) -> Result<Option<Pace>, String> {
    let response = timeout(PACE_TIMEOUT, client.request(Method::GET, PACE_PATH, JSON, <_>::default())).await;
    let response = response.map_err(|elapsed| elapsed.to_string())?.map_err(|error| error.to_string())?;
    Ok(response.success().ok().and_then(|body| serde_json::from_slice(&body).ok()))
}

/// Returns whether the stalled server `own` withdraws: if another one works, or if those that it cannot ask are enough
/// to work without it.
fn must_withdraw(own: u64, paces: &[Pace], servers: usize) -> bool {
    let slow: BTreeSet<u64> = paces.iter().filter(|it| it.slow).map(|it| it.member).chain([own]).collect();
    paces.iter().any(|it| !slow.contains(&it.member)) || 2 * slow.len() < servers
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decides for a server whose peers are `w`orking, `s`low or `u`nreachable.
    fn withdraws(peers: &str) -> bool {
        let heard = (2..).zip(peers.chars()).filter(|(_, state)| *state != 'u');
        let paces: Vec<Pace> =
            heard.map(|(member, state)| Pace { member, slow: state == 's', ..Pace::default() }).collect();
        must_withdraw(1, &paces, peers.len() + 1)
    }

    #[test]
    fn only_a_server_that_is_worse_than_others_withdraws() {
        assert_eq!(["ww", "ws", "wu", "uu", "suuu"].map(withdraws), [true; 5]);
        assert_eq!(["", "u", "ss", "su", "ssuu"].map(withdraws), [false; 5]);
    }
}

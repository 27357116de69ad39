//! Starts the tasks for a trial's user workloads, from the rows of [`record::workload_table`].

use super::actor::Actor;
use super::outcomes::{Look, keep_looking};
use super::routine::{Routine, follow};
use super::{Setting, apiserver, cloud, controllers, network, nodes, scheduling, volumes, workloads};
use crate::random::stream;
use client::Client;
use record::UserWorkload;
use rt::random::Random;
use rt::task::JoinHandle;

type Start = fn(&mut Tasks);

macro_rules! starts {
    ($($(#[$doc:meta])* $id:ident $($name:literal)|+ $odds:ident $(($permille:literal))? $(=> $start:path)?;)*) => {
        const STARTS: &[(UserWorkload, Start)] = &[$($((UserWorkload::$id, $start),)?)*];
    };
}

record::workload_table!(starts);

/// Starts the tasks that a client host runs for the trial's user workloads.
pub(crate) fn start_workloads(setting: &Setting, host: u32) -> Vec<JoinHandle<()>> {
    let start = |(workload, start): &(UserWorkload, Start)| {
        let mut tasks = Tasks { setting: setting.clone(), host, name: workload.row().name, handles: Vec::new() };
        start(&mut tasks);
        tasks.handles
    };
    STARTS.iter().filter(|(workload, _)| setting.has(*workload)).flat_map(start).collect()
}

/// The tasks of one user workload on one client host. Tasks added with `user`, `actor` or `routine` run only on the
/// first host.
pub(crate) struct Tasks {
    pub(crate) setting: Setting,
    host: u32,
    name: &'static str,
    handles: Vec<JoinHandle<()>>,
}

impl Tasks {
    pub(crate) fn on_every_host<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        run: impl FnOnce(Setting, u32, Client) -> F,
    ) {
        self.handles
            .push(rt::task::spawn("habit", run(self.setting.clone(), self.host, self.setting.client(self.host))));
    }

    pub(crate) fn user<F: Future<Output = ()> + Send + 'static>(&mut self, run: impl FnOnce(Setting, Client) -> F) {
        if self.host == 0 {
            self.on_every_host(|setting, _, api| run(setting, api));
        }
    }

    pub(crate) fn actor<F: Future<Output = ()> + Send + 'static>(&mut self, run: impl FnOnce(Actor) -> F) {
        let random = self.random();
        self.user(|setting, _| run(Actor::new(&setting, random)));
    }

    pub(crate) fn routine(&mut self, draw: impl FnOnce(&mut Random) -> Routine) {
        let mut random = self.random();
        self.user(|setting, _| {
            let api = setting.client(random.below(setting.config.members.into()) as u32);
            let routine = draw(&mut random);
            follow(setting, api, random, routine)
        });
    }

    /// Looks at a subject of each node once the faults have ended. `look` gets the node's name.
    pub(crate) fn look_at_nodes<F: Future<Output = Look> + Send + 'static>(
        &mut self,
        subject: &'static str,
        look: fn(Setting, Client, String) -> F,
    ) {
        for (node, name) in (0..).zip(self.setting.nodes.clone()) {
            self.user(async move |setting, api| {
                let look = || look(setting.clone(), api.clone(), name.clone());
                keep_looking(&setting, &format!("{subject} on {name}"), Some(node), look).await;
            });
        }
    }

    /// Looks at a subject once the faults have ended.
    pub(crate) fn look_at<F: Future<Output = Look> + Send + 'static>(
        &mut self,
        subject: &'static str,
        look: impl Fn(Client) -> F + Send + Sync + 'static,
    ) {
        self.user(async move |setting, api| keep_looking(&setting, subject, None, || look(api.clone())).await);
    }

    /// Returns the random stream of the next task.
    fn random(&self) -> Random {
        stream(self.setting.seed, self.name, self.handles.len() as u32)
    }
}

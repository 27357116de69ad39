//! Starts the tasks for a trial's user behaviors, from the rows of [`record::habit_table`].

use super::actor::Actor;
use super::routine::{Routine, follow};
use super::{Setting, apiserver, cloud, controllers, network, nodes, scheduling, volumes, workloads};
use crate::random::stream;
use client::Client;
use record::Habit;
use rt::random::Random;
use rt::task::JoinHandle;

type Start = fn(&mut Tasks);

macro_rules! starts {
    ($($(#[$doc:meta])* $id:ident $($name:literal)|+ $odds:ident $(($permille:literal))? $(=> $start:path)?;)*) => {
        const STARTS: &[(Habit, Start)] = &[$($((Habit::$id, $start),)?)*];
    };
}

record::habit_table!(starts);

/// Starts the tasks that a client host runs for the trial's user behaviors.
pub(crate) fn start_habits(setting: &Setting, host: u32) -> Vec<JoinHandle<()>> {
    let start = |(habit, start): &(Habit, Start)| {
        let mut tasks = Tasks { setting: setting.clone(), host, name: habit.row().name, handles: Vec::new() };
        start(&mut tasks);
        tasks.handles
    };
    STARTS.iter().filter(|(habit, _)| setting.has(*habit)).flat_map(start).collect()
}

/// The tasks of one user behavior on one client host. Tasks added with `user`, `actor` or `routine` run only on the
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

    /// Returns the random stream of the next task.
    fn random(&self) -> Random {
        stream(self.setting.seed, self.name, self.handles.len() as u32)
    }
}

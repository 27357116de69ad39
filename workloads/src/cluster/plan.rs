//! Chooses a user's next action, as a pure function of a seed and the responses so far.

use super::requests::ApiWrite;
use record::Answer;
use rt::random::Random;

/// Namespaces of the apps.
const NAMESPACES: [&str; 2] = ["default", "team-a"];

/// One in this many apps is never changed after its creation. Only such an app can test behaviour that takes longer
/// than the time between two changes.
const UNCHANGED_ONE_IN: u32 = 3;

/// An action of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Creates a Deployment and its Service, and a disruption budget for every other app.
    Create { app: u32, replicas: u32, version: u32 },
    /// Patches the number of replicas.
    Scale { app: u32, replicas: u32 },
    /// Rolls out another version. If `broken`, that version cannot run.
    Roll { app: u32, version: u32, broken: bool },
    /// Pauses or resumes a rollout.
    Pause { app: u32, paused: bool },
    /// Deletes the Deployment, its Service and its disruption budget.
    Delete { app: u32, foreground: bool },
    /// Switches between the strategies `RollingUpdate` and `Recreate`, or changes the limits of a rolling update.
    Strategy { app: u32, recreate: bool, surge: u32, unavailable: u32 },
}

/// The state of an app, as far as its user knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct App {
    number: u32,
    exists: bool,
    replicas: u32,
    version: u32,
    /// The last version that was not broken.
    good: u32,
    broken: bool,
    paused: bool,
}

/// Chooses the actions of one user.
#[derive(Clone, Debug)]
pub(crate) struct Planner {
    apps: Vec<App>,
    most_replicas: u32,
    random: Random,
}

/// Prefix of the names of apps.
const APP: &str = "app-";

/// Returns the name of an app's Deployment, Service and disruption budget.
pub fn app_name(app: u32) -> String {
    format!("{APP}{app}")
}

/// Returns the namespace of an app.
pub fn namespace_of(app: u32) -> &'static str {
    NAMESPACES[app as usize % NAMESPACES.len()]
}

/// Returns whether an app is never changed after its creation.
pub(crate) fn is_never_changed(app: u32) -> bool {
    app % UNCHANGED_ONE_IN == UNCHANGED_ONE_IN - 1
}

/// Returns whether the app with this name is never changed after its creation.
pub(crate) fn is_never_changed_by_name(name: &str) -> bool {
    name.strip_prefix(APP).and_then(|number| number.parse().ok()).is_some_and(is_never_changed)
}

/// Returns the namespaces that must be created before the apps.
pub(crate) fn namespaces() -> impl Iterator<Item = &'static str> {
    NAMESPACES.into_iter().filter(|name| *name != "default")
}

impl Planner {
    /// Returns the planner of a user who owns these apps, each with up to `most_replicas` pods.
    pub fn new(apps: impl IntoIterator<Item = u32>, most_replicas: u32, random: Random) -> Self {
        let apps = apps.into_iter().map(|number| App { number, ..App::default() }).collect();
        Self { apps, most_replicas: most_replicas.max(1), random }
    }

    /// Returns the user's next action, or `None` if all of the user's apps exist and are never changed.
    pub fn next(&mut self) -> Option<Action> {
        if let Some(new) = self.apps.iter().find(|app| !app.exists) {
            let (app, version) = (new.number, new.version + 1);
            return Some(Action::Create { app, replicas: self.replicas(), version });
        }
        let changing: Vec<&App> = self.apps.iter().filter(|app| !is_never_changed(app.number)).collect();
        if changing.is_empty() {
            return None;
        }
        let app = changing[self.random.below(changing.len() as u64) as usize].clone();
        let number = app.number;
        // Users tend to repair a broken or paused app soon.
        if app.broken && self.random.chance(500) {
            return Some(Action::Roll { app: number, version: app.good, broken: false });
        }
        if app.paused && self.random.chance(500) {
            return Some(Action::Pause { app: number, paused: false });
        }
        Some(match self.random.below(100) {
            0..=34 => self.scale(number),
            35..=64 => Action::Roll { app: number, version: app.version + 1, broken: false },
            65..=71 => Action::Roll { app: number, version: app.version + 1, broken: true },
            72..=77 => Action::Roll { app: number, version: app.good, broken: false },
            78..=84 => Action::Pause { app: number, paused: true },
            85..=92 => Action::Delete { app: number, foreground: self.random.chance(400) },
            _ => {
                let surge = self.random.below(3) as u32;
                let unavailable = if surge == 0 { 1 } else { self.random.below(3) as u32 };
                Action::Strategy { app: number, recreate: self.random.chance(250), surge, unavailable }
            }
        })
    }

    /// Returns an action that changes the size of an app.
    pub fn scale(&mut self, app: u32) -> Action {
        Action::Scale { app, replicas: self.replicas() }
    }

    /// Returns the actions that clean up the user's apps. Afterwards every app exists and none is paused. Two thirds of
    /// the broken ones are repaired, and a few others break now; these must be reported as past their progress
    /// deadline.
    pub fn tidy(&mut self) -> Vec<Action> {
        let apps = self.apps.clone();
        let mut actions = Vec::new();
        for app in apps {
            if !app.exists {
                let replicas = self.replicas();
                actions.push(Action::Create { app: app.number, replicas, version: app.version + 1 });
                continue;
            }
            if app.paused {
                actions.push(Action::Pause { app: app.number, paused: false });
            }
            if app.broken && self.random.chance(667) {
                actions.push(Action::Roll { app: app.number, version: app.good, broken: false });
            } else if self.random.chance(100) {
                actions.push(Action::Roll { app: app.number, version: app.version + 1, broken: true });
            }
        }
        actions
    }

    /// Updates the state from the combined response to all requests of `action`. Assumes that an action with an unknown
    /// outcome took effect; if it did not, the next response corrects the state.
    pub fn learn(&mut self, action: &Action, answer: &Answer) {
        let happened = !matches!(answer, Answer::Refused { .. });
        let Some(app) = self.apps.iter_mut().find(|app| app.number == action.app()) else { return };
        if let (Answer::Refused { code: 404, .. }, false) = (answer, matches!(action, Action::Create { .. })) {
            app.exists = false;
            return;
        }
        if let (Answer::Refused { code: 409, .. }, Action::Create { .. }) = (answer, action) {
            app.exists = true;
            return;
        }
        if !happened {
            return;
        }
        match action {
            Action::Create { replicas, version, .. } => {
                let number = app.number;
                *app = App {
                    number,
                    exists: true,
                    replicas: *replicas,
                    version: *version,
                    good: *version,
                    ..App::default()
                };
            }
            Action::Scale { replicas, .. } => app.replicas = *replicas,
            Action::Roll { version, broken, .. } => {
                (app.version, app.broken) = (app.version.max(*version), *broken);
                if !broken {
                    app.good = *version;
                }
            }
            Action::Pause { paused, .. } => app.paused = *paused,
            Action::Delete { .. } => app.exists = false,
            Action::Strategy { .. } => {}
        }
    }

    /// Chooses a random replica count: usually a few, sometimes zero or the maximum.
    fn replicas(&mut self) -> u32 {
        match self.random.below(20) {
            0 => 0,
            1 | 2 => self.most_replicas,
            _ => 1 + self.random.below(u64::from(self.most_replicas)) as u32,
        }
    }
}

impl Action {
    /// Returns the app that the action changes.
    pub fn app(&self) -> u32 {
        match self {
            Action::Create { app, .. }
            | Action::Scale { app, .. }
            | Action::Roll { app, .. }
            | Action::Pause { app, .. }
            | Action::Delete { app, .. }
            | Action::Strategy { app, .. } => *app,
        }
    }

    /// Returns the requests that the action consists of, in order.
    pub fn requests(&self) -> Vec<ApiWrite> {
        match self {
            Action::Create { app, replicas, version } => ApiWrite::create(*app, *replicas, *version),
            Action::Scale { app, replicas } => vec![ApiWrite::scale(*app, *replicas)],
            Action::Roll { app, version, broken } => ApiWrite::roll(*app, *version, *broken),
            Action::Pause { app, paused } => vec![ApiWrite::pause(*app, *paused)],
            Action::Delete { app, foreground } => ApiWrite::delete(*app, *foreground),
            Action::Strategy { app, recreate, surge, unavailable } => {
                vec![ApiWrite::strategy(*app, *recreate, *surge, *unavailable)]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn done() -> Answer {
        Answer::Ok { resource_version: 1 }
    }

    #[test]
    fn the_same_seed_and_responses_give_the_same_actions() {
        let play = |seed| {
            let mut planner = Planner::new([0, 1], 5, Random::from_seed(seed));
            let mut actions = Vec::new();
            for _ in 0..100 {
                let action = planner.next().unwrap();
                planner.learn(&action, &done());
                actions.push(action);
            }
            actions
        };
        assert_eq!(play(1), play(1));
        assert_ne!(play(1), play(2));
    }

    #[test]
    fn every_kind_of_action_is_generated_and_only_for_existing_apps() {
        let mut planner = Planner::new([7], 5, Random::from_seed(3));
        let mut kinds = BTreeSet::new();
        let mut exists = false;
        for _ in 0..300 {
            let action = planner.next().unwrap();
            assert_eq!(matches!(action, Action::Create { .. }), !exists, "{action:?}");
            planner.learn(&action, &done());
            kinds.insert(format!("{action:?}").split(' ').next().unwrap().to_owned());
            exists = !matches!(action, Action::Delete { .. });
        }
        assert_eq!(kinds.len(), 6, "{kinds:?}");
    }

    #[test]
    fn an_unchanged_app_is_only_created() {
        let mut planner = Planner::new([2, 3], 5, Random::from_seed(3));
        let mut of_it = Vec::new();
        for _ in 0..100 {
            let action = planner.next().unwrap();
            planner.learn(&action, &done());
            of_it.extend((action.app() == 2).then_some(action));
        }
        assert!(matches!(of_it[..], [Action::Create { .. }]), "{of_it:?}");
    }

    #[test]
    fn cleanup_leaves_all_apps_present_and_unpaused() {
        let mut planner = Planner::new([1, 2, 3], 5, Random::from_seed(5));
        for _ in 0..200 {
            let action = planner.next().unwrap();
            planner.learn(&action, &done());
        }
        for action in planner.tidy() {
            planner.learn(&action, &done());
        }
        assert!(planner.apps.iter().all(|app| app.exists && !app.paused));
    }

    #[test]
    fn a_missing_app_is_recreated_after_a_refused_change() {
        let mut planner = Planner::new([1], 5, Random::from_seed(5));
        planner.learn(&Action::Create { app: 1, replicas: 1, version: 1 }, &done());
        let gone = Answer::Refused { code: 404, reason: "NotFound".into() };
        planner.learn(&Action::Scale { app: 1, replicas: 2 }, &gone);
        assert!(matches!(planner.next(), Some(Action::Create { app: 1, .. })));
    }
}

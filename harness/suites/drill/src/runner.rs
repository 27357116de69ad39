//! The entry point: lists the cases, runs them on several threads, and puts the outcome together.
//!
//! **Invariant:** the outcome does not depend on the number of jobs, and a case gives the same run alone
//! (`a_finding_repeats_alone_and_with_any_number_of_jobs`).

use crate::application::Application;
use crate::course::Run;
use crate::drills::{UPGRADE, simulate};
use crate::settings::Settings;
use crate::workload::{Kind, Model};
use crate::{Case, Drill, Outcome, Subject, judge, remedy};
use rt::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// Number of seeds, and so of placements, unless the user asks for more.
pub const DEFAULT_SEEDS: u64 = 3;
/// Limit of runs, whose records are all kept in memory.
const MAX_RUNS: usize = 20_000;

/// The choice of runs.
#[derive(Clone, Debug)]
pub struct Options {
    pub drills: Vec<Drill>,
    pub seeds: Range<u64>,
    /// The only node or zone that is lost.
    pub target: Option<String>,
    /// Number of runs at a time.
    pub jobs: usize,
    /// True to search for remedies.
    pub remedies: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { drills: Drill::ALL.to_vec(), seeds: 1..1 + DEFAULT_SEEDS, target: None, jobs: 1, remedies: true }
    }
}

/// The number of finished runs in the current batch.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// `drills` or `remedies`.
    pub stage: &'static str,
    pub done: usize,
    pub total: usize,
}

/// The reason why drills have no outcome.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RunError {
    /// An object of the input is not admitted.
    #[error("the API server refuses {subject}: {message}")]
    Refused { subject: Subject, message: String },
    /// The options or settings do not fit the application.
    #[error("{0}")]
    Input(String),
    /// A bug in Seaworthy.
    #[error("the simulation failed: {0}")]
    Simulation(String),
}

impl From<client::Error> for RunError {
    fn from(error: client::Error) -> Self {
        Self::Simulation(error.to_string())
    }
}

/// Runs the drills of an application.
///
/// # Errors
/// See [`RunError`]. An application that does not come up is no error, but a finding.
pub fn run(
    application: &Application,
    settings: &Settings,
    options: &Options,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<Outcome, RunError> {
    let model = Arc::new(Model::new(application.clone(), settings.clone()));
    let runner = Runner { jobs: options.jobs, progress };
    let runs = runner.run_all("drills", &model, &cases(&model, options)?)?;
    let (seeds, groups) = (options.seeds.clone().count(), judge::group(judge::failures(&model, &runs)));
    let drills: BTreeSet<_> = runs.iter().filter_map(|run| run.case.drill).collect();
    let mut assumptions = assumptions(&model, options, &drills);
    if !drills.is_empty() {
        assumptions.extend(subjects_without_pods(&model, &runs[0])?);
    }
    let mut findings: Vec<_> = groups.iter().map(|group| judge::finding(&model, group, seeds)).collect();
    if options.remedies {
        let remedies = remedy::search(&runner, &model, &runs, &groups)?;
        if remedies.iter().flatten().map(|it| &it.summary).collect::<BTreeSet<_>>().len() > 1 {
            assumptions.push("The remedies were tried together.".to_owned());
        }
        findings.iter_mut().zip(remedies).for_each(|(finding, remedy)| finding.remedy = remedy);
    }
    Ok(Outcome {
        nodes: application.nodes.len(),
        zones: model.zones().len(),
        pods: runs[0].courses[..model.workloads.len()].iter().map(|it| it.replicas.max(it.wanted) as usize).sum(),
        runs: runs.len(),
        drills: drills.into_iter().collect(),
        findings,
        answers: judge::answers(&model, &runs, seeds),
        assumptions,
    })
}

/// Returns at least one case, ordered by drill.
fn cases(model: &Model, options: &Options) -> Result<Vec<Case>, RunError> {
    let refuse = |message: String| Err(RunError::Input(message));
    let (mut cases, mut places) = (Vec::new(), Vec::new());
    for drill in Drill::ALL.into_iter().filter(|drill| options.drills.contains(drill)) {
        let mut targets: Vec<Option<&str>> = match drill {
            Drill::NodeLoss => model.application.nodes.iter().map(|node| Some(node.name.as_str())).collect(),
            Drill::ZoneLoss if model.zones().len() < 2 => continue,
            Drill::ZoneLoss => model.zones().into_iter().map(Some).collect(),
            Drill::Drain | Drill::Rollout | Drill::BadRollout | Drill::ControlPlaneLoss | Drill::Storm => vec![None],
        };
        places.extend(targets.iter().flatten().copied());
        targets.retain(|it| it.is_none() || options.target.is_none() || *it == options.target.as_deref());
        for seed in options.seeds.clone().take_while(|_| !targets.is_empty()) {
            cases.extend(targets.iter().map(|it| Case { drill: Some(drill), seed, target: it.map(str::to_owned) }));
            if cases.len() > MAX_RUNS {
                return refuse(format!("these drills need more than {MAX_RUNS} runs; choose fewer seeds or drills"));
            }
        }
    }
    match options.target.as_deref().filter(|target| !places.contains(target)) {
        Some(_) if places.is_empty() => refuse("a target needs node-loss, or zone-loss and two zones".to_owned()),
        Some(target) => refuse(format!("no target is named {target:?}; targets are: {}", places.join(", "))),
        None if cases.is_empty() => {
            refuse("nothing to run: drills need a seed, and zone-loss needs two zones".to_owned())
        }
        None => Ok(cases),
    }
}

fn assumptions(model: &Model, options: &Options, drills: &BTreeSet<Drill>) -> Vec<String> {
    let mut sentences = Vec::new();
    if options.drills.contains(&Drill::ZoneLoss) && model.zones().len() < 2 {
        sentences.push("zone-loss was left out: the nodes are not in several zones.".to_owned());
    }
    if drills.contains(&Drill::NodeLoss) || drills.contains(&Drill::ZoneLoss) {
        sentences.push("Lost nodes are neither deleted nor replaced. Timeouts are Kubernetes' defaults.".to_owned());
    }
    if drills.contains(&Drill::Drain) {
        sentences.push(format!("A drain adds no node, and each drained node returns after {} s.", UPGRADE.as_secs()));
    }
    if drills.contains(&Drill::Drain) && model.workloads.iter().any(|it| it.kind == Kind::Pod) {
        sentences.push("Pods without a controller are evicted, which kubectl drain does only with --force.".to_owned());
    }
    if drills.contains(&Drill::BadRollout) {
        let mut sets = model.workloads.iter().filter(|it| it.kind == Kind::StatefulSet && it.rolls());
        let is_ordered = sets.any(|it| it.spec()["podManagementPolicy"] != "Parallel");
        let caveat =
            if is_ordered { " On Kubernetes, you must then also delete a StatefulSet's broken pod." } else { "" };
        sentences.push(format!("A bad rollout is undone once it makes no more progress.{caveat}"));
    }
    let fixed: Vec<_> = model.workloads.iter().filter(|it| !it.rolls()).map(|it| it.subject.to_string()).collect();
    if !fixed.is_empty() && (drills.contains(&Drill::Rollout) || drills.contains(&Drill::BadRollout)) {
        sentences.push(format!("Not rolled out, since a new template replaces no pods: {}.", fixed.join(", ")));
    }
    sentences
}

/// Returns a sentence about the subjects without pods, which an operator may create. Fails if that would let an
/// expectation, or the whole application, pass untested.
fn subjects_without_pods(model: &Model, run: &Run) -> Result<Option<String>, RunError> {
    let empty: Vec<_> = model.subjects().zip(&run.courses).filter(|(_, it)| it.replicas == 0).map(|it| it.0).collect();
    if empty.len() == run.courses.len() {
        return Err(RunError::Input("the application has no pods; check its replicas and node selectors".to_owned()));
    }
    let expected = model.settings.expectations.iter().filter(|it| !it.limits.ignore).filter_map(|it| it.target.clone());
    let mut expected = expected.map(|it| Subject { namespace: it.namespace, name: it.name, kind: it.kind });
    if let Some(subject) = expected.find(|subject| empty.contains(&subject)) {
        return Err(RunError::Input(format!(
            "{subject} has an expectation but no pods; check its selector or replicas"
        )));
    }
    let names: Vec<_> = empty.iter().map(ToString::to_string).collect();
    Ok((!names.is_empty()).then(|| format!("Without pods, and so not judged: {}.", names.join(", "))))
}

pub(crate) struct Runner<'a> {
    jobs: usize,
    progress: &'a (dyn Fn(Progress) + Sync),
}

impl Runner<'_> {
    /// Returns the runs of the cases in their order, or only the first in which the application does not come up.
    pub(crate) fn run_all(
        &self,
        stage: &'static str,
        model: &Arc<Model>,
        cases: &[Case],
    ) -> Result<Vec<Run>, RunError> {
        let (next, results) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
        let is_up = |run: &Run| run.case.drill.is_some() || run.stuck.is_empty();
        let work = || {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let Some(case) = cases.get(index) else { return };
                let result = simulate(model, case);
                // All earlier cases have begun, so the first of these results is the same for any number of jobs.
                if !result.as_ref().is_ok_and(is_up) {
                    next.store(cases.len(), Ordering::Relaxed);
                }
                let mut results = lock(&results);
                results.insert(index, result);
                (self.progress)(Progress { stage, done: results.len(), total: cases.len() });
            }
        };
        (self.progress)(Progress { stage, done: 0, total: cases.len() });
        std::thread::scope(|scope| {
            for _ in 0..self.jobs.max(1).min(cases.len()) {
                scope.spawn(work);
            }
        });
        let mut runs = Vec::new();
        for result in std::mem::take(&mut *lock(&results)).into_values() {
            match result? {
                run if is_up(&run) => runs.push(run),
                run => return Ok(vec![run]),
            }
        }
        Ok(runs)
    }
}

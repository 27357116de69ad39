//! The `steps` of a scenario or a shrunk trial: faults and changes of the application, in plain words.

mod fault;
mod modes;
mod targets;
mod time;

pub use fault::example_step;
pub use targets::Places;

use super::injection::inline;
use super::{InvalidSetting, SECOND_NS, SECONDS};
use crate::{Config, TimedChange, nearest};
use faults::{Fault, Ns};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::{Spanned, Table, Value};

/// The first id of the faults of steps, far above those of generated faults and of `[[strikes]]`.
const FIRST_ID: u32 = 2_000_000;
/// A step has a fault for its servers, and one for its nodes.
const IDS_PER_STEP: u32 = 2;
/// Most steps of a file, counting each repetition. Checkers compare faults in pairs.
const MAX_STEPS: u32 = 10_000;

/// The ids of one repetition of all steps. The upper half is for steps that are added to a shrunk trial.
const IDS_PER_ROUND: u32 = 100_000;

/// Time for which a fault may wait for its event, unless the file sets the length of the trial.
const WAIT_NS: Ns = 30 * SECOND_NS;
/// Maximum number of choices that an error lists.
const MAX_LISTED: usize = 12;

/// The key that says what a step does, with the other keys of such a change.
const VERBS: [(&str, &[&str]); 5] = [
    ("apply", &["broken"]),
    ("patch", &["with", "broken", "namespace"]),
    ("scale", &["replicas", "namespace"]),
    ("delete", &["namespace"]),
    ("drain", &["for"]),
];

/// A step with its place in the file.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(crate) struct WrittenStep(Spanned<BTreeMap<Spanned<String>, Value>>);

/// A step that changes the application, for the reader of its manifests.
#[derive(Clone, Debug)]
pub struct ChangeStep {
    pub change: TimedChange,
    /// Offset of the step in the file, in bytes.
    pub at: usize,
    pub namespace: Option<String>,
    /// The delay of each time that it happens, from the first.
    pub rounds_ns: Vec<Ns>,
    pub replicas: Option<u32>,
    pub patch: Option<Value>,
    /// True if the new pods never serve.
    pub is_broken: bool,
}

/// The keys and values of a step.
struct Step(Table);

/// An error in a step.
struct Problem {
    key: String,
    text: String,
}

impl Problem {
    fn at(key: &str) -> impl Fn(String) -> Self {
        move |text| Self { key: key.to_owned(), text }
    }
}

impl Step {
    fn get(&self, key: &str) -> Option<&Value> {
        self.0.get(key)
    }

    fn read<T>(&self, key: &str, parse: impl FnOnce(&Value) -> Result<T, String>) -> Result<Option<T>, Problem> {
        self.get(key).map(parse).transpose().map_err(|text| Problem::at(key)(format!("`{key}`: {text}")))
    }

    fn require<T>(&self, key: &str, parse: impl FnOnce(&Value) -> Result<T, String>) -> Result<T, Problem> {
        self.read(key, parse)?.ok_or_else(|| Problem::at(key)(format!("this step needs `{key}`")))
    }

    fn check_keys(&self, allowed: &[&str]) -> Result<(), Problem> {
        let Some(key) = self.0.keys().find(|key| !allowed.contains(&key.as_str())) else { return Ok(()) };
        let nearest = nearest(key, allowed).unwrap_or(&"");
        let text = format!("this step has no key `{key}`; the nearest is `{nearest}`; allowed: {}", allowed.join(", "));
        Err(Problem::at(key)(text))
    }

    /// Returns the verb of a change, or `None` for a fault.
    fn verb(&self) -> Result<Option<(&'static str, &'static [&'static str])>, Problem> {
        let verb = VERBS.into_iter().find(|(verb, _)| self.get(verb).is_some());
        if verb.is_some() || self.get("fault").is_some() {
            return Ok(verb);
        }
        let verbs = || ["fault"].into_iter().chain(VERBS.map(|(verb, _)| verb));
        let is_common = |key: &&String| ["at", "for", "target"].contains(&key.as_str());
        let key = self.0.keys().find(|key| !is_common(key)).map_or("", String::as_str);
        let hint =
            nearest(key, verbs()).filter(|_| !key.is_empty()).map(|it| format!("; the nearest to `{key}` is `{it}`"));
        let text = format!("a step needs one of {}{}", Vec::from_iter(verbs()).join(", "), hint.unwrap_or_default());
        Err(Problem::at(key)(text))
    }

    /// Returns the delay of each time that the step happens, from the first.
    fn rounds_ns(&self) -> Result<Vec<Ns>, Problem> {
        let for_ns = self.read("for", time::duration)?.unwrap_or(0);
        let rounds = self.read("repeat", |value| {
            let repeat = Step(value.as_table().ok_or("write it as { every = \"30s\", times = 10 }")?.clone());
            repeat.check_keys(&["every", "times"]).map_err(|it| it.text)?;
            let every_ns = repeat.require("every", time::duration).map_err(|it| it.text)?;
            let times = repeat.require("times", count).map_err(|it| it.text)?;
            if !(1..=MAX_STEPS).contains(&times) {
                return Err(format!("`times` is {times}; allowed: 1 to {MAX_STEPS}"));
            }
            if every_ns <= for_ns {
                return Err(format!("each time must end before the next; raise `every` above {}", time::text(for_ns)));
            }
            Ok((0..times).map(|round| every_ns.saturating_mul(round.into())).collect())
        })?;
        Ok(rounds.unwrap_or_else(|| vec![0]))
    }

    fn change(&self, number: u32, verb: &str) -> Result<TimedChange, Problem> {
        let (at_ns, range_ns) = self.require("at", time::range)?;
        let (object, for_ns) = (self.require(verb, text)?, self.read("for", time::duration)?);
        Ok(TimedChange { step: number, at_ns, range_ns, verb: verb.to_owned(), object, for_ns })
    }
}

impl WrittenStep {
    /// Calls `read` with the step, and locates its error.
    fn with<T>(&self, read: impl FnOnce(&Step) -> Result<T, Problem>) -> Result<T, InvalidSetting> {
        let pairs = self.0.get_ref();
        let step = Step(pairs.iter().map(|(key, value)| (key.get_ref().clone(), value.clone())).collect());
        read(&step).map_err(|Problem { key, text }| {
            let span = pairs.keys().find(|it| *it.get_ref() == key).map_or(self.0.span(), Spanned::span);
            InvalidSetting { at: span.start, text }
        })
    }

    /// Returns the time by which the step is over, or has begun if it never ends.
    pub(super) fn end_ns(&self) -> Result<Ns, InvalidSetting> {
        self.with(|step| {
            step.verb()?;
            let (from_ns, range_ns) = step.require("at", time::range)?;
            let for_ns = step.read("for", time::duration)?.unwrap_or(0);
            let last_round_ns = step.rounds_ns()?.pop().unwrap_or(0);
            let end_ns = (from_ns + range_ns).saturating_add(for_ns).saturating_add(last_round_ns);
            if end_ns > Ns::from(*SECONDS.end()) * SECOND_NS {
                return Err(Problem::at("at")(format!("a step must end within {} days", SECONDS.end() / 86_400)));
            }
            Ok(end_ns)
        })
    }

    /// Returns the time that the step may wait for an event.
    pub(super) fn wait_ns(&self) -> Ns {
        if self.0.get_ref().keys().any(|key| key.get_ref() == "when") { WAIT_NS } else { 0 }
    }

    pub(super) fn at(&self) -> usize {
        self.0.span().start
    }
}

/// Refuses more steps than a trial can handle.
pub(super) fn check_count(steps: &[WrittenStep]) -> Result<(), InvalidSetting> {
    let mut total = 0;
    for written in steps {
        total += written.with(Step::rounds_ns)?.len();
        if total > MAX_STEPS as usize {
            let text = format!("a scenario has at most {MAX_STEPS} steps, counting repetitions; split it");
            return Err(InvalidSetting { at: written.at(), text });
        }
    }
    Ok(())
}

/// Returns the steps that change the application.
pub(super) fn changes(steps: &[WrittenStep]) -> Result<Vec<ChangeStep>, InvalidSetting> {
    let read = |(number, written): (u32, &WrittenStep)| {
        written.with(|step| {
            let Some((verb, keys)) = step.verb()? else { return Ok(None) };
            step.check_keys(&[&["at", verb], keys, &["repeat"]].concat())?;
            let flag = |value: &Value| value.as_bool().ok_or(format!("{value} is neither true nor false"));
            Ok(Some(ChangeStep {
                change: step.change(number, verb)?,
                at: written.at(),
                namespace: step.read("namespace", text)?,
                rounds_ns: step.rounds_ns()?,
                replicas: step.read("replicas", count)?,
                patch: step.get("with").cloned(),
                is_broken: step.read("broken", flag)?.unwrap_or(false),
            }))
        })
    };
    (1..).zip(steps).map(read).filter_map(Result::transpose).collect()
}

/// The faults of a scenario's steps.
#[derive(Default)]
pub(super) struct Faults {
    pub(super) faults: Vec<Fault>,
    /// See [`crate::FaultRules::ranges`].
    pub(super) ranges: Vec<(u32, Ns)>,
}

pub(super) fn faults(steps: &[WrittenStep], config: &Config, places: &Places) -> Result<Faults, InvalidSetting> {
    let mut all = Faults::default();
    for (number, written) in (1..).zip(steps) {
        written.with(|step| {
            if step.verb()?.is_none() {
                let first = fault::of_scenario(step, FIRST_ID + IDS_PER_STEP * number, config, places)?;
                if step.get("repeat").is_some() && first.iter().any(Fault::outlasts) {
                    return Err(Problem::at("repeat")("a fault that never ends cannot repeat; add `for`".to_owned()));
                }
                for (round, delay_ns) in (0..).zip(step.rounds_ns()?) {
                    for mut fault in first.clone() {
                        fault.id += round * IDS_PER_ROUND;
                        fault.postpone(delay_ns);
                        all.faults.push(fault);
                    }
                }
                let (_, range_ns) = step.require("at", time::range)?;
                all.ranges.extend((range_ns > 0).then_some((number, range_ns)));
            }
            Ok(())
        })?;
    }
    Ok(all)
}

/// Returns the number of the step that a fault is from, if it is from one.
pub fn step_of(fault: &Fault) -> Option<u32> {
    Some(fault.id.checked_sub(FIRST_ID)? % IDS_PER_ROUND / IDS_PER_STEP)
}

/// Returns the faults and changes of a shrunk trial.
pub(crate) fn read_case(steps: &[WrittenStep]) -> Result<(Vec<Fault>, Vec<TimedChange>), InvalidSetting> {
    let (mut faults, mut changes) = (Vec::new(), Vec::new());
    // Steps that were added by hand get ids that no other has.
    for (id, written) in (FIRST_ID + IDS_PER_ROUND / 2..).zip(steps) {
        written.with(|step| {
            step.require("at", time::duration)?;
            match step.verb()? {
                Some((verb, keys)) => {
                    let duration = keys.iter().copied().filter(|key| *key == "for");
                    step.check_keys(&Vec::from_iter(["at", verb, "id"].into_iter().chain(duration)))?;
                    changes.push(step.change(step.require("id", count)?, verb)?);
                }
                None => faults.push(fault::of_case(step, id)?),
            }
            Ok(())
        })?;
    }
    Ok((faults, changes))
}

/// Returns a line for each step of a shrunk trial, with its id if `has_ids` is true.
pub(crate) fn write_case(faults: &[Fault], changes: &[TimedChange], has_ids: bool) -> Vec<String> {
    let id = |id: u32| has_ids.then(|| ("id", Value::from(id)));
    let mut changes = changes.iter().collect::<Vec<_>>();
    changes.sort_by_key(|it| std::cmp::Reverse((it.at_ns, it.step)));
    let change = |it: &TimedChange| {
        let pairs = [("at", time::text(it.at_ns).into()), (it.verb.as_str(), it.object.as_str().into())];
        line(pairs.into_iter().chain(it.for_ns.map(|ns| ("for", time::text(ns).into()))).chain(id(it.step)))
    };
    let mut lines = Vec::new();
    for fault in faults {
        lines.extend(std::iter::from_fn(|| changes.pop_if(|it| it.at_ns <= fault.when.earliest())).map(change));
        lines.push(line(fault::write(fault).into_iter().chain(id(fault.id))));
    }
    lines.extend(changes.into_iter().rev().map(change));
    lines
}

/// Returns a fault as a step on one line.
pub fn written_step(fault: &Fault) -> String {
    line(fault::write(fault).into_iter())
}

fn line<'a>(pairs: impl Iterator<Item = (&'a str, Value)>) -> String {
    format!("{{ {} }}", Vec::from_iter(pairs.map(|(key, value)| format!("{key} = {}", inline(&value)))).join(", "))
}

/// Returns the meaning of a word among some choices.
fn choice<T>(value: &Value, choices: Vec<(&str, T)>) -> Result<T, String> {
    let mut names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    if let Some((_, meaning)) = choices.into_iter().find(|(name, _)| value.as_str() == Some(name)) {
        return Ok(meaning);
    }
    names.sort_unstable();
    names.dedup();
    let Some(nearest) = nearest(value.as_str().unwrap_or_default(), &names) else {
        return Err("this fault has none; remove it".to_owned());
    };
    let all = if names.len() > MAX_LISTED {
        "the command `faults` lists all".to_owned()
    } else {
        format!("allowed: {}", names.join(", "))
    };
    Err(format!("there is no {value}; the nearest is {nearest:?}; {all}"))
}

fn text(value: &Value) -> Result<String, String> {
    value.as_str().map(str::to_owned).ok_or_else(|| format!("{value} is not a string; write one name in quotes"))
}

fn count(value: &Value) -> Result<u32, String> {
    value
        .as_integer()
        .and_then(|it| it.try_into().ok())
        .ok_or_else(|| format!("{value} is not a whole number from 0 on"))
}

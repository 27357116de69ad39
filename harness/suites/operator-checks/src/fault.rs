//! The faults of an operator that runs as a process: their names, and the list that follows from calm runs.
//!
//! A name has a step, a verb, an object and an occurrence, because the total number of writes differs from run to run.

mod order;

pub use order::most_different_first;

use crate::model::Model;
use crate::pattern::matches;
use crate::steps::Action;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Time for which `late` and `stale` hold back a watch, and `throttle` and `closed` refuse requests: long enough
/// for several reconciliations.
pub const DURATION: Duration = Duration::from_secs(3);

/// Maximum number of faults of one kind at equal writes of one step. Further writes mostly repeat a status update.
const MAX_OCCURRENCES: usize = 4;

/// Maximum number of faults at equal reads of one step: before and after a write. Further reads repeat those.
pub const MAX_READS: usize = 2;

/// Maximum age of an old list, in versions of an object. One that was created again was new, absent, terminating and
/// alive before.
const MAX_VERSIONS_BACK: usize = 4;

/// The verb of a command in a pod.
pub const EXEC: &str = "exec";

/// One fault of one trial: `KIND:STEP:VERB:Kind/namespace/name[/subresource]:OCCURRENCE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Fault {
    /// Number of the step, from 1. Step 0 is the start of the operator.
    pub step: usize,
    pub kind: Kind,
    pub verb: String,
    pub object: String,
    /// Number of the request among equal ones of the step, from 1. For [`Kind::Stale`], the number of versions back.
    pub occurrence: usize,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The write is performed, and the operator is killed before it gets the response.
    Kill,
    /// The write is not performed, and the operator gets status 500.
    Fail,
    /// The write is performed, and the operator gets status 504.
    Lost,
    /// From the write on, the watches of its kind are held back.
    Late,
    /// After the step, the operator restarts and lists an old version of the step's object.
    Stale,
    /// The operator gets no watch events during the step, and then restarts.
    Missed,
    /// The same as `Missed`, for the step and the next one.
    Coalesced,
    /// A get or list is not performed, and the operator gets status 500.
    Read,
    /// Another client changes the object just before a write that names its resource version.
    Conflict,
    /// From the write on, requests get status 429 for a while.
    Throttle,
    /// The operator gets no watch events during the step, and then the connections of its watches break.
    Cut,
    /// The same as `Cut`, but the watches end with status 410, and cannot be resumed.
    Gone,
    /// The same as `Cut`, but the watches end without an error, and requests get status 429 for a while.
    Closed,
}

impl Kind {
    /// The kinds that end the operator's watches.
    pub const OF_WATCHES: [Self; 3] = [Self::Cut, Self::Gone, Self::Closed];

    const ALL: [Self; 13] = [
        Self::Kill,
        Self::Fail,
        Self::Lost,
        Self::Late,
        Self::Stale,
        Self::Missed,
        Self::Coalesced,
        Self::Read,
        Self::Conflict,
        Self::Throttle,
        Self::Cut,
        Self::Gone,
        Self::Closed,
    ];

    /// Returns the first part of a fault's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Fail => "fail",
            Self::Lost => "lost",
            Self::Late => "late",
            Self::Stale => "stale",
            Self::Missed => "missed",
            Self::Coalesced => "coalesced",
            Self::Read => "read",
            Self::Conflict => "conflict",
            Self::Throttle => "throttle",
            Self::Cut => "cut",
            Self::Gone => "gone",
            Self::Closed => "closed",
        }
    }
}

/// The events of a calm run at which faults are possible.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Targets {
    /// The operator's writes that changed something, and its commands.
    pub writes: Vec<Call>,
    /// Its gets and lists, up to [`MAX_READS`] equal ones.
    pub reads: Vec<Call>,
    /// The steps that changed something and were followed by rest, by number.
    pub changes: BTreeMap<usize, Change>,
}

/// A request of the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub step: usize,
    pub verb: String,
    /// The stable title of the object.
    pub title: String,
    pub subresource: String,
    /// True for a write that requires a resource version.
    pub is_conditional: bool,
}

/// The change that a step made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Change {
    pub action: Action,
    pub title: String,
    /// True if the object had finalizers before the step.
    pub had_finalizers: bool,
    /// Number of the object's versions that ended in this step or the previous one. It is 0 if the operator's lists of
    /// the kind do not allow old data.
    pub old_versions: usize,
    /// True if the operator had a watch open.
    pub is_watched: bool,
}

/// Returns a title as a fault names it.
pub fn object_name(title: &str) -> String {
    title.replacen(' ', "/", 1)
}

impl Call {
    /// Returns the object and the subresource as a fault names them.
    pub fn object(&self, model: &Model) -> String {
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        format!("{}{slash}{}", object_name(&model.stable_title(&self.title)), self.subresource)
    }
}

/// Returns the faults that are possible in most calm runs, in the order of their steps.
pub fn list(runs: &[&Targets], model: &Model) -> Vec<Fault> {
    let mut votes: BTreeMap<Fault, usize> = BTreeMap::new();
    for fault in runs.iter().flat_map(|targets| at_calls(targets, model).into_iter().chain(at_steps(targets))) {
        *votes.entry(fault).or_default() += 1;
    }
    votes.into_iter().filter(|(_, votes)| 2 * votes > runs.len()).map(|(fault, _)| fault).collect()
}

fn at_calls(targets: &Targets, model: &Model) -> Vec<Fault> {
    let mut counts = BTreeMap::new();
    let mut faults = Vec::new();
    for call in targets.writes.iter().chain(&targets.reads) {
        let object = call.object(model);
        let count = counts.entry((call.step, &call.verb, object.clone())).or_insert(0);
        *count += 1;
        if *count > MAX_OCCURRENCES {
            continue;
        }
        let mut kinds = match call.verb.as_str() {
            "get" | "list" => vec![Kind::Read],
            EXEC => vec![Kind::Kill, Kind::Fail],
            _ if *count == 1 => vec![Kind::Kill, Kind::Fail, Kind::Lost, Kind::Late, Kind::Throttle],
            _ => vec![Kind::Kill, Kind::Fail, Kind::Lost, Kind::Late],
        };
        kinds.extend(call.is_conditional.then_some(Kind::Conflict));
        for kind in kinds {
            faults.push(Fault {
                step: call.step,
                kind,
                verb: call.verb.clone(),
                object: object.clone(),
                occurrence: *count,
            });
        }
    }
    faults
}

fn at_steps(targets: &Targets) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (&step, change) in &targets.changes {
        let object = object_name(&change.title);
        let fault = |kind, verb: &str, occurrence| Fault {
            step,
            kind,
            verb: verb.to_owned(),
            object: object.clone(),
            occurrence,
        };
        faults.extend((1..=change.old_versions.min(MAX_VERSIONS_BACK)).map(|back| fault(Kind::Stale, "list", back)));
        faults.push(fault(Kind::Missed, change.action.name(), 1));
        if change.is_watched {
            faults.extend(Kind::OF_WATCHES.map(|kind| fault(kind, change.action.name(), 1)));
        }
        // A finalizer keeps a deleted object until the operator has seen it.
        let can_be_hidden = !(change.action == Action::Delete && change.had_finalizers);
        let next = targets.changes.get(&(step + 1));
        if can_be_hidden && next.is_some_and(|next| next.title == change.title && next.action != Action::Delete) {
            faults.push(fault(Kind::Coalesced, change.action.name(), 1));
        }
    }
    faults
}

/// Returns the faults that match any of the patterns, or all without patterns. A pattern may be a kind. A complete name
/// counts even if it is not listed, because calm runs do not always have the same writes.
///
/// # Errors
/// A pattern matches nothing.
pub fn select(listed: Vec<Fault>, patterns: &[String]) -> Result<Vec<Fault>, String> {
    if patterns.is_empty() {
        return Ok(listed);
    }
    let mut selected = BTreeSet::new();
    for pattern in patterns {
        let is_match = |fault: &&Fault| fault.kind.name() == pattern || matches(pattern, &fault.to_string());
        let mut found: Vec<Fault> = listed.iter().filter(is_match).cloned().collect();
        if found.is_empty() {
            found.push(pattern.parse().map_err(|_| format!("no fault matches {pattern:?}; --list shows the faults"))?);
        }
        selected.extend(found);
    }
    Ok(selected.into_iter().collect())
}

impl Fault {
    /// Returns the kind of the object.
    pub fn object_kind(&self) -> &str {
        self.object.split('/').next().unwrap_or_default()
    }

    /// Describes the fault in a sentence.
    pub fn describe(&self) -> String {
        let Self { step, kind, verb, object, occurrence } = self;
        let number = if *occurrence > 1 { format!(" number {occurrence}") } else { String::new() };
        let write = format!("{verb}{number} of {object}");
        let delay = DURATION.as_secs();
        let what = match kind {
            Kind::Kill => format!("the operator was killed after its {write}"),
            Kind::Fail | Kind::Read => format!("the operator's {write} failed with status 500"),
            Kind::Lost => format!("the operator's {write} took effect, but it got status 504"),
            Kind::Late => format!("from the operator's {write} on, its watch of that kind was {delay} s late"),
            Kind::Stale => {
                let versions =
                    if *occurrence > 1 { format!("{occurrence} versions") } else { "one version".to_owned() };
                format!("the operator restarted, and saw {object} {versions} back for {delay} s")
            }
            Kind::Missed => format!("the operator got no event for the {write}, and restarted"),
            Kind::Coalesced => format!("the operator saw the {write} only together with step {}", step + 1),
            Kind::Conflict => format!("another client changed the object just before the operator's {write}"),
            Kind::Throttle => format!("from the operator's {write} on, its requests got status 429 for {delay} s"),
            Kind::Cut => format!("the operator's watches broke before they showed the {write}"),
            Kind::Gone => format!("the operator's watches ended with status 410 before they showed the {write}"),
            Kind::Closed => format!(
                "the operator's watches ended before they showed the {write}, and its requests got status 429 for \
                 {delay} s"
            ),
        };
        format!("In step {step}, {what}.")
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}:{}", self.kind.name(), self.step, self.verb, self.object, self.occurrence)
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            // The names of roles can contain colons.
            let (rest, occurrence) = text.rsplit_once(':')?;
            let [kind, step, verb, object] = rest.splitn(4, ':').collect::<Vec<_>>()[..] else { return None };
            Some(Self {
                step: step.parse().ok()?,
                kind: Kind::ALL.into_iter().find(|it| it.name() == kind)?,
                verb: verb.to_owned(),
                object: object.contains('/').then(|| object.to_owned())?,
                occurrence: occurrence.parse().ok().filter(|it| *it > 0)?,
            })
        };
        parse().ok_or_else(|| format!("{text:?} is not the name of a fault"))
    }
}

impl From<Fault> for String {
    fn from(fault: Fault) -> Self {
        fault.to_string()
    }
}

impl TryFrom<String> for Fault {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn write(verb: &str, title: &str, subresource: &str) -> Call {
        let [verb, title, subresource] = [verb, title, subresource].map(str::to_owned);
        Call { step: 1, verb, title, subresource, is_conditional: false }
    }

    fn names(faults: &[Fault]) -> String {
        faults.iter().map(|fault| format!("{fault}\n")).collect()
    }

    #[test]
    fn faults_are_at_the_writes_of_most_calm_runs() {
        let status = write("update", "Boat sea/a", "status");
        let usual = Targets { writes: vec![status.clone(), write(EXEC, "Pod sea/a-0", "")], ..Targets::default() };
        let rare = Targets { writes: vec![status.clone(), status], ..Targets::default() };
        expect![[r#"
            kill:1:exec:Pod/sea/a-0:1
            kill:1:update:Boat/sea/a/status:1
            fail:1:exec:Pod/sea/a-0:1
            fail:1:update:Boat/sea/a/status:1
            lost:1:update:Boat/sea/a/status:1
            late:1:update:Boat/sea/a/status:1
            throttle:1:update:Boat/sea/a/status:1
        "#]]
        .assert_eq(&names(&list(&[&usual, &rare, &usual], &Model::default())));
    }

    #[test]
    fn reads_fail_and_only_conditional_writes_conflict() {
        let blind = write("patch", "Boat a", "");
        let writes = vec![blind.clone(), Call { is_conditional: true, ..blind }];
        let targets = Targets { writes, reads: vec![write("get", "Boat a", "")], ..Targets::default() };
        let faults = select(list(&[&targets], &Model::default()), &["read", "conflict"].map(str::to_owned));
        assert_eq!(names(&faults.unwrap()), "read:1:get:Boat/a:1\nconflict:1:patch:Boat/a:2\n");
    }

    #[test]
    fn steps_can_be_missed_unless_a_finalizer_waits_for_the_operator() {
        let change = |action, old_versions| Change {
            action,
            title: "Boat a".to_owned(),
            had_finalizers: true,
            old_versions,
            is_watched: action == Action::Delete,
        };
        let changes = [(Action::Create, 0), (Action::Patch, 2), (Action::Delete, 0), (Action::Create, 0)];
        let changes = (1..).zip(changes.map(|(action, old_versions)| change(action, old_versions))).collect();
        expect![[r#"
            missed:1:create:Boat/a:1
            coalesced:1:create:Boat/a:1
            stale:2:list:Boat/a:1
            stale:2:list:Boat/a:2
            missed:2:patch:Boat/a:1
            missed:3:delete:Boat/a:1
            cut:3:delete:Boat/a:1
            gone:3:delete:Boat/a:1
            closed:3:delete:Boat/a:1
            missed:4:create:Boat/a:1
        "#]]
        .assert_eq(&names(&list(&[&Targets { changes, ..Targets::default() }], &Model::default())));
    }

    #[test]
    fn faults_are_selected_by_kind_pattern_or_name() {
        let listed = ["kill:1:create:Role/sea/a:b:1", "fail:2:patch:Boat/a:1"].map(|name| name.parse().unwrap());
        let select = |pattern: &str| select(listed.to_vec(), &[pattern.to_owned()]).map(|faults| names(&faults));
        assert_eq!(select("kill").unwrap(), "kill:1:create:Role/sea/a:b:1\n");
        assert_eq!(select("*:2:*").unwrap(), "fail:2:patch:Boat/a:1\n");
        assert_eq!(select("lost:3:delete:Boat/a:2").unwrap(), "lost:3:delete:Boat/a:2\n");
        assert_eq!(select("kil").unwrap_err(), "no fault matches \"kil\"; --list shows the faults");
    }
}

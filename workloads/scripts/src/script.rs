//! Scripts and their text format, which is described in stories/README.md.

use crate::{Error, kinds};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// Maximum size of a script file, far above that of any handwritten script.
const MAX_BYTES: usize = 4 << 20;
/// Maximum number of nodes. Scripts are meant for small clusters.
const MAX_NODES: usize = 9;
/// Maximum duration of a `sleep`: longer than any controller timer.
const MAX_SLEEP_S: u64 = 7200;

/// A sequence of steps on a cluster with a few nodes. The cluster settles after each step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    /// The title of a handwritten script, or the seed of a generated one.
    pub name: String,
    /// The number of nodes, which are named `$story-n1` and so on.
    pub nodes: usize,
    /// The steps, numbered from 1. Step 0 creates the namespace and the nodes.
    pub steps: Vec<Step>,
}

/// Actions that run back to back, without waiting for the cluster to settle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The actions, in order.
    pub actions: Vec<Action>,
}

/// One action, written `VERB KIND/NAME: BODY`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Action {
    /// The operation.
    pub verb: Verb,
    /// A key of [`kinds::all`]. Empty for `backup`, `restore` and `sleep`.
    pub kind: String,
    /// A name, or a pattern such as `web-*:1` for existing objects.
    pub name: String,
    /// The argument of the verb, or null.
    pub body: Value,
}

/// The operation of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Creates the default object of the kind, modified by the body.
    Create,
    /// Sends the same object as `Create`, by server-side apply with force.
    Apply,
    /// Sends a strategic merge patch.
    Patch,
    /// Sends a JSON merge patch, which replaces lists.
    Merge,
    /// Merges the body into the object, and sends the result as an update.
    Replace,
    /// Patches the status.
    Status,
    /// Sets the number of replicas through the scale subresource.
    Scale,
    /// Patches the resources of pods through the resize subresource.
    Resize,
    /// Deletes objects. The body has the options.
    Delete,
    /// Deletes the collection of a namespaced kind. The name is a label selector, or empty.
    Clear,
    /// Evicts pods.
    Evict,
    /// Sets the mode of pods or nodes.
    Turn,
    /// Saves the objects of the listed kinds.
    Backup,
    /// Creates the saved objects of the listed kinds.
    Restore,
    /// Waits for a number of seconds.
    Sleep,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(rename = "report")]
    _report: Option<String>,
    nodes: Option<usize>,
    steps: Vec<Value>,
}

impl Script {
    /// Parses a file of scripts, and returns them in the order of their names.
    ///
    /// # Errors
    /// Returns `Invalid` with the script, the step and the mistake.
    pub fn parse(text: &str) -> Result<Vec<Script>, Error> {
        let (file, _) = api::yaml::parse(text.as_bytes(), MAX_BYTES).map_err(|it| Error::Invalid(it.to_string()))?;
        let file: BTreeMap<String, Written> = serde_json::from_value(file)
            .map_err(|error| Error::Invalid(format!("expected names of scripts, each with `steps`: {error}")))?;
        let script = |(name, written): (String, Written)| {
            let nodes = written.nodes.unwrap_or(1);
            if nodes > MAX_NODES {
                return Err(Error::Invalid(format!("{name}: {nodes} nodes are too many; use at most {MAX_NODES}")));
            }
            let steps = written.steps.iter().zip(1..).map(|(step, number)| {
                let actions = step.as_array().map_or(std::slice::from_ref(step), Vec::as_slice);
                let actions = actions.iter().map(Action::parse).collect::<Result<_, _>>();
                Ok(Step { actions: actions.map_err(|why| Error::Invalid(format!("{name}, step {number}: {why}")))? })
            });
            Ok(Script { steps: steps.collect::<Result<_, Error>>()?, name, nodes })
        };
        file.into_iter().map(script).collect()
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let none = if self.steps.is_empty() { " []" } else { "" };
        writeln!(f, "{}:\n  nodes: {}\n  steps:{none}", Value::from(self.name.as_str()), self.nodes)?;
        for step in &self.steps {
            match step.actions.iter().map(Action::to_string).collect::<Vec<_>>().as_slice() {
                [] => writeln!(f, "  - []")?,
                [action] => writeln!(f, "  - {action}")?,
                actions => writeln!(f, "  - - {}", actions.join("\n    - "))?,
            }
        }
        Ok(())
    }
}

impl From<Action> for Step {
    fn from(action: Action) -> Self {
        Self { actions: vec![action] }
    }
}

impl Action {
    /// Creates an action.
    pub fn new(verb: Verb, kind: &str, name: &str, body: Value) -> Self {
        Self { verb, kind: kind.to_owned(), name: name.to_owned(), body }
    }

    /// Returns the text before the body, such as `delete Pod/a`.
    pub fn title(&self) -> String {
        let verb = format!("{:?}", self.verb).to_lowercase();
        if self.kind.is_empty() { verb } else { format!("{verb} {}/{}", self.kind, self.name) }
    }

    fn parse(written: &Value) -> Result<Self, String> {
        let only = written.as_object().filter(|map| map.len() == 1).and_then(|map| map.iter().next());
        let (title, body) = only.ok_or("expected `VERB KIND/NAME: BODY`, or a list of such actions")?;
        let (verb, target) = title.split_once(' ').unwrap_or((title, ""));
        let verb: Verb = serde_json::from_value(verb.into()).map_err(|it| it.to_string().replace("variant", "verb"))?;
        let (kind, name) = target.split_once('/').unwrap_or((target, ""));
        if !matches!(verb, Verb::Backup | Verb::Restore | Verb::Sleep) {
            kinds::get(kind).map_err(|error| error.to_string())?;
        }
        let (fits, expected) = match verb {
            Verb::Sleep => (body.as_u64().is_some_and(|it| it <= MAX_SLEEP_S), "seconds, up to two hours"),
            Verb::Scale => (body.is_i64(), "a number of replicas"),
            Verb::Turn => (body.is_string(), "a mode"),
            Verb::Backup | Verb::Restore => (body.is_array(), "a list of kinds"),
            Verb::Patch | Verb::Merge | Verb::Replace | Verb::Status | Verb::Resize => (body.is_object(), "fields"),
            Verb::Create | Verb::Apply | Verb::Delete | Verb::Clear | Verb::Evict => {
                (body.is_object() || body.is_null(), "fields or nothing")
            }
        };
        if fits { Ok(Self::new(verb, kind, name, body.clone())) } else { Err(format!("`{title}` takes {expected}")) }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.body.is_null() { write!(f, "{}:", self.title()) } else { write!(f, "{}: {}", self.title(), self.body) }
    }
}

/// Returns the scripts in stories/, named `FILE: TITLE`.
pub fn stories() -> Vec<Script> {
    macro_rules! files {
        ($($name:ident)*) => {
            [$((stringify!($name), include_str!(concat!("../stories/", stringify!($name), ".yaml")))),*]
        };
    }
    let files = files!(
        autoscaler budget cronjob daemonset deployment endpoints garbage job migration quota scheduler statefulset
        storage
    );
    let of_file = |(file, text): (&'static str, &str)| {
        let scripts = Script::parse(text).expect("a test parses the stories");
        scripts.into_iter().map(move |script| Script { name: format!("{file}: {}", script.name), ..script })
    };
    files.into_iter().flat_map(of_file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_story_parses_to_itself() {
        for story in stories() {
            assert_eq!(Script::parse(&story.to_string()), Ok(vec![story]));
        }
    }

    #[test]
    fn errors_name_the_mistake() {
        for (step, expected) in [
            ("{make Pod/a: {}}", "a, step 1: unknown verb `make`"),
            ("{create Pot/a: {}}", "unknown kind \"Pot\""),
            ("{sleep: long}", "takes seconds"),
            ("{create Pod/a: {}, sleep: 1}", "or a list"),
        ] {
            let error = Script::parse(&format!("a: {{steps: [{step}]}}")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}

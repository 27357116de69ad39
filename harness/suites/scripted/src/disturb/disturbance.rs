//! Disturbances as data, and the order in which a search tries them.

use rt::random::Random;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The component of the script's own requests.
pub(super) const USER: &str = "user";
/// The resource of all calls to a container runtime.
pub(super) const RUNTIME: &str = "runtime";
/// The verbs of watch events.
pub(super) const EVENTS: [&str; 3] = ["ADDED", "MODIFIED", "DELETED"];

/// Factor by which disturbances that nearly every script has, such as those of runtime calls, are chosen less often.
const ROUTINE_WEIGHT: usize = 12;
/// Factor by which long holds are chosen less often, because they cost several times as much as other runs.
const LONG_WEIGHT: usize = 100;

/// One change to one call. It names no object, so it still applies after a script has been shrunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disturbance {
    /// Index into the steps of the script.
    pub step: usize,
    pub(super) call: Call,
    /// Position among the equal calls of the step, from 1.
    pub(super) nth: usize,
    pub(super) effect: Effect,
}

/// A request, a watch event or a call of a container runtime.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Call {
    /// The user agent and its node, such as `kubelet@n1`.
    pub component: String,
    pub verb: String,
    /// A plural with its subresource, such as `pods.status`, or [`RUNTIME`].
    pub resource: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Effect {
    Refuse,
    LoseResponse,
    RestartBefore,
    RestartAfter,
    Stale,
    Hold,
    HoldTwo,
    HoldCommit,
    Expire,
    HoldLong,
}

/// Each effect with its name and description, in the order of the variants.
const EFFECTS: [(Effect, &str, &str); 10] = [
    (Effect::Refuse, "refuse", "fails without an effect"),
    (Effect::LoseResponse, "lose-response", "has its effect, but times out"),
    (Effect::RestartBefore, "restart-before", "is lost in a restart of that component"),
    (Effect::RestartAfter, "restart-after", "has its effect, and that component restarts"),
    (Effect::Stale, "stale", "reaches an API server whose copy of the store lags"),
    (Effect::Hold, "hold", "is held back over the next step"),
    (Effect::HoldTwo, "hold-two", "is held back over the next two steps"),
    (Effect::HoldCommit, "hold-commit", "is decided before the next step, and committed after it"),
    (Effect::Expire, "expire", "is held back over the next step, until it has timed out or its watch has expired"),
    (Effect::HoldLong, "hold-long", "is held back over the next step and 20 more minutes"),
];

impl Effect {
    /// Returns the number of later steps over which the call is held back.
    pub fn held_steps(self) -> usize {
        match self {
            Self::Refuse | Self::LoseResponse | Self::RestartBefore | Self::RestartAfter | Self::Stale => 0,
            Self::Hold | Self::HoldCommit | Self::Expire | Self::HoldLong => 1,
            Self::HoldTwo => 2,
        }
    }
}

impl Call {
    /// Returns the number, from 0, of the node whose process makes the call.
    pub(super) fn node(&self) -> Option<u32> {
        simcluster::node_number(self.component.split_once('@')?.1)
    }

    pub(crate) fn is_event(&self) -> bool {
        EVENTS.contains(&self.verb.as_str())
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self.verb.as_str(), "get" | "list")
    }

    fn is_api_write(&self) -> bool {
        !self.is_event() && !self.is_read() && self.resource != RUNTIME
    }

    fn plural(&self) -> &str {
        self.resource.split('.').next().unwrap_or_default()
    }

    fn allows(&self, effect: Effect) -> bool {
        let is_request = !self.is_event() && self.resource != RUNTIME;
        let is_write = !self.is_event() && !self.is_read();
        // A script does not retry, neither after an error nor after a conflict.
        let retries = self.component != USER;
        match effect {
            Effect::Stale => is_request,
            Effect::HoldCommit => self.is_api_write() && (retries || self.verb != "update"),
            Effect::LoseResponse | Effect::RestartAfter => retries && is_write,
            Effect::Refuse | Effect::RestartBefore => retries,
            Effect::Hold | Effect::HoldTwo | Effect::Expire | Effect::HoldLong => retries,
        }
    }
}

/// Returns all disturbances of each step's calls, in a seeded random order that favours rare calls.
pub(super) fn rarest_first(steps: &[Vec<Call>], seed: u64) -> Vec<Disturbance> {
    let (mut random, mut all) = (Random::from_seed(seed), Vec::new());
    let totals = tally(steps.iter().flatten());
    for (step, calls) in steps.iter().enumerate() {
        for (call, count) in tally(calls) {
            for (effect, ..) in EFFECTS.into_iter().filter(|(effect, ..)| call.allows(*effect)) {
                let weight = match effect {
                    Effect::HoldLong => LONG_WEIGHT * totals[call],
                    _ if races(steps, step, call, effect) => count * count,
                    Effect::Refuse | Effect::LoseResponse | Effect::RestartAfter if call.is_api_write() => totals[call],
                    _ => ROUTINE_WEIGHT * totals[call],
                };
                for nth in 1..=count {
                    all.push((
                        random.below((weight as u64) << 20),
                        Disturbance { step, call: call.clone(), nth, effect },
                    ));
                }
            }
        }
    }
    all.sort_by_key(|(rank, _)| *rank);
    all.into_iter().map(|(_, disturbance)| disturbance).collect()
}

fn tally<'a>(calls: impl IntoIterator<Item = &'a Call>) -> BTreeMap<&'a Call, usize> {
    let mut counts = BTreeMap::new();
    calls.into_iter().for_each(|call| *counts.entry(call).or_default() += 1);
    counts
}

/// Returns true if the effect moves the call past a step that probably does not commute with it.
fn races(steps: &[Vec<Call>], step: usize, call: &Call, effect: Effect) -> bool {
    let calls = |step: usize| steps.get(step).into_iter().flatten();
    let user_writes = |step| calls(step).any(|it| it.component == USER && it.plural() == call.plural());
    let last = step + effect.held_steps();
    match effect {
        Effect::Stale => call.component == USER && step.checked_sub(1).is_some_and(user_writes),
        Effect::HoldCommit => call.component == USER && user_writes(last),
        // The component acts on a user's change before it has seen an earlier change to another resource.
        Effect::Hold if call.is_event() => {
            let acts = calls(last).any(|it| it.component == call.component && it.is_api_write());
            acts && user_writes(step) && !user_writes(last)
        }
        Effect::Hold | Effect::HoldTwo => call.is_api_write() && (step + 1..=last).all(user_writes),
        Effect::Refuse | Effect::LoseResponse | Effect::RestartBefore | Effect::RestartAfter => false,
        Effect::Expire | Effect::HoldLong => false,
    }
}

impl Disturbance {
    /// Describes the disturbance in a sentence.
    pub fn describe(&self) -> String {
        let Self { step, call: call @ Call { component, verb, resource }, nth, effect } = self;
        let what = match resource.as_str() {
            RUNTIME => format!("runtime call `{verb}`"),
            _ if call.is_event() => format!("watch event `{verb} {resource}`"),
            _ => format!("request `{verb} {resource}`"),
        };
        format!("In step {}, {what} number {nth} of {component} {}.", step + 1, EFFECTS[*effect as usize].2)
    }
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step, call: Call { component, verb, resource }, nth, effect } = self;
        write!(f, "{}:{component}:{verb}:{resource}:{nth}:{}", step + 1, EFFECTS[*effect as usize].1)
    }
}

impl FromStr for Disturbance {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let [step, component, verb, resource, nth, name] = text.split(':').collect::<Vec<_>>()[..] else {
            return Err(format!("{text:?} is not of the form STEP:COMPONENT:VERB:RESOURCE:NUMBER:EFFECT"));
        };
        let number = |word: &str| {
            let parsed = word.parse::<u16>().ok().filter(|number| *number > 0);
            parsed.map(usize::from).ok_or_else(|| format!("{word:?} in {text:?} is not a number from 1 to 65535"))
        };
        let call = Call { component: component.to_owned(), verb: verb.to_owned(), resource: resource.to_owned() };
        let allowed: Vec<_> = EFFECTS.into_iter().filter(|(effect, ..)| call.allows(*effect)).collect();
        let Some(&(effect, ..)) = allowed.iter().find(|row| row.1 == name) else {
            let names: Vec<_> = allowed.iter().map(|row| row.1).collect();
            return Err(format!("{name:?} is no effect for this call; use one of {}", names.join(", ")));
        };
        Ok(Self { step: number(step)? - 1, call, nth: number(nth)?, effect })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps() -> Vec<Vec<Call>> {
        let call = |verb: &str| Call { component: "kubelet@n1".into(), verb: verb.into(), resource: "pods".into() };
        vec![vec![call("patch"); 9], vec![call("patch"), call("delete")]]
    }

    #[test]
    fn every_disturbance_comes_once_and_parses_from_its_text() {
        let all: BTreeMap<_, _> = rarest_first(&steps(), 1).into_iter().map(|it| (it.to_string(), it)).collect();
        assert_eq!(all.len(), 11 * EFFECTS.len());
        for (text, disturbance) in all {
            assert_eq!(text.parse(), Ok(disturbance));
        }
    }

    #[test]
    fn rare_calls_come_first() {
        // One call in eleven is a deletion.
        let rare = (0..100).filter(|seed| rarest_first(&steps(), *seed)[0].call.verb == "delete").count();
        assert!(rare > 30, "{rare}");
    }

    #[test]
    fn an_error_names_the_wrong_part() {
        let error = |text: &str| text.parse::<Disturbance>().expect_err("invalid");
        assert!(error("1:user").contains("STEP:COMPONENT"));
        assert!(error("0:user:patch:pods:1:stale").starts_with("\"0\""));
        assert!(error("1:user:patch:pods:1:refuse").ends_with("stale, hold-commit"));
    }
}

//! Reads a fault from its step, and writes it as one.

use super::modes::{component, modes, parameters};
use super::{Problem, Step, choice, targets, time};
use crate::Config;
use crate::scenario::action::{self, HostClass};
use crate::scenario::injection::inline;
use crate::scenario::{Places, SECOND_NS, check_kind_applies};
use faults::{Actor, Cut, FOREVER_NS, Fault, FaultAction, Kind, Ns, SHUTDOWN_NS, Target, Trigger};
use toml::{Table, Value};

const KEYS: [&str; 7] = ["at", "fault", "target", "for", "mode", "component", "when"];

/// The word for any partition. Its kind follows from its mode and its target.
const PARTITION: &str = "partition";
const PARTITIONS: [Kind; 5] =
    [Kind::PartitionOne, Kind::PartitionOneWay, Kind::PartitionBridge, Kind::PartitionRing, Kind::NodePartition];

const ACTORS: [(&str, Actor); 4] = [
    ("control-plane", Actor::ControlPlane),
    ("scheduler", Actor::Scheduler),
    ("agent", Actor::Agent),
    ("proxy", Actor::Proxy),
];

/// Returns the faults of a scenario's step: two if it hits both servers and nodes. Their ids are `id` and the next.
pub(super) fn of_scenario(step: &Step, id: u32, config: &Config, places: &Places) -> Result<Vec<Fault>, Problem> {
    let candidates = candidates(step, &["repeat"], &|word| places.target(word))?;
    let names_zone = step.get("target").is_some_and(|it| it.to_string().contains(targets::ZONE));
    let mut results = candidates.into_iter().map(|fault| {
        check_kind_applies(fault.kind, config).map_err(Problem::at("fault"))?;
        let parts = parts(&fault, names_zone, config).into_iter().zip(id..);
        parts.map(|(target, id)| aimed(step, Fault { id, ..fault.clone() }, target, config)).collect()
    });
    // Without `component`, the first that the target runs is meant.
    let first: Result<Vec<Fault>, Problem> = results.next().expect("a step without a candidate is refused");
    first.or_else(|problem| results.find(Result::is_ok).unwrap_or(Err(problem)))
}

/// Returns the fault of a step that [`write`] wrote. Its hosts need not exist, since shrinking removes some.
pub(super) fn of_case(step: &Step, default_id: u32) -> Result<Fault, Problem> {
    let target = |word: &str| {
        targets::parse(word)?.ok_or_else(|| format!("there is no target {word:?}; name hosts as in \"s1\" or \"n1\""))
    };
    let id = step.read("id", super::count)?.unwrap_or(default_id);
    Ok(Fault { id, ..candidates(step, &["id"], &target)?.remove(0) })
}

/// Returns the faults that a step could mean, most likely first.
fn candidates(
    step: &Step,
    other_keys: &[&str],
    target_of: &dyn Fn(&str) -> Result<Target, String>,
) -> Result<Vec<Fault>, Problem> {
    let partitions = if step.get("from").is_some() { vec![Kind::PartitionBetween] } else { PARTITIONS.into() };
    let names = Kind::TABLE.iter().map(|kind| (kind.name(), vec![*kind])).chain([(PARTITION, partitions)]);
    let kinds = step.require("fault", |value| choice(value, names.collect()))?;
    let mut all: Vec<_> = kinds.iter().flat_map(|kind| modes(*kind).into_iter().map(move |it| (*kind, it))).collect();
    let mode = step.read("mode", |value| choice(value, all.iter().map(|(_, (mode, _))| (*mode, *mode)).collect()))?;
    let mode = mode.unwrap_or(all[0].1.0);
    all.retain(|(_, (name, _))| *name == mode);
    let components: Vec<String> = all.iter().filter_map(|(_, (_, action))| component(action)).collect();
    if let Some(name) =
        step.read("component", |value| choice(value, components.iter().map(|it| (&**it, it)).collect()))?
    {
        all.retain(|(_, (_, action))| component(action).as_ref() == Some(name));
    }
    let when = trigger(step)?;
    let fault = |(kind, (_, mut what)): (Kind, (&str, FaultAction))| {
        let mut own: Vec<&str> = parameters(&mut what).iter().map(|(key, _)| *key).collect();
        if let FaultAction::Partition { cut: Cut::Between(others), .. } = &mut what {
            own.push("from");
            *others = step.require("from", |value| {
                let named = Some(read_target(value, target_of)?).filter(action::is_named);
                named.ok_or_else(|| format!("it takes hosts and zones by name; make {value} the `target` instead"))
            })?;
        }
        step.check_keys(&[&KEYS[..], other_keys, &own].concat())?;
        for (key, parameter) in parameters(&mut what) {
            step.read(key, |value| parameter.set(value))?;
        }
        if let FaultAction::Call { call, .. } = &mut what
            && step.get("error").is_none()
        {
            call.choose_error();
        }
        match what.target_mut() {
            Some(target) => *target = step.require("target", |value| read_target(value, target_of))?,
            None => drop(step.read("target", |_| Err::<(), _>(format!("{} has no target; remove it", kind.name())))?),
        }
        let default_ns = if what.happens_once() { 0 } else { FOREVER_NS };
        let for_ns = step.read("for", time::duration)?.unwrap_or(default_ns);
        Ok(Fault { id: 0, kind, when: when.clone(), for_ns, what })
    };
    all.into_iter().map(fault).collect()
}

fn read_target(value: &Value, target_of: &dyn Fn(&str) -> Result<Target, String>) -> Result<Target, String> {
    let one =
        |value: &Value| target_of(value.as_str().ok_or(format!("{value} is not a name such as \"s1\" or \"n1\""))?);
    match value {
        Value::Array(words) => targets::union(words.iter().map(one).collect::<Result<_, _>>()?),
        word => one(word),
    }
}

fn trigger(step: &Step) -> Result<Trigger, Problem> {
    let (from, _) = step.require("at", time::range)?;
    let event = |value: &Value| {
        let example = "write { mark = \"vote granted\" } or { before = \"scheduler\" }";
        let when = Step(value.as_table().ok_or(example)?.clone());
        event(&when, from).map_err(|problem| problem.text)?.ok_or_else(|| example.to_owned())
    };
    Ok(step.read("when", event)?.unwrap_or(Trigger::At(from)))
}

fn event(when: &Step, from: Ns) -> Result<Option<Trigger>, Problem> {
    if let Some(mark) = when.read("mark", super::text)? {
        when.check_keys(&["mark", "delay"])?;
        return Ok(Some(Trigger::Marked { from, mark, delay_ns: when.read("delay", time::duration)?.unwrap_or(0) }));
    }
    let before = when.get("before").is_some();
    let moment = if before { "before" } else { "after" };
    let Some(of) = when.read(moment, |value| choice(value, ACTORS.into()))? else { return Ok(None) };
    when.check_keys(&[moment, "nth", "index"])?;
    let nth = when.read("nth", super::count)?.unwrap_or(1);
    let index = when.read("index", super::count)?.unwrap_or(0).into();
    Ok(Some(Trigger::Effect { from, nth, index, before, of }))
}

/// Splits a target of servers and nodes, because the checkers expect a fault to hit one class of hosts. The side of a
/// network fault stays whole. Of a zone, only the hosts that the fault can hit are kept.
fn parts(fault: &Fault, names_zone: bool, config: &Config) -> Vec<Target> {
    use FaultAction::{Delay, Hold, Loss, Partition, Rate};
    let whole = fault.what.target();
    let Target::Hosts { members, nodes } = whole else { return vec![whole.clone()] };
    let hits = |class| !names_zone || action::check_target(&fault.what, class, config).is_ok();
    let members = if let [member] = members[..] { Target::Member(member) } else { Target::Members(members.clone()) };
    let nodes = Target::Nodes(nodes.clone());
    let is_of_links = matches!(fault.what, Partition { .. } | Loss { .. } | Delay { .. } | Rate { .. } | Hold { .. });
    if names_zone && fault.kind.is_of_nodes() {
        vec![nodes]
    } else if !hits(HostClass::Node) {
        vec![members]
    } else if !hits(HostClass::Member) {
        vec![nodes]
    } else if is_of_links {
        vec![whole.clone()]
    } else {
        vec![members, nodes]
    }
}

/// Aims a fault at a target, and checks that it can have an effect.
fn aimed(step: &Step, mut fault: Fault, target: Target, config: &Config) -> Result<Fault, Problem> {
    let Fault { kind, when, for_ns, what, .. } = &mut fault;
    what.target_mut().into_iter().for_each(|own| own.clone_from(&target));
    if step.get("fault").and_then(Value::as_str) == Some(PARTITION)
        && *kind == Kind::PartitionOne
        && matches!(&target, Target::Members(members) if members.len() > 1)
    {
        *kind = if action::is_minority(&target, config) { Kind::PartitionMinority } else { Kind::PartitionMajority };
    }
    action::check(*kind, what, when, config).map_err(Problem::at("fault"))?;
    let name = kind.name();
    if matches!(when, Trigger::Effect { .. }) && !config.kind().has_cluster() {
        return Err(Problem::at("when")("the store alone has no components that act; wait for a mark".to_owned()));
    }
    let why_not = match action::why_it_ends(what) {
        Some(reason) if *for_ns >= FOREVER_NS => {
            Some(format!("{name} cannot last forever, because {reason}; add `for`"))
        }
        _ if *for_ns == 0 && !action::acts_at_once(what) => {
            Some(format!("{name} would do nothing in no time; raise `for`, or omit it for no end"))
        }
        _ if *kind == Kind::NodeShutdown && *for_ns <= SHUTDOWN_NS => {
            Some(format!("a shutdown takes {}; raise `for`", time::text(SHUTDOWN_NS)))
        }
        _ => None,
    };
    *kind = action::kind_for_target(*kind, when, what);
    why_not.map(Problem::at("for")).map_or(Ok(fault), Err)
}

/// Returns the keys and values of the step for a fault, without its id.
pub(super) fn write(fault: &Fault) -> Vec<(&'static str, Value)> {
    let mut what = fault.what.clone();
    let (Trigger::At(from) | Trigger::Marked { from, .. } | Trigger::Effect { from, .. }) = fault.when;
    let mut step = vec![("at", time::text(from).into()), ("fault", fault.kind.name().into())];
    step.extend(what.target_mut().map(|target| ("target", targets::words(target))));
    if let FaultAction::Partition { cut: Cut::Between(others), .. } = &what {
        step.push(("from", targets::words(others)));
    }
    let values: Vec<_> = parameters(&mut what).iter().map(|(key, parameter)| (*key, parameter.get())).collect();
    let modes = modes(fault.kind);
    let is_mode = |mut action: FaultAction| {
        action.target_mut().into_iter().for_each(|target| target.clone_from(what.target()));
        parameters(&mut action).into_iter().zip(&values).all(|((_, it), (_, value))| it.set(value).is_ok())
            && action == what
    };
    let mode = modes.iter().find(|(_, action)| is_mode(action.clone())).map(|(mode, _)| *mode);
    step.extend(mode.filter(|mode| *mode != modes[0].0).map(|mode| ("mode", mode.into())));
    let has_choice = modes.iter().any(|(_, action)| component(action) != component(&what));
    step.extend(component(&what).filter(|_| has_choice).map(|name| ("component", name.into())));
    step.extend(values);
    step.extend(written_event(&fault.when).map(|when| ("when", when.into())));
    let default_ns = if what.happens_once() { 0 } else { FOREVER_NS };
    step.extend((fault.for_ns != default_ns).then(|| ("for", time::text(fault.for_ns).into())));
    step
}

fn written_event(when: &Trigger) -> Option<Table> {
    let pairs: Vec<(&str, Value)> = match when {
        Trigger::At(_) => return None,
        Trigger::Marked { mark, delay_ns: 0, .. } => vec![("mark", mark.as_str().into())],
        Trigger::Marked { mark, delay_ns, .. } => {
            vec![("mark", mark.as_str().into()), ("delay", time::text(*delay_ns).into())]
        }
        Trigger::Effect { nth, index, before, of, .. } => {
            let actor = ACTORS.iter().find(|(_, it)| it == of)?.0;
            let moment = if *before { "before" } else { "after" };
            vec![(moment, actor.into()), ("nth", (*nth).into()), ("index", index.cast_signed().into())]
        }
    };
    Some(pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

/// Returns a step of this kind for a scenario file, with comments that list its other modes and components.
pub fn example_step(kind: Kind) -> String {
    let mut fault = kind.example();
    let (Trigger::At(from) | Trigger::Marked { from, .. } | Trigger::Effect { from, .. }) = &mut fault.when;
    *from = 20 * SECOND_NS;
    fault.for_ns = match &fault.what {
        _ if kind.outlasts() => FOREVER_NS,
        what if what.happens_once() => 0,
        _ => 10 * SECOND_NS,
    };
    let mut text = "[[steps]]\n".to_owned();
    for (key, value) in write(&fault) {
        let may_last = key == "for" && action::why_it_ends(&fault.what).is_none();
        let comment = if may_last { "  # without this line, the fault never ends" } else { "" };
        text += &format!("{key} = {}{comment}\n", inline(&value));
    }
    let mut choices = [("mode", Vec::new()), ("component", Vec::new())];
    for (mode, mut action) in modes(kind) {
        let keys: Vec<&str> = parameters(&mut action).iter().map(|(key, _)| *key).collect();
        let mode = if keys.is_empty() { mode.to_owned() } else { format!("{mode} (with {})", keys.join(", ")) };
        for ((_, all), choice) in choices.iter_mut().zip([Some(mode), component(&action)]) {
            all.extend(choice.filter(|choice| !all.contains(choice)));
        }
    }
    for (key, all) in choices.iter().filter(|(_, all)| all.len() > 1) {
        text += &format!("# {key}: {}\n", all.join(", "));
    }
    if kind == Kind::Call {
        text += "# operation, its errors, and its callers in a calm cluster:\n";
        for operation in faults::calls::operations() {
            let pairs = faults::calls::pairs().filter(|pair| pair.operation == operation.name);
            let callers = Vec::from_iter(std::collections::BTreeSet::from_iter(pairs.map(|pair| pair.caller)));
            let line = format!("#   {} ({}) {}", operation.name, operation.errors.join(" "), callers.join(" "));
            text += &format!("{}\n", line.trim_end());
        }
    }
    text
}

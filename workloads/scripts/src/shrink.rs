//! Reduces a failing script to the steps and fields that the failure needs.

use crate::{Script, Verb};
use serde_json::Value;

/// Returns a script from which no single step, action, field or node can be removed without losing the failure.
///
/// `fails` is called with each candidate and the index of the removed step, if any. A candidate that still fails is
/// kept.
pub fn shrink(mut script: Script, mut fails: impl FnMut(&Script, Option<usize>) -> bool) -> Script {
    // The search resumes at the position of the last reduction, and stops after a whole round without one.
    let mut position = 0;
    loop {
        let mut all = candidates(&script);
        let mut round = (0..all.len()).map(|offset| (position + offset) % all.len());
        let Some(index) = round.find(|&index| fails(&all[index].0, all[index].1)) else { return script };
        (script, position) = (all.swap_remove(index).0, index);
    }
}

/// Lists the scripts with one element removed. Later steps come first, because they depend on earlier ones.
fn candidates(script: &Script) -> Vec<(Script, Option<usize>)> {
    let mut all = Vec::new();
    let mut add = |removed, change: &dyn Fn(&mut Script)| {
        let mut smaller = script.clone();
        change(&mut smaller);
        all.push((smaller, removed));
    };
    for step in (0..script.steps.len()).rev() {
        add(Some(step), &|it| drop(it.steps.remove(step)));
    }
    if script.nodes > 1 {
        add(None, &|it| it.nodes -= 1);
    }
    for (step, actions) in script.steps.iter().map(|it| &it.actions).enumerate() {
        for (index, action) in actions.iter().enumerate() {
            if actions.len() > 1 {
                add(None, &|it| drop(it.steps[step].actions.remove(index)));
            }
            // An empty patch is the same as removing the step, which was already tried.
            let is_useful = |body: &Value| action.verb != Verb::Patch || *body != serde_json::json!({});
            for body in without_a_field(&action.body).into_iter().filter(is_useful) {
                add(None, &|it| it.steps[step].actions[index].body = body.clone());
            }
        }
    }
    all
}

fn without_a_field(value: &Value) -> Vec<Value> {
    let Value::Object(map) = value else { return Vec::new() };
    let mut all = Vec::new();
    for (name, inner) in map {
        all.push(map.clone().into_iter().filter(|(other, _)| other != name).collect());
        for smaller in without_a_field(inner).into_iter().filter(|it| *it != serde_json::json!({})) {
            let mut value = value.clone();
            value[name] = smaller;
            all.push(value);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_what_the_failure_needs() {
        let parse = |text| Script::parse(text).unwrap().remove(0);
        let script = parse(
            "a: {nodes: 2, steps: [create Service/a: {}, create Pod/a: {image: v2, pod: {hostname: a, subdomain: b}}, \
             [evict Pod/a: {}, sleep: 5], delete Service/a: {}]}",
        );
        let shrunk = shrink(script, |it, _| ["hostname", "evict"].iter().all(|word| it.to_string().contains(word)));
        assert_eq!(shrunk, parse("a: {steps: [create Pod/a: {pod: {hostname: a}}, evict Pod/a: {}]}"));
    }
}

//! CEL: an expression is refused or evaluated, repeatably and within its cost limit.

use super::Outcome;
use cel::{Bindings, Environment, Shape};
use serde_json::Value;

/// A hundredth of Kubernetes' limit, so that expensive expressions do not use up the run.
const COST_LIMIT: u64 = 10_000;

/// Returns the expressions that are compared with Kubernetes, each followed by a zero byte and its `self` as JSON.
pub fn samples() -> Vec<Vec<u8>> {
    let (mut samples, mut object) = (Vec::new(), String::new());
    for line in include_str!("../../../../../cluster/apiserver/cel/facts/cases.jsonl").lines() {
        let case: Value = serde_json::from_str(line).expect("each line is JSON");
        match case["expr"].as_str() {
            Some(source) if source.contains("self") => samples.push(format!("{source}\0{object}").into()),
            Some(source) => samples.push(source.into()),
            None => object = case["self"].to_string(),
        }
    }
    samples
}

/// Compiles and evaluates an expression.
pub fn check(input: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(input);
    let (source, object) = text.split_once('\0').unwrap_or((&text, ""));
    let object: Value = serde_json::from_str(object).unwrap_or_default();
    let program = Environment::new().variable("self", Shape::any()).compile(source).map_err(|it| it.to_string())?;
    let evaluate = || {
        let evaluation = program.evaluate(&Bindings::new().json("self", &object), COST_LIMIT);
        (evaluation.result.map(|it| format!("{it:?}")).map_err(|it| it.to_string()), evaluation.cost)
    };
    let (result, cost) = evaluate();
    assert!(result.is_err() || cost <= COST_LIMIT, "an evaluation has cost {cost}");
    assert_eq!(evaluate(), (result.clone(), cost));
    Ok(result?)
}

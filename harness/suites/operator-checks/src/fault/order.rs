//! Orders faults so that a campaign that ends early has tried as many different things as it could.

use super::Fault;
use std::collections::BTreeMap;

/// Number of respects in which two faults can be alike.
const RESPECTS: usize = 5;

/// Returns the faults in an order in which each is as unlike those before it as possible.
pub fn most_different_first(faults: Vec<Fault>) -> Vec<Fault> {
    let mut numbers = BTreeMap::new();
    let mut number = |class: String| {
        let next = numbers.len();
        *numbers.entry(class).or_insert(next)
    };
    let mut left: Vec<_> = faults.into_iter().map(|fault| (classes(&fault).map(&mut number), fault)).collect();
    let mut uses = vec![0_usize; numbers.len()];
    let mut ordered = Vec::new();
    while let Some(index) = (0..left.len()).min_by_key(|index| left[*index].0.map(|class| uses[class])) {
        let (classes, fault) = left.remove(index);
        for class in classes {
            uses[class] += 1;
        }
        ordered.push(fault);
    }
    ordered
}

/// Returns the classes that a fault belongs to, the most important first.
fn classes(fault: &Fault) -> [String; RESPECTS] {
    let Fault { step, verb, object, .. } = fault;
    let kind = fault.kind.name();
    let request = format!("{verb} {}", fault.object_kind());
    [format!("{kind} {request}"), format!("{kind} {verb} {object}"), kind.to_owned(), request, step.to_string()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_kinds_and_requests_come_before_repetitions() {
        let expected = [
            "kill:1:create:Secret/a:1",
            "cut:2:patch:Boat/a:1",
            "fail:1:create:Service/a:1",
            "kill:1:create:Service/a:1",
            "fail:1:create:Secret/a:1",
            "kill:1:create:Secret/b:1",
            "kill:3:create:Secret/a:1",
        ];
        let mut faults: Vec<Fault> = expected.iter().map(|name| name.parse().unwrap()).collect();
        faults.sort();
        assert_eq!(most_different_first(faults).iter().map(Fault::to_string).collect::<Vec<_>>(), expected);
    }
}

//! Finds generated values that occur in several places, such as a password in two Secrets or the address of a Service
//! in a ConfigMap. The value is free, but all its places must agree.

use super::{Aspect, Difference};
use crate::state::{Fingerprint, State};
use std::collections::BTreeMap;

/// The title of an object, and the path of one of its fields.
type Place = (String, String);

/// Returns the sets of places that share a generated value in each of the states.
pub(super) fn learn(states: &[State]) -> Vec<Vec<Place>> {
    let mut by_values: BTreeMap<Vec<Fingerprint>, Vec<Place>> = BTreeMap::new();
    for (title, group) in states.iter().take(1).flat_map(|state| &state.objects) {
        for path in group.fingerprints.keys() {
            let place = (title.clone(), path.clone());
            let values: Option<Vec<Fingerprint>> = states.iter().map(|state| value_at(state, &place)).collect();
            if let Some(values) = values.filter(|values| values.iter().any(|it| it.is_assigned || *it != values[0])) {
                by_values.entry(values).or_default().push(place);
            }
        }
    }
    by_values.into_values().filter(|places| places.len() > 1).collect()
}

/// Returns a difference if the places that exist do not all have the same value.
pub(super) fn check(link: &[Place], state: &State) -> Option<Difference> {
    let mut values = link.iter().filter_map(|place| Some((place, value_at(state, place)?)));
    let ((object, field), first) = values.next()?;
    let ((other_object, other_field), _) = values.find(|(_, value)| *value != first)?;
    let text = format!("{object}: {field} differs from {other_field} of {other_object}, and equals it without faults");
    Some(Difference::new(object, Aspect::Field, field, text))
}

fn value_at(state: &State, (title, path): &Place) -> Option<Fingerprint> {
    state.objects.get(title).filter(|group| group.uids.len() == 1)?.fingerprints.get(path).copied()
}

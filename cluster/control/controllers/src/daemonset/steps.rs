//! Decides which pods of a DaemonSet to create and to delete.

use super::View;
use super::nodes::{Fit, Place};
use crate::fields::{count, size};
use crate::percent::scaled;
use crate::pod;
use api::core::v1::Pod;
use api::{IntOrString, ObjectExt};

pub(super) enum Step<'a> {
    Delete(&'a Pod),
    CreateOn(&'a str),
}

/// The update strategy, with the number of nodes to update at a time.
#[derive(Clone, Copy)]
enum Strategy {
    OnDelete,
    DeleteFirst(usize),
    Surge(usize),
}

/// Returns the next steps. Deletes come first, because a quota may refuse the creates without them.
pub(super) fn next<'a>(view: &'a View<'a>) -> Vec<Step<'a>> {
    let strategy = strategy(view);
    let surges = matches!(strategy, Strategy::Surge(_));
    let mut steps: Vec<Step<'a>> =
        view.places.iter().flat_map(|place| surplus(view, place, surges)).map(Step::Delete).collect();
    if steps.is_empty() {
        steps = match strategy {
            Strategy::OnDelete => Vec::new(),
            Strategy::DeleteFirst(limit) => delete_outdated(view, limit),
            Strategy::Surge(limit) => surge(view, limit),
        };
    }
    // A set that surges allows two pods on a node, so it need not wait for one that terminates.
    let is_free = |place: &&Place<'_>| place.pods.iter().all(|pod| surges && pod.is_terminating());
    steps.extend(view.wanted().filter(is_free).map(|place| Step::CreateOn(place.node)));
    steps
}

fn strategy(view: &View<'_>) -> Strategy {
    let strategy = view.spec.update_strategy.as_ref().filter(|it| it.type_.as_deref() != Some("OnDelete"));
    let Some(rolling) = strategy.and_then(|it| it.rolling_update.as_ref()) else { return Strategy::OnDelete };
    let nodes = count(view.wanted().count()).max(1);
    let number =
        |limit: &Option<IntOrString>| limit.as_ref().and_then(|it| scaled(it, nodes, true).ok()).map_or(0, size);
    match number(&rolling.max_surge) {
        0 => Strategy::DeleteFirst(number(&rolling.max_unavailable).max(1)),
        limit => Strategy::Surge(limit),
    }
}

fn active<'a>(place: &Place<'a>) -> Vec<&'a Pod> {
    place.pods.iter().copied().filter(|pod| pod::is_active(pod)).collect()
}

/// Returns the pods that a node should not have.
fn surplus<'a>(view: &View<'_>, place: &Place<'a>, surges: bool) -> Vec<&'a Pod> {
    let pods = active(place).into_iter();
    match place.fit {
        Fit::Unfit => pods.collect(),
        // Bound pods are left to the garbage collector of pods, which gives the node time to register again.
        Fit::Missing => pods.filter(|pod| pod::node(pod).is_empty()).collect(),
        Fit::Wanted | Fit::Tolerated if !surges => pods.skip(1).collect(),
        Fit::Wanted | Fit::Tolerated => {
            let (new, old): (Vec<&Pod>, Vec<&Pod>) = pods.partition(|pod| view.is_updated(pod));
            let is_relieved = |(new, old): (&&Pod, &&Pod)| view.is_available(new) || !pod::is_ready(old);
            let old_kept = usize::from(!new.first().zip(old.first()).is_some_and(is_relieved));
            new.into_iter().skip(1).chain(old.into_iter().skip(old_kept)).collect()
        }
    }
}

fn delete_outdated<'a>(view: &'a View<'a>, limit: usize) -> Vec<Step<'a>> {
    let unavailable = view.wanted().filter(|place| !place.pods.iter().any(|pod| view.is_available(pod))).count();
    retire(view, view.wanted().chain(view.tolerated()), limit.saturating_sub(unavailable))
}

/// Deletes the outdated pods of these nodes: all that are unavailable, and `spare` others.
fn retire<'a>(view: &View<'_>, places: impl Iterator<Item = &'a Place<'a>>, spare: usize) -> Vec<Step<'a>> {
    let outdated = places.flat_map(active).filter(|pod| !view.is_updated(pod));
    let (serving, broken): (Vec<&Pod>, Vec<&Pod>) = outdated.partition(|pod| view.is_available(pod));
    broken.into_iter().chain(serving.into_iter().take(spare)).map(Step::Delete).collect()
}

fn surge<'a>(view: &'a View<'a>, limit: usize) -> Vec<Step<'a>> {
    let surging = view.wanted().filter(|place| place.pods.len() > 1).count();
    let outdated =
        view.wanted().filter(|it| matches!(it.pods[..], [pod] if pod::is_active(pod) && !view.is_updated(pod)));
    let (serving, broken): (Vec<_>, Vec<_>) = outdated.partition(|place| view.is_available(place.pods[0]));
    let next = broken.into_iter().chain(serving.into_iter().take(limit.saturating_sub(surging)));
    // A pod that gets no replacement is deleted once enough others are available.
    let served = view.wanted().chain(view.tolerated()).filter(|it| it.pods.iter().any(|pod| view.is_available(pod)));
    let mut steps = retire(view, view.tolerated(), served.count().saturating_sub(view.wanted().count()));
    steps.extend(next.map(|place| Step::CreateOn(place.node)));
    steps
}

//! Addresses of the pods that the rules of policies select, kept up to date pod by pod.

use crate::rules::{Endpoint, Namespaces, Selection};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The pods of the cluster by address.
pub(crate) type Endpoints = BTreeMap<IpAddr, Arc<Endpoint>>;

/// The key of a group's only member set if its selection has no named port.
pub(crate) const ANY_PORT: u16 = 0;

/// The pods that a selection matches.
pub(crate) struct Group {
    selection: Selection,
    /// Addresses by the number that the selection's named port resolves to in each pod.
    pub(crate) members: BTreeMap<u16, Arc<BTreeSet<IpAddr>>>,
}

/// The groups of all rules that apply to pods of this node. Groups that no rule used in the latest round are dropped.
#[derive(Default)]
pub(crate) struct Groups {
    groups: BTreeMap<String, Group>,
    /// Groups of the previous round.
    earlier: BTreeMap<String, Group>,
}

impl Group {
    fn new(selection: &Selection, endpoints: &Endpoints, namespaces: &Namespaces) -> Group {
        let mut members: BTreeMap<u16, BTreeSet<IpAddr>> = BTreeMap::new();
        if selection.port.is_none() {
            members.insert(ANY_PORT, BTreeSet::new());
        }
        for (address, endpoint) in endpoints {
            for number in numbers(selection, *address, endpoint, namespaces) {
                members.entry(number).or_default().insert(*address);
            }
        }
        let members = members.into_iter().map(|(number, addresses)| (number, Arc::new(addresses)));
        Group { selection: selection.clone(), members: members.collect() }
    }

    /// Records that an IP moved to another pod. Returns whether the group changed.
    fn change(&mut self, address: IpAddr, old: BTreeSet<u16>, new: BTreeSet<u16>) -> bool {
        for number in old.difference(&new) {
            let Some(addresses) = self.members.get_mut(number) else { continue };
            Arc::make_mut(addresses).remove(&address);
            if addresses.is_empty() && self.selection.port.is_some() {
                self.members.remove(number);
            }
        }
        for number in new.difference(&old) {
            Arc::make_mut(self.members.entry(*number).or_default()).insert(address);
        }
        old != new
    }
}

/// Returns the keys of the member sets that an address belongs to.
fn numbers(selection: &Selection, address: IpAddr, pod: &Endpoint, namespaces: &Namespaces) -> BTreeSet<u16> {
    match &selection.port {
        _ if !selection.matches(address, pod, namespaces) => BTreeSet::new(),
        None => BTreeSet::from([ANY_PORT]),
        Some(port) => pod.numbers(port).collect(),
    }
}

impl Groups {
    /// Begins a round, in which every rule requests its group.
    pub(crate) fn begin(&mut self) {
        self.earlier = std::mem::take(&mut self.groups);
    }

    /// Ends a round.
    pub(crate) fn end(&mut self) {
        self.earlier.clear();
    }

    /// Returns the group of a selection. Only a new group requires a scan of all pods.
    pub(crate) fn of(&mut self, selection: &Selection, endpoints: &Endpoints, namespaces: &Namespaces) -> &Group {
        let earlier = &mut self.earlier;
        self.groups.entry(selection.key.clone()).or_insert_with(|| {
            earlier.remove(&selection.key).unwrap_or_else(|| Group::new(selection, endpoints, namespaces))
        })
    }

    /// Records that an IP moved to another pod. Returns whether any group changed.
    pub(crate) fn change(
        &mut self,
        address: IpAddr,
        (old, new): (Option<&Endpoint>, Option<&Endpoint>),
        namespaces: &Namespaces,
    ) -> bool {
        let mut changed = false;
        for group in self.groups.values_mut() {
            let of = |pod: Option<&Endpoint>| {
                pod.map(|pod| numbers(&group.selection, address, pod, namespaces)).unwrap_or_default()
            };
            let (old, new) = (of(old), of(new));
            changed |= group.change(address, old, new);
        }
        changed
    }

    /// Drops the groups that a change of a namespace's labels affects, so that they are rebuilt. Returns whether there
    /// were any.
    pub(crate) fn change_namespace(&mut self, name: &str, old: &Namespaces, new: &Namespaces) -> bool {
        let before = self.groups.len();
        self.groups.retain(|_, group| group.selection.covers(name, old) == group.selection.covers(name, new));
        self.groups.len() != before
    }
}

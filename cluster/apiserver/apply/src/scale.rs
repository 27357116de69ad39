//! Maps the ownership of an object's replicas to and from its Scale, which is not stored.

use crate::entries::{self, Entry, Owner};
use crate::set::Set;
use std::collections::BTreeMap;

const SCALE_VERSION: &str = "autoscaling/v1";

fn replicas_of_scale() -> Set {
    Set::of_path(["spec", "replicas"].into_iter())
}

/// Returns the stored ownership of an object's Scale. `replicas` is the path in the object, such as `["spec",
/// "replicas"]`. Pass the result to [`update`](crate::update()) or [`apply`](crate::apply()) with the schema of Scale,
/// `autoscaling/v1` and the subresource `scale`.
pub fn to_scale(parent: &[u8], replicas: &[&str]) -> Vec<u8> {
    let replicas = Set::of_path(replicas.iter().copied());
    let owners = entries::decode(parent).into_iter().filter(|entry| replicas.is_within(&entry.fields));
    let mut owners: Vec<_> = owners.map(|entry| in_scale(entry.owner)).collect();
    owners.sort_by_key(Owner::identity);
    owners.dedup_by_key(|owner| owner.identity());
    entries::encode(owners.into_iter().map(|owner| Entry::new(owner, &replicas_of_scale())).collect())
}

/// Returns the stored ownership of an object after a write to its Scale. `api_version` is that of the object.
///
/// As upstream, an entry that the write adds has no time.
pub fn from_scale(parent: &[u8], scale: &[u8], api_version: &str, replicas: &[&str]) -> Vec<u8> {
    let replicas = Set::of_path(replicas.iter().copied());
    let owners = entries::decode(scale).into_iter().filter(|entry| replicas_of_scale().is_within(&entry.fields));
    let owners: BTreeMap<_, _> = owners.map(|entry| (entry.owner.identity(), entry.owner)).collect();
    let (mut newcomers, mut entries) = (owners.clone(), BTreeMap::new());
    for mut entry in entries::decode(parent) {
        if replicas.is_within(&entry.fields) {
            let identity = in_scale(entry.owner).identity();
            newcomers.remove(&identity);
            if !owners.contains_key(&identity) {
                let mut set = entry.set();
                set.subtract(&replicas);
                entry = Entry::new(entry.owner, &set);
            }
        }
        entries.insert(entry.owner.identity(), entry);
    }
    for owner in newcomers.into_values() {
        let owner = Owner { api_version, time: None, ..owner };
        entries.insert(owner.identity(), Entry::new(owner, &replicas));
    }
    entries::encode(entries.into_values().collect())
}

fn in_scale(owner: Owner<'_>) -> Owner<'_> {
    Owner { api_version: SCALE_VERSION, ..owner }
}

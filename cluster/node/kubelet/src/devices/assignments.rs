//! The record of which container has which devices, and the choice of devices for the next one. Pure.

use super::{Allocation, Choice};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Assignments {
    /// The resources that plug-ins have offered. Other extended resources are only numbers.
    pub(super) resources: BTreeSet<String>,
    all: Vec<Assignment>,
}

/// The devices of one resource that a container has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) pod_uid: String,
    pub(super) container: String,
    pub(super) resource: String,
    pub(super) ids: Vec<String>,
    /// True for an init container, which has terminated when later containers of its pod start.
    pub(super) is_reusable: bool,
    pub(super) allocation: Allocation,
    /// The boot in which the plug-in made the allocation.
    pub(super) boot_id: String,
}

impl Assignment {
    fn is(&self, pod_uid: &str, container: &str, resource: &str) -> bool {
        self.pod_uid == pod_uid && self.container == container && self.resource == resource
    }
}

impl Assignments {
    pub(super) fn get(&self, pod_uid: &str, container: &str, resource: &str) -> Option<&Assignment> {
        self.all.iter().find(|it| it.is(pod_uid, container, resource))
    }

    pub(super) fn put(&mut self, new: Assignment) {
        self.all.retain(|it| !it.is(&new.pod_uid, &new.container, &new.resource));
        self.all.push(new);
    }

    pub(super) fn release(&mut self, has_ended: impl Fn(&str) -> bool) {
        self.all.retain(|it| !has_ended(&it.pod_uid));
    }

    /// Returns the devices from which the next container of a pod can get `count`. The scheduler counts the devices of
    /// init containers only once, so these come first.
    ///
    /// # Errors
    /// There are too few.
    pub(super) fn choice<'a>(
        &self,
        pod_uid: &str,
        resource: &str,
        count: usize,
        healthy: impl Iterator<Item = &'a String>,
    ) -> Result<Choice, String> {
        let (mut required, mut free) = (Vec::new(), Vec::new());
        for id in healthy {
            let mut holders = self.all.iter().filter(|it| it.resource == resource && it.ids.contains(id)).peekable();
            if holders.peek().is_none() {
                free.push(id.clone());
            } else if required.len() < count && holders.all(|it| it.pod_uid == pod_uid && it.is_reusable) {
                required.push(id.clone());
            }
        }
        match required.len() + free.len() {
            available if available < count => {
                Err(format!("requested number of devices unavailable. Requested: {count}, Available: {available}"))
            }
            _ => Ok(Choice { count, required, free }),
        }
    }
}

/// Returns the devices for a container. Preferences that are not free are ignored.
pub(super) fn choose(choice: &Choice, preferred: &[String]) -> Vec<String> {
    let (liked, others): (Vec<_>, Vec<_>) = choice.free.iter().partition(|id| preferred.contains(id));
    choice.required.iter().chain(liked).chain(others).take(choice.count).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives a container `count` of the devices `a` to `d`, of which the plug-in prefers `c`.
    fn assign(all: &mut Assignments, pod: &str, container: &str, count: usize) -> String {
        let healthy = ["a", "b", "c", "d"].map(str::to_owned);
        let ids = match all.choice(pod, "gpu", count, healthy.iter()) {
            Ok(choice) => choose(&choice, &["c".to_owned(), "unknown".to_owned()]),
            Err(why) => return why,
        };
        let (pod_uid, is_reusable) = (pod.to_owned(), container == "init");
        let (container, resource) = (container.to_owned(), "gpu".to_owned());
        all.put(Assignment { pod_uid, container, resource, ids: ids.clone(), is_reusable, ..Assignment::default() });
        ids.concat()
    }

    #[test]
    fn a_device_belongs_to_one_pod_until_that_has_ended() {
        let all = &mut Assignments::default();
        assert_eq!([assign(all, "p", "main", 2), assign(all, "q", "main", 1)], ["ca", "b"]);
        assert_eq!(assign(all, "r", "main", 2), "requested number of devices unavailable. Requested: 2, Available: 1");
        all.release(|pod| pod == "p");
        assert_eq!(assign(all, "r", "main", 2), "ca");
    }

    #[test]
    fn only_its_own_pod_gets_the_devices_of_an_init_container() {
        let all = &mut Assignments::default();
        assert_eq!([assign(all, "p", "init", 2), assign(all, "q", "main", 1)], ["ca", "b"]);
        assert_eq!([assign(all, "p", "first", 1), assign(all, "p", "second", 2)], ["a", "cd"]);
    }
}

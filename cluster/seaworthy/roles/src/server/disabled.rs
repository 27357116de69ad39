//! The built-in components that `--disable` turns off.

use client::Controller;
use std::collections::BTreeSet;

pub(crate) const INGRESS: &str = "ingress";
pub(crate) const LOAD_BALANCERS: &str = "servicelb";
pub(crate) const LOCAL_STORAGE: &str = "local-storage";
pub(crate) const SCHEDULER: &str = "scheduler";
/// Matches all components and controllers, including those of later releases.
const ALL: &str = "*";

/// The names of components in k3s and Kubernetes, in the form that [`normalized`] returns.
const ALIASES: [(&str, &str); 13] = [
    ("traefik", INGRESS),
    ("localpath", LOCAL_STORAGE),
    ("kubescheduler", SCHEDULER),
    ("csrapproving", "certificatesigningrequest-approving"),
    ("csrcleaner", "certificatesigningrequest-cleaner"),
    ("csrsigning", "certificatesigningrequest-signing"),
    ("endpoints", "endpoint"),
    ("horizontalpodautoscaling", "horizontal-pod-autoscaler"),
    ("persistentvolumeattachdetach", "attachdetach"),
    ("persistentvolumebinder", "persistentvolume"),
    ("podgc", "pod-garbage-collector"),
    ("rootcacertpublisher", "root-ca-certificate-publisher"),
    ("service", LOAD_BALANCERS),
];

/// A set of disabled components and controllers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disabled(BTreeSet<&'static str>);

impl Disabled {
    /// Adds a component or controller. Hyphens and the suffix `controller` are optional.
    ///
    /// # Errors
    /// Returns a message that lists the valid names.
    pub fn insert(&mut self, name: &str) -> Result<(), String> {
        let wanted = normalized(name);
        let wanted = ALIASES.iter().find(|(alias, _)| *alias == wanted).map_or(wanted, |(_, own)| normalized(own));
        let names = names();
        let found = names.iter().find(|known| normalized(known) == wanted && !name.starts_with('-'));
        self.0.insert(*found.ok_or_else(|| format!("cannot disable {name:?}; --disable takes: {}", names.join(", ")))?);
        Ok(())
    }

    /// Returns whether the component or controller with exactly this name is disabled.
    pub fn contains(&self, name: &str) -> bool {
        self.is_all() || self.0.contains(name)
    }

    /// Returns whether the API server runs alone.
    pub fn is_all(&self) -> bool {
        self.0.contains(ALL)
    }

    /// Returns the names of the disabled components and controllers.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().copied()
    }

    /// Creates the enabled controllers. The load balancer controller runs even without `servicelb`, to withdraw its
    /// addresses.
    pub(crate) fn controllers(&self, config: &controllers::Config) -> Vec<Box<dyn Controller>> {
        let config = controllers::Config {
            load_balancers: config.load_balancers && !self.contains(LOAD_BALANCERS),
            ..config.clone()
        };
        controllers::all(&config).into_iter().filter(|controller| !self.contains(controller.name())).collect()
    }
}

fn names() -> Vec<&'static str> {
    let controllers: BTreeSet<_> =
        controllers::all(&controllers::Config::default()).iter().map(|it| it.name()).collect();
    [INGRESS, LOAD_BALANCERS, LOCAL_STORAGE, SCHEDULER]
        .into_iter()
        .chain(cloudcontrol::NAMES)
        .chain(controllers)
        .chain([ALL])
        .collect()
}

fn normalized(name: &str) -> String {
    name.replace('-', "").trim_end_matches("controller").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alias_names_a_component() {
        ALIASES.iter().for_each(|(alias, _)| Disabled::default().insert(alias).unwrap());
    }

    #[test]
    fn there_are_no_exceptions() {
        assert!(Disabled::default().insert("-ingress").is_err());
    }
}

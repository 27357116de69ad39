//! Targets by the names that reports use.

use crate::{Config, Place, nearest};
use faults::{Pods, Target};
use std::collections::{BTreeMap, BTreeSet};
use toml::Value;

const ROLES: [(&str, Target); 6] = [
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("leaders", Target::Leaders),
    ("controllers", Target::Controllers),
    ("scheduler", Target::Scheduler),
    ("marked", Target::Marked),
];
const SERVERS: &str = "servers";
const NODES: &str = "nodes";
pub(super) const ZONE: &str = "zone:";

/// The hosts and pods that a scenario can name.
#[derive(Clone, Debug, Default)]
pub struct Places {
    pub servers: u32,
    pub client_hosts: u32,
    pub nodes: Vec<Place>,
    /// The labels of each kind of pod, if all pods are known.
    pub pods: Option<Vec<BTreeMap<String, String>>>,
}

impl Places {
    /// Returns the hosts of a trial.
    pub fn of(config: &Config) -> Self {
        let (nodes, zones) = config.cluster.as_ref().map_or((0, 1), |it| (it.nodes, it.zones.max(1)));
        let usual =
            (0..nodes).map(|node| Place { name: format!("n{}", node + 1), zone: format!("z{}", node % zones + 1) });
        let nodes = config.application.as_ref().map_or_else(|| usual.collect(), |it| it.nodes.clone());
        Self { servers: config.members, client_hosts: config.client_hosts, nodes, pods: None }
    }

    /// Returns the names of the zones. Servers take them in turn.
    pub fn zones(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        self.nodes.iter().map(|it| it.zone.as_str()).filter(|zone| seen.insert(*zone)).collect()
    }

    /// Returns the target that a word names.
    ///
    /// # Errors
    /// Returns a sentence with the nearest name.
    pub fn target(&self, word: &str) -> Result<Target, String> {
        let zones = self.zones();
        let nodes_where =
            |has: &dyn Fn(&Place) -> bool| (0..).zip(&self.nodes).filter(|it| has(it.1)).map(|it| it.0).collect();
        if let Some(zone) = zones.iter().position(|zone| word.strip_prefix(ZONE) == Some(zone)) {
            let members = (0..self.servers).filter(|member| *member as usize % zones.len() == zone).collect();
            return Ok(hosts(members, nodes_where(&|it| it.zone == zones[zone])));
        }
        if let Some((node, _)) = (0..).zip(&self.nodes).find(|(_, it)| it.name == word) {
            return Ok(Target::Node(node));
        }
        match (word, parse(word)?) {
            (SERVERS, _) => Ok(Target::Members((0..self.servers).collect())),
            (NODES, _) if !self.nodes.is_empty() => Ok(Target::Nodes(nodes_where(&|_| true))),
            (_, Some(Target::Pods(pods))) if !self.nodes.is_empty() => self.check(&pods).map(|()| Target::Pods(pods)),
            (_, Some(target)) if self.has(&target) => Ok(target),
            _ => Err(self.unknown(word)),
        }
    }

    fn has(&self, target: &Target) -> bool {
        match *target {
            Target::Member(member) => member < self.servers,
            Target::Client(client) => client < self.client_hosts,
            Target::Node(node) => (node as usize) < self.nodes.len(),
            Target::Pods(_) => false,
            _ => true,
        }
    }

    fn check(&self, pods: &Pods) -> Result<(), String> {
        let Some(all) = &self.pods else { return Ok(()) };
        if all.iter().any(|labels| pods.matches(|key| labels.get(key).map(String::as_str))) {
            return Ok(());
        }
        let known = all.iter().flatten().map(|(key, value)| format!("{key}={value}"));
        let hint = nearest(&selector(pods), known).map(|label| format!("; the nearest label is {label}"));
        Err(format!("no pod of the manifests has {}{}", selector(pods), hint.unwrap_or_default()))
    }

    fn unknown(&self, word: &str) -> String {
        let zones: Vec<String> = self.zones().iter().map(|zone| format!("{ZONE}{zone}")).collect();
        let servers = (1..=self.servers).map(|number| format!("s{number}"));
        let words = ROLES.iter().map(|(word, _)| *word).chain([SERVERS, NODES]).map(str::to_owned);
        let all = servers.chain(self.nodes.iter().map(|it| it.name.clone())).chain(zones.clone()).chain(words);
        let nearest = nearest(word, all).unwrap_or_default();
        let of_nodes = match self.nodes.len() {
            0 => String::new(),
            count => format!(", n1 to n{count}, {NODES}, {}, pod:KEY=VALUE, pods:KEY=VALUE", zones.join(", ")),
        };
        let of_servers = match self.servers {
            0 => String::new(),
            count => format!(", s1 to s{count}, {SERVERS}, leader, follower, controllers, scheduler"),
        };
        let all = of_servers + &of_nodes;
        format!("there is no target {word:?}; the nearest is {nearest:?}; targets are{}", all.trim_start_matches(','))
    }
}

/// Parses a word whose meaning does not depend on the size of the cluster.
pub(super) fn parse(word: &str) -> Result<Option<Target>, String> {
    if let Some((noun @ ("pod" | "pods"), selector)) = word.split_once(':') {
        let pair = |pair: &str| pair.split_once('=').map(|(key, value)| (key.trim().into(), value.trim().into()));
        let labels = selector.split(',').map(pair).collect::<Option<_>>();
        let labels = labels.ok_or_else(|| format!("{word:?} needs labels, as in \"{noun}:app=web\""))?;
        return Ok(Some(Target::Pods(Pods { labels, is_single: noun == "pod" })));
    }
    let role = ROLES.into_iter().find(|(name, _)| *name == word).map(|(_, target)| target);
    let host = |prefix, target: fn(u32) -> Target| index(prefix, word).map(target);
    Ok(role.or(host('s', Target::Member)).or(host('n', Target::Node)).or(host('c', Target::Client)))
}

/// Returns the index of a name such as `s1`, which counts from 1.
pub(super) fn index(prefix: char, word: &str) -> Option<u32> {
    word.strip_prefix(prefix)?.parse::<u32>().ok()?.checked_sub(1)
}

/// Returns the target of a list.
pub(super) fn union(targets: Vec<Target>) -> Result<Target, String> {
    let (mut members, mut nodes) = (Vec::new(), Vec::new());
    for target in &targets {
        let (own_members, own_nodes): (&[u32], &[u32]) = match target {
            Target::Member(member) => (std::slice::from_ref(member), &[]),
            Target::Members(members) => (members, &[]),
            Target::Node(node) => (&[], std::slice::from_ref(node)),
            Target::Nodes(nodes) => (&[], nodes),
            Target::Hosts { members, nodes } => (members, nodes),
            _ => {
                return Err(format!(
                    "a list has only servers, nodes and zones; give {} a step of its own",
                    words(target)
                ));
            }
        };
        for (all, own) in [(&mut members, own_members), (&mut nodes, own_nodes)] {
            let new: Vec<u32> = own.iter().copied().filter(|host| !all.contains(host)).collect();
            all.extend(new);
        }
    }
    if targets.is_empty() {
        return Err("the list is empty; name a server, a node or a zone".to_owned());
    }
    Ok(hosts(members, nodes))
}

fn hosts(members: Vec<u32>, nodes: Vec<u32>) -> Target {
    match (members.is_empty(), nodes.is_empty()) {
        (true, _) => Target::Nodes(nodes),
        (false, true) => Target::Members(members),
        (false, false) => Target::Hosts { members, nodes },
    }
}

/// Returns the word, or the list of words, for a target.
pub(super) fn words(target: &Target) -> Value {
    let name = |prefix: char, index: &u32| format!("{prefix}{}", index + 1);
    let list = |members: &[u32], nodes: &[u32]| {
        Value::from(Vec::from_iter(members.iter().map(|it| name('s', it)).chain(nodes.iter().map(|it| name('n', it)))))
    };
    match target {
        Target::Member(member) => name('s', member).into(),
        Target::Node(node) => name('n', node).into(),
        Target::Client(client) => name('c', client).into(),
        Target::Members(members) => list(members, &[]),
        Target::Nodes(nodes) => list(&[], nodes),
        Target::Hosts { members, nodes } => list(members, nodes),
        Target::Pods(pods) => format!("{}:{}", if pods.is_single { "pod" } else { "pods" }, selector(pods)).into(),
        role => ROLES.iter().find(|(_, it)| it == role).map_or("", |(word, _)| word).into(),
    }
}

fn selector(pods: &Pods) -> String {
    Vec::from_iter(pods.labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
}

//! The rules of an upgrade that the autoscaler, which adds spare machines, shares with the controller that drains.

use crate::nodes::{self, Nodes, is_current, members, unlaunched};
use api::core::v1::Node;
use api::{ObjectExt, is_node_ready};
use client::{Caches, Write};
use cloud::{Cloud, Error, Group, GroupMember};
use serde_json::json;
use std::collections::BTreeMap;

/// Annotation of a node that may be drained without a spare machine. Its value is the new version of the template.
pub(crate) const NO_SPARE: &str = "seaworthy.dev/replace-without-spare";

/// The error of each group whose last launch has failed.
pub(crate) type Failures = BTreeMap<String, Error>;

/// Reads the failures of the groups that lack machines or have outdated ones.
pub(crate) async fn failures(cloud: &dyn Cloud, groups: &[Group]) -> Result<Failures, Error> {
    let mut failures = Failures::new();
    for group in groups {
        if unlaunched(group) > 0 || outdated(group).count() > 0 {
            let failure = cloud.launch_failure(&group.name).await?;
            failures.extend(failure.map(|failure| (group.name.clone(), failure.error)));
        }
    }
    Ok(failures)
}

pub(crate) fn outdated(group: &Group) -> impl Iterator<Item = &GroupMember> {
    members(group).filter(|member| !is_current(group, member))
}

/// Returns the outdated nodes of a group that are ready and hold no data.
pub(crate) fn replaceable<'a>(caches: &Caches, group: &Group, nodes: &Nodes<'a>) -> Vec<&'a Node> {
    let all = outdated(group).filter_map(|member| nodes.get(&*member.id).copied());
    all.filter(|node| is_node_ready(node) && nodes::local_volume(caches, node).is_none()).collect()
}

/// Returns true if a group has room for a machine, and nothing shows that it can launch its current template.
pub(crate) fn needs_spare(group: &Group, failures: &Failures) -> bool {
    group.desired < group.max
        && members(group).count() < group.max as usize
        && (failures.contains_key(&group.name) || !members(group).any(|member| is_current(group, member)))
}

/// Returns a node of the group whose drain need not wait for a spare machine.
pub(crate) fn next<'a>(caches: &Caches, group: &Group, nodes: &Nodes<'a>, needs_spare: bool) -> Option<&'a Node> {
    let is_waived = |node: &Node| node.annotations().get(NO_SPARE) == Some(&group.template_version.to_string());
    let lacks_successor = group.launch_suspended && group.max > 0;
    replaceable(caches, group, nodes).into_iter().find(|node| !lacks_successor && (!needs_spare || is_waived(node)))
}

/// Returns the write that lets a node be drained without a spare machine.
pub(crate) fn waive_spare(group: &Group, node: &Node) -> Write {
    Write::patch(node, &json!({"metadata": {"annotations": {NO_SPARE: group.template_version.to_string()}}}))
}

/// Describes a suspended group, with the remedy.
pub(crate) fn suspension(group: &Group) -> Option<String> {
    let command = "aws autoscaling resume-processes --auto-scaling-group-name";
    group.launch_suspended.then(|| format!("its launches are suspended; run `{command} {}`", group.name))
}

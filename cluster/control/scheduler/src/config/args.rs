//! The `pluginConfig` of a profile: the arguments of each plugin.

use super::{typed, within};
use crate::amounts::{Resource, is_scalar};
use crate::pod;
use crate::profile::{Profile, Strategy};
use api::core::v1::{NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm, TopologySpreadConstraint};
use api::matching::{Labels, NodeRequirement};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Highest score of a point of a shape: upstream's `MaxCustomPriorityScore`.
const MAX_SHAPE_SCORE: i64 = 10;

/// Sets the arguments of the plugin `name` in a profile.
pub fn apply(name: &str, mut args: Map<String, Value>, profile: &mut Profile) -> Result<(), String> {
    args.remove("apiVersion");
    if args.remove("kind").is_some_and(|kind| kind != format!("{name}Args")) {
        return Err(format!("kind must be {name}Args"));
    }
    let args = Value::Object(args);
    match name {
        "NodeResourcesFit" => fit(typed(args)?, profile),
        "NodeResourcesBalancedAllocation" => balanced(typed(args)?, profile),
        "NodeAffinity" => node_affinity(typed(args)?, profile),
        "InterPodAffinity" => pod_affinity(&typed(args)?, profile),
        "PodTopologySpread" => spread(typed(args)?, profile),
        "DefaultPreemption" => preemption(&typed(args)?, profile),
        _ => Err("not supported; the plugins with arguments are DefaultPreemption, InterPodAffinity, NodeAffinity, \
                  NodeResourcesBalancedAllocation, NodeResourcesFit and PodTopologySpread"
            .to_owned()),
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct FitArgs {
    ignored_resources: Vec<String>,
    ignored_resource_groups: Vec<String>,
    scoring_strategy: Option<ScoringStrategy>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ScoringStrategy {
    r#type: StrategyType,
    #[serde(default)]
    resources: Vec<Weighted>,
    requested_to_capacity_ratio: Option<Ratio>,
}

#[derive(Deserialize)]
enum StrategyType {
    LeastAllocated,
    MostAllocated,
    RequestedToCapacityRatio,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Weighted {
    name: String,
    #[serde(default)]
    weight: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ratio {
    shape: Vec<Point>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Point {
    utilization: i64,
    score: i64,
}

fn fit(args: FitArgs, profile: &mut Profile) -> Result<(), String> {
    if let Some(name) = args.ignored_resources.iter().find(|name| !name.contains('/')) {
        return Err(format!("ignoredResources has {name}, but only extended resources can be ignored"));
    }
    if let Some(group) = args.ignored_resource_groups.iter().find(|group| group.contains('/')) {
        return Err(format!("ignoredResourceGroups has {group}, but a group is the part of a name before the slash"));
    }
    (profile.ignored_resources, profile.ignored_groups) = (args.ignored_resources, args.ignored_resource_groups);
    let Some(strategy) = args.scoring_strategy else { return Ok(()) };
    profile.strategy = match (strategy.r#type, strategy.requested_to_capacity_ratio) {
        (StrategyType::LeastAllocated, None) => Strategy::LeastAllocated,
        (StrategyType::MostAllocated, None) => Strategy::MostAllocated,
        (StrategyType::RequestedToCapacityRatio, ratio) => shape(&ratio.map(|it| it.shape).unwrap_or_default())?,
        (StrategyType::LeastAllocated | StrategyType::MostAllocated, Some(_)) => {
            return Err("requestedToCapacityRatio needs the type RequestedToCapacityRatio".to_owned());
        }
    };
    if !strategy.resources.is_empty() {
        profile.scored = resources(&strategy.resources, 100)?;
    }
    Ok(())
}

fn shape(points: &[Point]) -> Result<Strategy, String> {
    if points.is_empty() || !points.is_sorted_by(|a, b| a.utilization < b.utilization) {
        return Err("requestedToCapacityRatio.shape must have points in increasing order of utilization".to_owned());
    }
    let scaled = |point: &Point| {
        let score = within("score", point.score, 0..=MAX_SHAPE_SCORE)? * crate::score::MAX / MAX_SHAPE_SCORE;
        Ok((within("utilization", point.utilization, 0..=100)?, score))
    };
    points.iter().map(scaled).collect::<Result<_, String>>().map(Strategy::RequestedToCapacityRatio)
}

fn resources(listed: &[Weighted], max_weight: i64) -> Result<Vec<(Resource, i64)>, String> {
    let mut all: Vec<(Resource, i64)> = Vec::new();
    for Weighted { name, weight } in listed {
        let resource = Resource::named(name);
        if matches!(resource, Resource::Scalar(_)) && !is_scalar(name) {
            return Err(format!("{name} is not cpu, memory, ephemeral-storage, huge pages or an extended resource"));
        }
        if all.iter().any(|(known, _)| *known == resource) {
            return Err(format!("resources has {name} twice"));
        }
        let weight = if *weight == 0 { 1 } else { *weight };
        all.push((resource, within(&format!("the weight of {name}"), weight, 1..=max_weight)?));
    }
    Ok(all)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BalancedArgs {
    resources: Vec<Weighted>,
}

fn balanced(args: BalancedArgs, profile: &mut Profile) -> Result<(), String> {
    if !args.resources.is_empty() {
        profile.balanced = resources(&args.resources, 1)?.into_iter().map(|(resource, _)| resource).collect();
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NodeAffinityArgs {
    added_affinity: Option<Value>,
}

fn node_affinity(args: NodeAffinityArgs, profile: &mut Profile) -> Result<(), String> {
    let Some(value) = args.added_affinity else { return Ok(()) };
    let affinity: NodeAffinity = parse_strict("addedAffinity", &value)?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref();
    required.iter().flat_map(|it| &it.node_selector_terms).try_for_each(check_term)?;
    for preferred in affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten() {
        within("weight", preferred.weight, 1..=100)?;
        check_term(&preferred.preference)?;
    }
    profile.node_requirement = NodeRequirement::new(None, required);
    profile.node_preferences = pod::node_preferences(&affinity);
    Ok(())
}

/// Refuses a malformed term, which would match no node.
fn check_term(term: &NodeSelectorTerm) -> Result<(), String> {
    if let Some(field) = term.match_fields.iter().flatten().find(|field| field.key != "metadata.name") {
        return Err(format!("matchFields has {}, but can only have metadata.name", field.key));
    }
    let is_valid = |it: &NodeSelectorRequirement| match (it.operator.as_str(), it.values.as_deref().unwrap_or_default())
    {
        ("In" | "NotIn", [_, ..]) | ("Exists" | "DoesNotExist", []) => true,
        ("Gt" | "Lt", [bound]) => bound.parse::<i64>().is_ok(),
        _ => false,
    };
    match [&term.match_expressions, &term.match_fields].into_iter().flatten().flatten().find(|it| !is_valid(it)) {
        Some(it) => Err(format!(
            "the requirement on {} needs In or NotIn with values, Exists or DoesNotExist without, or Gt or Lt with a \
             number",
            it.key
        )),
        None => Ok(()),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PodAffinityArgs {
    hard_pod_affinity_weight: Option<i64>,
    #[serde(default)]
    ignore_preferred_terms_of_existing_pods: bool,
}

fn pod_affinity(args: &PodAffinityArgs, profile: &mut Profile) -> Result<(), String> {
    let weight = args.hard_pod_affinity_weight.unwrap_or(profile.hard_affinity_weight);
    profile.hard_affinity_weight = within("hardPodAffinityWeight", weight, 0..=100)?;
    profile.ignores_terms_of_others = args.ignore_preferred_terms_of_existing_pods;
    Ok(())
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct SpreadArgs {
    default_constraints: Vec<Value>,
    defaulting_type: Defaulting,
}

#[derive(Default, Deserialize)]
enum Defaulting {
    #[default]
    System,
    List,
}

fn spread(args: SpreadArgs, profile: &mut Profile) -> Result<(), String> {
    let constraint = |value: &Value| {
        let it: TopologySpreadConstraint = parse_strict("a default constraint", value)?;
        within("maxSkew", it.max_skew, 1..=i32::MAX)?;
        if it.when_unsatisfiable != "ScheduleAnyway" {
            return Err("default constraints are supported only with whenUnsatisfiable: ScheduleAnyway".to_owned());
        }
        if it.label_selector.is_some() {
            return Err(
                "a default constraint has no labelSelector: it comes from each pod's owner and Services".to_owned()
            );
        }
        Ok(pod::constraint(&it, &Labels::new()))
    };
    profile.default_constraints = match args.defaulting_type {
        Defaulting::System if args.default_constraints.is_empty() => None,
        Defaulting::System => return Err("defaultConstraints needs defaultingType: List".to_owned()),
        Defaulting::List => Some(args.default_constraints.iter().map(constraint).collect::<Result<_, _>>()?),
    };
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PreemptionArgs {
    min_candidate_nodes_percentage: Option<usize>,
    min_candidate_nodes_absolute: Option<usize>,
}

fn preemption(args: &PreemptionArgs, profile: &mut Profile) -> Result<(), String> {
    let percent = args.min_candidate_nodes_percentage.unwrap_or(profile.min_candidates_percent);
    profile.min_candidates_percent = within("minCandidateNodesPercentage", percent, 0..=100)?;
    profile.min_candidates = args.min_candidate_nodes_absolute.unwrap_or(profile.min_candidates);
    if percent == 0 && profile.min_candidates == 0 {
        return Err("minCandidateNodesPercentage and minCandidateNodesAbsolute cannot both be 0".to_owned());
    }
    Ok(())
}

/// Parses an API type strictly. These types skip unknown fields and default missing ones, which a round trip reveals.
fn parse_strict<T: DeserializeOwned + Serialize>(name: &str, value: &Value) -> Result<T, String> {
    let parsed: T = typed(value.clone())?;
    let understood = serde_json::to_value(&parsed).map_err(|error| error.to_string())?;
    if understood != *value {
        return Err(format!("{name} has an unknown field or lacks a required one; it was understood as {understood}"));
    }
    Ok(parsed)
}

//! The sources of an autoscaler's metrics: `metrics.k8s.io`, `custom.metrics.k8s.io` and `external.metrics.k8s.io`.

use super::proposal::{Proposal, Sample, Workload, milli};
use api::autoscaling::v2::{
    self, CrossVersionObjectReference, MetricIdentifier, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
};
use api::core::v1::{Pod, ResourceRequirements};
use api::go::url::escape;
use api::{ObjectExt, QuantityText, Resource, SignedDuration, Time, go, selector};
use client::{Answers, Caches, query};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A metric of an autoscaler.
pub(super) enum Source<'a> {
    /// The usage of a resource by whole pods, or by one of their containers.
    Resource {
        name: &'a str,
        container: Option<&'a str>,
        target: &'a MetricTarget,
    },
    Pods(&'a v2::PodsMetricSource),
    Object(&'a v2::ObjectMetricSource),
    External(&'a v2::ExternalMetricSource),
}

/// A list of any of the three APIs.
#[derive(Deserialize)]
struct List {
    items: Vec<Item>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Item {
    #[serde(alias = "describedObject")]
    metadata: Named,
    timestamp: Option<Time>,
    /// A duration for pods' usage, and a number in external metrics.
    window: serde_json::Value,
    containers: Vec<Named>,
    value: QuantityText,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
    usage: BTreeMap<String, QuantityText>,
}

/// Parses the response for a path.
pub(super) fn parse<T: DeserializeOwned>(answers: &Answers, path: &str) -> Result<T, String> {
    let body = answers.get(path).ok_or("no answer")?.as_ref()?;
    serde_json::from_slice(body).map_err(|error| format!("malformed answer: {error}"))
}

/// Returns the resource that a reference names.
pub(super) fn resource_of<'a>(
    caches: &'a Caches,
    object: &CrossVersionObjectReference,
) -> Result<&'a Arc<Resource>, String> {
    let group = object.api_version.as_ref().and_then(|version| version.split_once('/')).map_or("", |(group, _)| group);
    caches
        .resource(group, &object.kind)
        .ok_or_else(|| format!("no matches for kind {:?} in group {group:?}", object.kind))
}

impl<'a> Source<'a> {
    pub(super) fn of(spec: &'a MetricSpec) -> Option<Self> {
        match spec {
            MetricSpec { resource: Some(it), .. } => {
                Some(Self::Resource { name: &it.name, container: None, target: &it.target })
            }
            MetricSpec { container_resource: Some(it), .. } => {
                Some(Self::Resource { name: &it.name, container: Some(&it.container), target: &it.target })
            }
            MetricSpec { pods: Some(pods), .. } => Some(Self::Pods(pods)),
            MetricSpec { object: Some(object), .. } => Some(Self::Object(object)),
            MetricSpec { external, .. } => external.as_ref().map(Self::External),
        }
    }

    /// Returns the path of its values. `pods` is the selector of the workload.
    pub(super) fn path(&self, caches: &Caches, namespace: &str, pods: &str) -> Result<String, String> {
        let series = |metric: &MetricIdentifier| {
            let given = metric.selector.as_ref().filter(|it| !selector::is_empty(it));
            given.map(|it| selector::format(Some(it))).unwrap_or_default()
        };
        let custom = |objects: &str, pods: &str, metric: &MetricIdentifier| {
            let query = query(&[("labelSelector", pods), ("metricLabelSelector", &series(metric))]);
            format!(
                "/apis/custom.metrics.k8s.io/v1beta2/namespaces/{namespace}/{objects}/{}{query}",
                escape(&metric.name)
            )
        };
        Ok(match self {
            Self::Resource { .. } => {
                format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods{}", query(&[("labelSelector", pods)]))
            }
            Self::Pods(source) => custom("pods/*", pods, &source.metric),
            Self::Object(source) if source.described_object.kind == "Namespace" => {
                custom("metrics", "", &source.metric)
            }
            Self::Object(source) => {
                let resource = resource_of(caches, &source.described_object)?.qualified();
                custom(&format!("{resource}/{}", escape(&source.described_object.name)), "", &source.metric)
            }
            Self::External(source) => {
                let (name, query) = (escape(&source.metric.name), query(&[("labelSelector", &series(&source.metric))]));
                format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{name}{query}")
            }
        })
    }

    /// Proposes a size from the response for `path`.
    pub(super) fn measure(&self, answers: &Answers, path: &str, workload: &Workload<'_>) -> Result<Proposal, String> {
        let api = match self {
            Self::Resource { .. } => "resource",
            Self::Pods(_) | Self::Object(_) => "custom",
            Self::External(_) => "external",
        };
        let failed = |why: String| format!("failed to get {}: {why}", self.name());
        let List { items } = parse(answers, path)
            .map_err(|why| failed(format!("unable to fetch metrics from {api} metrics API: {why}")))?;
        let total = || items.iter().map(|item| milli(&item.value)).sum();
        let samples = |of: &dyn Fn(&Item) -> Option<Sample>| -> BTreeMap<String, Sample> {
            items.iter().filter_map(|item| Some((item.metadata.name.clone(), of(item)?))).collect()
        };
        let proposal = match *self {
            _ if items.is_empty() => Err(format!("no metrics returned from {api} metrics API")),
            Self::Resource { name, container, target } => {
                workload.by_pods(&samples(&|item| item.usage(name, container)), target, &|pod| {
                    request(pod, name, container)
                })
            }
            Self::Pods(source) => {
                let samples = samples(&|item| Some(Sample { value: milli(&item.value), cpu_since: None }));
                workload.by_pods(&samples, &source.target, &|_| Err("a pods metric has no utilization".to_owned()))
            }
            Self::Object(source) => workload.by_total(total(), &source.target),
            Self::External(source) => workload.by_total(total(), &source.target),
        };
        proposal.map_err(failed)
    }

    /// Returns its name in messages.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Resource { name, container, target } => {
                let unit = if target.average_value.is_none() { " utilization (percentage of request)" } else { "" };
                format!("{name} {}resource{unit}", if container.is_some() { "container " } else { "" })
            }
            Self::Pods(source) => format!("pods metric {}", source.metric.name),
            Self::Object(source) => format!("{} metric {}", source.described_object.kind, source.metric.name),
            Self::External(source) => format!("external metric {}", source.metric.name),
        }
    }

    /// Returns the reason of a failure to measure it.
    pub(super) fn failure(&self) -> &'static str {
        match self {
            Self::Resource { container: None, .. } => "FailedGetResourceMetric",
            Self::Resource { container: Some(_), .. } => "FailedGetContainerResourceMetric",
            Self::Pods(_) => "FailedGetPodsMetric",
            Self::Object(_) => "FailedGetObjectMetric",
            Self::External(_) => "FailedGetExternalMetric",
        }
    }

    pub(super) fn status(&self, current: MetricValueStatus) -> MetricStatus {
        let of = |type_: &str| MetricStatus { type_: type_.to_owned(), ..MetricStatus::default() };
        match *self {
            Self::Resource { name, container: None, .. } => MetricStatus {
                resource: Some(v2::ResourceMetricStatus { name: name.to_owned(), current }),
                ..of("Resource")
            },
            Self::Resource { name, container: Some(container), .. } => {
                let status = v2::ContainerResourceMetricStatus {
                    name: name.to_owned(),
                    container: container.to_owned(),
                    current,
                };
                MetricStatus { container_resource: Some(status), ..of("ContainerResource") }
            }
            Self::Pods(source) => MetricStatus {
                pods: Some(v2::PodsMetricStatus { metric: source.metric.clone(), current }),
                ..of("Pods")
            },
            Self::Object(source) => {
                let (metric, described_object) = (source.metric.clone(), source.described_object.clone());
                MetricStatus {
                    object: Some(v2::ObjectMetricStatus { metric, described_object, current }),
                    ..of("Object")
                }
            }
            Self::External(source) => {
                let status = v2::ExternalMetricStatus { metric: source.metric.clone(), current };
                MetricStatus { external: Some(status), ..of("External") }
            }
        }
    }
}

impl Item {
    /// Returns the usage of a pod or of one of its containers, unless a part of it is missing.
    fn usage(&self, resource: &str, container: Option<&str>) -> Option<Sample> {
        let mut meant = self.containers.iter().filter(|it| container.is_none_or(|name| name == it.name)).peekable();
        meant.peek()?;
        let value = meant.map(|container| container.usage.get(resource).map(milli)).sum::<Option<f64>>()?;
        let window = SignedDuration::from_nanos(go::parse_duration(self.window.as_str()?)?);
        let since = self.timestamp.as_ref()?.0.checked_sub(window).ok()?;
        Some(Sample { value, cpu_since: (resource == "cpu").then_some(since) })
    }
}

/// Returns the request of a pod, sidecars included, or of one of its containers.
fn request(pod: &Pod, resource: &str, container: Option<&str>) -> Result<f64, String> {
    let Some(spec) = &pod.spec else { return Ok(0.0) };
    let of = |resources: &Option<ResourceRequirements>| resources.as_ref()?.requests.as_ref()?.get(resource).map(milli);
    if let Some(whole) = of(&spec.resources).filter(|_| container.is_none()) {
        return Ok(whole);
    }
    let meant = api::pod::long_running_containers(spec).filter(|it| container.is_none_or(|name| name == it.name));
    let missing =
        |container: &str| format!("missing request for {resource} in container {container} of Pod {}", pod.name());
    meant.map(|container| of(&container.resources).ok_or_else(|| missing(&container.name))).sum()
}

//! Versions of kinds that are served besides the stored one. Their objects are converted at each request.
//!
//! ```text
//! client ──▶ as served ──to_stored──▶ as stored ──▶ rules, store
//!        ◀── as served ◀─to_served─── as stored ◀──
//! ```
//!
//! Only the decoding of requests and the encoding of responses know these versions.
//!
//! **Invariant:** an object written in a version reads back unchanged in that version (`conversion_round_trips`).

use crate::field::Errors;
use crate::resource::{Resource, Source};
use crate::schema;
use crate::status::Status;
use serde_json::{Map, Value, json};

/// A version that is not stored.
#[derive(Debug)]
pub struct Version {
    /// Group, version and kind as served.
    served: [&'static str; 3],
    /// Group, version and kind as stored.
    stored: [&'static str; 3],
    type_name: &'static str,
    /// Fields with other names: as served, and as stored.
    renamed: &'static [(&'static str, &'static str)],
    /// Validation that applies only in this version, of an object and its old state as they are stored.
    validate: fn(&Value, Option<&Value>, &mut Errors),
    to_stored: fn(&mut Map<String, Value>),
    to_served: fn(&mut Map<String, Value>),
}

static VERSIONS: [Version; 2] = [
    Version {
        served: ["events.k8s.io", "v1", "Event"],
        stored: ["", "v1", "Event"],
        type_name: "io.k8s.api.events.v1.Event",
        renamed: &[
            ("regarding", "involvedObject"),
            ("note", "message"),
            ("reportingController", "reportingComponent"),
            ("deprecatedSource", "source"),
            ("deprecatedFirstTimestamp", "firstTimestamp"),
            ("deprecatedLastTimestamp", "lastTimestamp"),
            ("deprecatedCount", "count"),
        ],
        validate: super::event::validate_strictly,
        to_stored: |_| {},
        to_served: |_| {},
    },
    Version {
        served: ["autoscaling", "v1", "HorizontalPodAutoscaler"],
        stored: ["autoscaling", "v2", "HorizontalPodAutoscaler"],
        type_name: "io.k8s.api.autoscaling.v1.HorizontalPodAutoscaler",
        renamed: &[],
        validate: |_, _, _| {},
        to_stored: scaler_to_stored,
        to_served: scaler_to_served,
    },
];

/// Returns group, version and kind of all versions that are served besides the stored ones.
pub(crate) fn served() -> impl Iterator<Item = [&'static str; 3]> {
    VERSIONS.iter().map(|version| version.served)
}

/// Returns the version that a resource stands for, if it is not the stored one.
pub fn of(resource: &Resource) -> Option<&'static Version> {
    let is_it = |version: &&Version| version.served == [&resource.group, &resource.version, &resource.kind];
    VERSIONS.iter().find(is_it).filter(|_| resource.source == Source::OtherVersion)
}

impl Version {
    /// Returns group and kind of the stored resource.
    pub fn stored(&self) -> (&'static str, &'static str) {
        (self.stored[0], self.stored[2])
    }

    /// Returns an object of this version as it is stored.
    pub fn to_stored(&self, mut object: Value) -> Value {
        if let Value::Object(map) = &mut object {
            rename(map, self.renamed.iter().map(|(served, stored)| (*served, *stored)));
            (self.to_stored)(map);
            set_type(map, self.stored);
        }
        object
    }

    /// Returns a stored object in this version.
    pub fn to_served(&self, mut object: Value) -> Value {
        if let Value::Object(map) = &mut object {
            rename(map, self.renamed.iter().map(|(served, stored)| (*stored, *served)));
            (self.to_served)(map);
            set_type(map, self.served);
        }
        let ty = schema::find_or_custom(self.type_name);
        // Writes zero values as this version has them. A stored object always fits.
        schema::decode(ty, object.clone()).map_or(object, |decoded| decoded.value)
    }

    /// Returns the name that the stored version has for a field that selectors use.
    pub fn stored_label(&self, label: &str) -> String {
        let (first, rest) = label.split_once('.').map_or((label, ""), |(first, rest)| (first, rest));
        let stored = self.renamed.iter().find(|(served, _)| *served == first).map_or(first, |(_, stored)| stored);
        if rest.is_empty() { stored.to_owned() } else { format!("{stored}.{rest}") }
    }

    /// Runs the validation that is specific to this version. The object and its `old` state are in the stored version.
    ///
    /// # Errors
    /// 422 with the validation errors.
    pub fn validate(&self, resource: &Resource, object: &Value, old: Option<&Value>) -> Result<(), Status> {
        let mut errors = Errors::default();
        (self.validate)(object, old, &mut errors);
        let name = object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default();
        if errors.is_empty() { Ok(()) } else { Err(Status::invalid(resource, name, errors.as_slice())) }
    }
}

fn api_version_of([group, version, _]: [&str; 3]) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn set_type(map: &mut Map<String, Value>, names: [&'static str; 3]) {
    map.insert("apiVersion".to_owned(), api_version_of(names).into());
    map.insert("kind".to_owned(), names[2].into());
}

fn rename<'a>(map: &mut Map<String, Value>, names: impl Iterator<Item = (&'a str, &'a str)>) {
    for (from, to) in names {
        if let Some(value) = map.remove(from) {
            map.insert(to.to_owned(), value);
        }
    }
}

/// Annotations in which version 1 of autoscalers keeps the fields that it lacks: as JSON, in the form of version 2.
const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

/// The part of an autoscaler, the field in it, and the annotation that stands for the field.
const ANNOTATED_FIELDS: [(&str, &str, &str); 4] = [
    ("spec", "metrics", METRICS),
    ("spec", "behavior", BEHAVIOR),
    ("status", "currentMetrics", CURRENT_METRICS),
    ("status", "conditions", CONDITIONS),
];

fn is_cpu(metric: &Value) -> bool {
    metric["type"] == "Resource" && metric["resource"]["name"] == "cpu"
}

fn scaler_to_stored(map: &mut Map<String, Value>) {
    for (part, field, annotation) in ANNOTATED_FIELDS {
        let annotations = map.get_mut("metadata").and_then(|metadata| metadata.get_mut("annotations"));
        let kept = annotations.and_then(Value::as_object_mut).and_then(|annotations| annotations.remove(annotation));
        let kept = kept.as_ref().and_then(Value::as_str).and_then(|text| serde_json::from_str(text).ok());
        if let (Some(kept), Some(Value::Object(part))) = (kept, map.get_mut(part)) {
            part.insert(field.to_owned(), kept);
        }
    }
    let Some(Value::Object(spec)) = map.get_mut("spec") else { return };
    if let Some(percent) = spec.remove("targetCPUUtilizationPercentage").filter(|percent| !percent.is_null()) {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": target}});
        match spec.entry("metrics").or_insert_with(|| json!([])) {
            Value::Array(metrics) => metrics.insert(0, cpu),
            other => *other = json!([cpu]),
        }
    }
    if let Some(Value::Object(status)) = map.get_mut("status") {
        status.remove("currentCPUUtilizationPercentage");
    }
}

fn scaler_to_served(map: &mut Map<String, Value>) {
    let metrics = map.get("spec").and_then(|spec| spec.get("metrics")).and_then(Value::as_array);
    let place = metrics.and_then(|metrics| {
        let has_percent = |metric: &Value| !metric["resource"]["target"]["averageUtilization"].is_null();
        metrics.iter().position(|metric| is_cpu(metric) && has_percent(metric))
    });
    if let (Some(place), Some(Value::Object(spec))) = (place, map.get_mut("spec"))
        && let Some(Value::Array(metrics)) = spec.get_mut("metrics")
    {
        let mut cpu = metrics.remove(place);
        let percent = cpu["resource"]["target"]["averageUtilization"].take();
        spec.insert("targetCPUUtilizationPercentage".to_owned(), percent);
    }
    let current = map.get("status").and_then(|status| status.get("currentMetrics")).and_then(Value::as_array);
    let current = current.and_then(|metrics| metrics.iter().find(|metric| is_cpu(metric)));
    let current = current.map(|cpu| cpu["resource"]["current"]["averageUtilization"].clone());
    if let (Some(percent), Some(Value::Object(status))) = (current, map.get_mut("status")) {
        status.insert("currentCPUUtilizationPercentage".to_owned(), percent);
    }
    for (part, field, annotation) in ANNOTATED_FIELDS {
        let kept = map.get_mut(part).and_then(Value::as_object_mut).and_then(|part| part.remove(field));
        let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        let Some(kept) = kept.filter(|value| !is_empty(value)) else { continue };
        if let Some(Value::Object(metadata)) = map.get_mut("metadata") {
            let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
            annotations[annotation] = kept.to_string().into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Kinds;

    fn resource(api_version: &str) -> &'static Resource {
        Kinds::built_in()
            .served()
            .find(|resource| of(resource).is_some() && resource.api_version() == api_version)
            .unwrap()
    }

    #[test]
    fn conversion_round_trips() {
        let event = json!({
            "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "e", "namespace": "ns"},
            "eventTime": "2026-01-01T00:00:00.000000Z", "reportingController": "a.io/c", "reportingInstance": "c-1",
            "action": "Bind", "reason": "Bound", "type": "Normal", "note": "done",
            "regarding": {"kind": "Pod", "name": "p", "namespace": "ns"},
        });
        let scaler = json!({
            "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "a", "namespace": "ns"},
            "spec": {"maxReplicas": 5, "minReplicas": 2, "targetCPUUtilizationPercentage": 70,
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}},
        });
        for object in [event, scaler] {
            let version = of(resource(object["apiVersion"].as_str().unwrap())).unwrap();
            let (group, kind) = version.stored();
            let stored = crate::resource::find(group, kind).unwrap();
            let written = super::super::prepare_create(stored, version.to_stored(object.clone())).unwrap();
            let read = version.to_served(written);
            for (part, value) in object.as_object().unwrap().iter().filter(|(part, _)| *part != "metadata") {
                match value {
                    Value::Object(fields) => {
                        fields.iter().for_each(|(name, value)| assert_eq!(&read[part][name], value))
                    }
                    value => assert_eq!(&read[part], value),
                }
            }
        }
    }

    #[test]
    fn other_metrics_go_through_the_old_version() {
        let version = of(resource("autoscaling/v1")).unwrap();
        let memory = json!({"type": "Resource",
            "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}});
        let cpu = json!({"type": "Resource",
            "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
        let stored = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "a"},
            "spec": {"maxReplicas": 3, "metrics": [cpu, memory], "scaleTargetRef": {"kind": "K", "name": "n"}}});
        let served = version.to_served(stored.clone());
        assert_eq!(served["spec"]["targetCPUUtilizationPercentage"], 50);
        assert_eq!(version.to_stored(served)["spec"]["metrics"], stored["spec"]["metrics"]);
    }

    #[test]
    fn events_have_other_names_and_stricter_rules() {
        let version = of(resource("events.k8s.io/v1")).unwrap();
        let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "message": "m"});
        let served = version.to_served(event);
        assert_eq!((&served["note"], &served["apiVersion"]), (&json!("m"), &json!("events.k8s.io/v1")));
        assert_eq!(version.stored_label("regarding.name"), "involvedObject.name");
        assert!(version.validate(resource("events.k8s.io/v1"), &json!({}), None).is_err());
    }
}

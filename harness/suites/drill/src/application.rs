//! An application and its nodes, as the drills need them. [`crate::input`] builds it from manifests.

pub use crate::outcome::{Origin, Unjudged};

use crate::outcome::{Site, Subject, Violation, Weakness};
use api::Resource;
use api::core::v1::Taint;
use api::schema::{self, Type};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The label with a node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The label with a node's host name.
pub const HOST_LABEL: &str = "kubernetes.io/hostname";

/// The CSI driver of all PersistentVolumes, and the provisioner of the stand-ins for StorageClasses.
pub const VOLUME_DRIVER: &str = "drill.seaworthy.io";

/// The annotation with the kind that the user wrote, on a built-in object that stands for a custom resource.
pub const DECLARED_KIND: &str = "drill.seaworthy.io/kind";

/// The annotation of a pod template with the number of its version, from 1, if a scenario's step has introduced it.
pub const VERSION: &str = "drill.seaworthy.io/version";

/// The annotation of a pod template whose pods never serve.
pub const BROKEN: &str = "drill.seaworthy.io/broken";

/// The annotation of a pod with the numbers of its workload and its version.
pub const REPLICA: &str = "drill.seaworthy.io/replica";

/// The subject of the drills.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Application {
    /// Valid objects of built-in kinds, with stand-ins for all that they refer to, in the order of creation.
    pub objects: Vec<Manifest>,
    /// The objects before an upgrade, in the same form. Empty unless the user gave an old rendering.
    pub previous: Vec<Manifest>,
    /// The objects that each step of a scenario applies, in the same form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later: Vec<Vec<Manifest>>,
    /// At least one node.
    pub nodes: Vec<Machine>,
    /// The settings that describe the nodes, as TOML, if the nodes were derived from the objects.
    pub derived_nodes: Option<String>,
    /// The places of the pods in a live cluster. Empty unless the input has nodes and pods.
    pub placement: Vec<Placed>,
    /// Sentences about everything that was assumed or left out.
    pub assumptions: Vec<String>,
    /// The objects of the input that drills leave out, although they may affect the application.
    pub unjudged: Vec<Unjudged>,
    pub mistakes: Vec<Mistake>,
    /// True if its containers are the functions of a test. Its pods then keep their configuration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_code: bool,
}

impl Application {
    /// Returns the object that a finding or an error is about.
    pub fn manifest(&self, subject: &Subject) -> Option<&Manifest> {
        self.all().find(|it| it.is(subject))
    }

    /// Returns the objects of all renderings.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Manifest> {
        self.objects.iter().chain(&self.previous).chain(self.later.iter().flatten())
    }
}

/// A defect in a part of the input that drills do not keep, such as a ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mistake {
    pub subject: Subject,
    pub violation: Violation,
    pub weakness: Weakness,
    /// A clause without a full stop.
    pub text: String,
    /// True if it shows only in the drill `upgrade`.
    pub is_of_upgrade: bool,
    /// The names that tell it from other mistakes of the same subject and weakness.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<Site>,
}

impl Mistake {
    pub(crate) fn new(subject: Subject, violation: Violation, weakness: Weakness, text: String) -> Self {
        Self { subject, violation, weakness, text, is_of_upgrade: false, detail: String::new(), site: None }
    }

    /// Sets the detail.
    pub(crate) fn about(self, names: &[&str]) -> Self {
        Self { detail: Vec::from_iter(names.iter().copied().filter(|it| !it.is_empty())).join("/"), ..self }
    }

    pub(crate) fn at(self, manifest: &Manifest, field: &str) -> Self {
        Self { site: manifest.site(field), ..self }
    }
}

/// An object that is ready to be created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The object, without status, owners and other fields that a server sets.
    pub object: Value,
    /// Its place in the input, or `None` for a stand-in.
    pub origin: Option<Origin>,
}

impl Manifest {
    /// Returns the object's identity, with the kind that the user wrote.
    pub fn subject(&self) -> Subject {
        Subject { namespace: self.namespace().into(), name: self.name().into(), kind: self.declared_kind().into() }
    }

    /// Returns one of the object's fields, unless the object is in no file.
    pub fn site(&self, field: &str) -> Option<Site> {
        Some(Site { object: self.subject(), origin: self.origin.clone()?, field: field.to_owned() })
    }

    /// Returns a field of the spec of the object's pods, unless the object is in no file.
    pub fn pod_site(&self, field: &str) -> Option<Site> {
        self.site(format!("{} spec {field}", self.template_pointer().replace('/', " ")).trim())
    }

    /// Returns whether this is the object that a subject names.
    pub fn is(&self, subject: &Subject) -> bool {
        self.name() == subject.name && self.namespace() == subject.namespace && self.declared_kind() == subject.kind
    }

    /// Returns the kind that the user wrote, such as `Rollout` for the Deployment that stands for one.
    pub fn declared_kind(&self) -> &str {
        self.object["metadata"]["annotations"][DECLARED_KIND].as_str().unwrap_or(self.kind())
    }

    /// Returns the object's built-in kind.
    pub fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    /// Returns the object's namespace, which is empty if its kind has none.
    pub fn namespace(&self) -> &str {
        self.object["metadata"]["namespace"].as_str().unwrap_or_default()
    }

    /// Returns the object's name.
    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Returns the object's resource.
    pub fn resource(&self) -> &'static Arc<Resource> {
        let version = self.object["apiVersion"].as_str().unwrap_or_default();
        let group = version.split_once('/').map_or("", |(group, _)| group);
        api::resource::find(group, self.kind()).expect("an application has only built-in kinds")
    }

    /// Returns the object's path in the API.
    pub fn path(&self) -> String {
        self.resource().path(self.namespace(), self.name())
    }

    /// Returns the JSON pointer to the object's pod template, which is empty for a pod.
    pub fn template_pointer(&self) -> &'static str {
        match self.kind() {
            "Pod" => "",
            "CronJob" => "/spec/jobTemplate/spec/template",
            _ => "/spec/template",
        }
    }

    /// Returns the object's pod template, the pod itself, or null.
    pub fn template(&self) -> &Value {
        self.object.pointer(self.template_pointer()).unwrap_or(&Value::Null)
    }

    /// Returns the HorizontalPodAutoscaler of this workload.
    pub fn autoscaler_among<'a>(&self, objects: &'a [Self]) -> Option<&'a Self> {
        objects.iter().filter(|it| it.kind() == "HorizontalPodAutoscaler").find(|it| {
            let target = &it.object["spec"]["scaleTargetRef"];
            it.namespace() == self.namespace() && target["kind"] == self.kind() && target["name"] == self.name()
        })
    }

    /// Returns the replicas of this workload, moved into the range of its autoscaler.
    pub fn replicas_among(&self, objects: &[Self]) -> u32 {
        let count = |value: &Value| value.as_u64().map_or(1, |it| u32::try_from(it).unwrap_or(u32::MAX));
        let replicas = count(&self.object["spec"]["replicas"]);
        match self.autoscaler_among(objects).map(|it| &it.object["spec"]) {
            // Zero replicas switch an autoscaler off.
            Some(spec) if replicas > 0 => replicas.min(count(&spec["maxReplicas"])).max(count(&spec["minReplicas"])),
            _ => replicas,
        }
    }
}

/// A node of the simulated cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    pub name: String,
    /// All labels, including host name, operating system, architecture and zone.
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
    /// Quantities that the application may use: `cpu`, `memory`, `pods`, `ephemeral-storage` and any others.
    pub allocatable: BTreeMap<String, String>,
}

impl Machine {
    /// Returns the node's zone. Nodes of a live cluster may have none.
    pub fn zone(&self) -> Option<&str> {
        self.labels.get(ZONE_LABEL).map(String::as_str)
    }
}

/// The place of a pod in a live cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placed {
    pub namespace: String,
    /// Kind of the workload in [`Application::objects`] that the pod belongs to; `Pod` if it stands alone.
    pub kind: String,
    /// Name of that workload.
    pub workload: String,
    /// Name of the pod. Only StatefulSets and single pods have the same names in a drill.
    pub pod: String,
    /// One of [`Application::nodes`].
    pub node: String,
}

/// Returns the type of the objects in a field.
pub(crate) fn type_of(kind: &schema::Kind) -> Option<&'static Type> {
    match kind {
        schema::Kind::Object(id) => Some(id.get()),
        schema::Kind::List(element) => type_of(element),
        _ => None,
    }
}

//! An application and its nodes, as the drills need them. [`crate::input`] builds it from manifests.

use crate::Subject;
use api::Resource;
use api::core::v1::Taint;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;

/// The label with a node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The CSI driver of all PersistentVolumes, and the provisioner of the stand-ins for StorageClasses.
pub const VOLUME_DRIVER: &str = "drill.seaworthy.io";

/// The subject of the drills.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Application {
    /// Valid objects of built-in kinds, with stand-ins for all that they refer to, in the order of creation.
    pub objects: Vec<Manifest>,
    /// At least one node.
    pub nodes: Vec<Machine>,
    /// The places of the pods in a live cluster. Empty unless the input has nodes and pods.
    pub placement: Vec<Placed>,
    /// Sentences about everything that was assumed or left out.
    pub assumptions: Vec<String>,
}

impl Application {
    /// Returns the object that a finding or an error is about.
    pub fn manifest(&self, Subject { namespace, name, kind }: &Subject) -> Option<&Manifest> {
        self.objects.iter().find(|it| it.kind() == kind && it.namespace() == namespace && it.name() == name)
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
    /// Returns the object's kind.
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
}

/// A line of the input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The path as the user gave it, or `<stdin>`.
    pub file: String,
    /// Counted from 1.
    pub line: usize,
}

impl Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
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

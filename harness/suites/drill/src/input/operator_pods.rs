//! The entries `[[pods]]` of the settings, which describe the pods that an operator would create.

use super::documents::Document;
use super::settings_file::SettingsFile;
use super::{InputError, Options, listed, validate};
use crate::application::{Application, DECLARED_KIND, HOST_LABEL, Manifest, ZONE_LABEL};
use api::ObjectExt;
use api::apps::v1::StatefulSet;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The label by which the StatefulSet of an entry selects its own pods.
const OWNER_LABEL: &str = "drill.seaworthy.io/owner";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OperatorPods {
    /// The custom resource, as `KIND/NAME`.
    owner: String,
    namespace: Option<String>,
    replicas: u32,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    /// Container ports by name.
    #[serde(default)]
    ports: BTreeMap<String, u16>,
    #[serde(default)]
    requests: BTreeMap<String, Value>,
    /// True if each pod has a volume of its own.
    #[serde(default)]
    volume: bool,
    spread: Option<Spread>,
}

/// The failure domains over which the pods are spread evenly.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Spread {
    Nodes,
    Zones,
}

/// Adds a StatefulSet for each entry to both renderings. Returns a sentence that lists them.
pub(super) fn add(
    application: &mut Application,
    file: &SettingsFile,
    options: &Options,
) -> Result<Option<String>, InputError> {
    let mut names = BTreeSet::new();
    for entry in file.operator_pods() {
        let manifest =
            entry.get_ref().manifest(application, options).map_err(|why| file.error(entry.span(), &why.0))?;
        application.unjudged.retain(|it| !manifest.is(&it.subject));
        names.insert(manifest.title());
        if !application.previous.is_empty() {
            application.previous.push(manifest.clone());
        }
        application.objects.push(manifest);
    }
    Ok(listed("The pods of [[pods]] run as StatefulSets with a readiness probe", names))
}

impl OperatorPods {
    fn manifest(&self, application: &Application, options: &Options) -> Result<Manifest, InputError> {
        let owner = self.owner.split_once('/').filter(|(kind, _)| !kind.is_empty());
        let (kind, name) =
            owner.ok_or_else(|| InputError("write owner as KIND/NAME, such as Cluster/db".to_owned()))?;
        let mut known = application.unjudged.iter().map(|it| &it.subject);
        let known = known.find(|it| it.kind.eq_ignore_ascii_case(kind) && it.name == name);
        let kind = known.map_or(kind, |it| &it.kind);
        let namespace = self.namespace.as_ref().or(known.map(|it| &it.namespace));
        let namespace = namespace.map_or(options.default_namespace(), String::as_str);
        let mut document = Document::of(json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": name, "namespace": namespace, "annotations": {DECLARED_KIND: kind}},
            "spec": self.spec(name),
        }));
        if application.objects.iter().any(|it| it.key() == document.manifest.key()) {
            return Err(InputError(format!("a StatefulSet is already named {name}; give the owner another name")));
        }
        validate::decode(&mut document, StatefulSet::resource())?;
        validate::check(&document, StatefulSet::resource())?;
        Ok(document.manifest)
    }

    fn spec(&self, name: &str) -> Value {
        let selector = json!({"matchLabels": {OWNER_LABEL: name}});
        let mut labels = json!(self.labels);
        labels[OWNER_LABEL] = name.into();
        let ports = self.ports.iter().map(|(name, port)| json!({"name": name, "containerPort": port}));
        let container = json!({
            "name": "main",
            "image": "operand",
            "ports": ports.collect::<Value>(),
            "resources": {"requests": self.requests},
            "readinessProbe": {"exec": {"command": ["true"]}},
        });
        let mut spec = json!({
            "replicas": self.replicas,
            "podManagementPolicy": "Parallel",
            "selector": selector,
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        });
        if let Some(spread) = self.spread {
            let key = match spread {
                Spread::Nodes => HOST_LABEL,
                Spread::Zones => ZONE_LABEL,
            };
            spec["template"]["spec"]["topologySpreadConstraints"] = json!([{
                "topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": "Honor",
                "labelSelector": selector,
            }]);
        }
        if self.volume {
            let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
            spec["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        }
        spec
    }
}

//! Pods that read ConfigMaps and a Secret, which are edited, deleted, and sometimes created after the pods.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, create, delete};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use record::{READER, SETTINGS_PREFIX, Source};
use rt::random::Random;
use serde_json::{Value, json};

/// Name of the StatefulSet, and the number of its pods.
const READERS: &str = "readers";
const REPLICAS: u64 = 3;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(routine);
}

fn routine(random: &mut Random) -> Routine {
    Routine { first: vec![readers()], action, pause_ms: 500..7_000, last: create_all(random) }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let source = one_of(random, &Source::ALL);
    let deletion = |source: Source| delete(source.resource(), source.name(), "Background");
    let mut writes = create_all(random);
    match (random.below(10), source) {
        (0, _) => writes.push(deletion(source)),
        (1..=3, _) => writes.push(ApiWrite::delete_pod(NAMESPACE, &format!("{READERS}-{}", random.below(REPLICAS)))),
        (_, Source::Release) => writes.insert(0, deletion(source)),
        (_, Source::Settings | Source::Password) => {
            let edit = if random.chance(300) { json!({"data": {"extra": null}}) } else { content(source, random) };
            writes.push(ApiWrite::patch_object("change", source.resource(), source.name(), NAMESPACE, edit));
        }
    }
    writes
}

/// Returns the requests that create any missing ConfigMaps and the Secret.
fn create_all(random: &mut Random) -> Vec<ApiWrite> {
    let create = |source: Source| {
        let mut object = content(source, random);
        object["metadata"] = json!({"name": source.name()});
        ApiWrite::create_object(source.resource(), NAMESPACE, source.name(), object)
    };
    Source::ALL.map(create).into()
}

/// Generates a version of a ConfigMap or Secret. All its keys have a value unique to this version, and one key is
/// optional.
fn content(source: Source, random: &mut Random) -> Value {
    // Hexadecimal digits are valid base64 as well.
    let value = format!("{:016x}", random.next_u64());
    let mut data = json!({"first": value, "second": value});
    let has_extra = random.chance(500);
    if source != Source::Release {
        data["extra"] = json!(has_extra.then_some(value));
    }
    json!({"data": data, "immutable": source == Source::Release})
}

fn readers() -> ApiWrite {
    let volume = |source: Source| match source {
        Source::Settings | Source::Release => json!({"name": source.name(), "configMap": {"name": source.name()}}),
        Source::Password => json!({"name": source.name(), "secret": {"secretName": source.name()}}),
    };
    let mount = |source: Source| json!({"name": source.name(), "mountPath": format!("/etc/{}", source.name())});
    let mut mounts = Vec::from(Source::ALL.map(mount));
    mounts.push(json!({"name": Source::Release.name(), "mountPath": "/etc/version", "subPath": "first"}));
    let container = json!({
        "name": READER,
        "image": "hollow/web:1",
        "env": [{"name": "HOLLOW_DRAIN_MS", "value": "2500"}],
        "envFrom": [{"prefix": SETTINGS_PREFIX, "configMapRef": {"name": Source::Settings.name()}}],
        "volumeMounts": mounts,
    });
    let labels = json!({"set": READERS});
    let pod =
        json!({"terminationGracePeriodSeconds": 4, "containers": [container], "volumes": Source::ALL.map(volume)});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({
        "replicas": REPLICAS,
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels},
        "template": template,
    });
    create("statefulsets", READERS, &spec)
}

//! Helpers for ConfigMap and Secret volumes: each key is a file that tracks its object.

use crate::context::Context;
use crate::failure::Outcome;
use crate::manifests::{one_shot, repeat_forever, shell};
use serde_json::{Value, json};
use std::time::Duration;

/// A kind of volume that shows the data of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    ConfigMap,
    Secret,
    ProjectedConfigMap,
    ProjectedSecret,
}

/// The user and group of a non-root pod.
pub const USER: u32 = 1000;
pub const GROUP: u32 = 1001;

/// Timeout for a file to reflect a change of its object: one kubelet sync period, plus another for a cached copy.
pub const UPDATE: Duration = Duration::from_secs(240);

/// Mount path of the volume in containers.
const MOUNT_PATH: &str = "/etc/volume";

impl Kind {
    fn is_secret(self) -> bool {
        matches!(self, Kind::Secret | Kind::ProjectedSecret)
    }

    fn is_projected(self) -> bool {
        matches!(self, Kind::ProjectedConfigMap | Kind::ProjectedSecret)
    }

    /// Returns the plural resource name of the source objects.
    pub fn plural(self) -> &'static str {
        if self.is_secret() { "secrets" } else { "configmaps" }
    }

    /// Returns a ConfigMap or Secret with this data.
    pub fn object(self, name: &str, data: &Value) -> Value {
        let (kind, field) = if self.is_secret() { ("Secret", "stringData") } else { ("ConfigMap", "data") };
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, field: data})
    }

    /// Returns a volume backed by the object `name`, with extra `fields` such as `items`, and a default file mode.
    pub fn volume(self, volume: &str, name: &str, fields: &Value, mode: Option<u32>) -> Value {
        let (source, reference) = match self {
            Kind::Secret => ("secret", "secretName"),
            Kind::ProjectedSecret => ("secret", "name"),
            Kind::ConfigMap | Kind::ProjectedConfigMap => ("configMap", "name"),
        };
        let mut content = fields.clone();
        content[reference] = json!(name);
        let (kind, mut content) = if self.is_projected() {
            ("projected", json!({"sources": [{source: content}]}))
        } else {
            (source, content)
        };
        if let Some(mode) = mode {
            content["defaultMode"] = json!(mode);
        }
        json!({"name": volume, kind: content})
    }
}

fn three_keys(end: &str) -> Value {
    json!({"data-1": format!("value-1{end}"), "data-2": format!("value-2{end}"), "data-3": format!("value-3{end}")})
}

/// Returns a script that shows the mode and the content of a file.
pub fn show(file: &str) -> String {
    format!("set -e; stat -L -c 'mode %A' {file}; echo \"content $(cat {file})\"; ")
}

/// Returns the permission string that `ls` prints for this mode.
fn permission_string(mode: Option<u32>) -> &'static str {
    match mode {
        None => "mode -rw-r--r--",
        Some(0o400) => "mode -r--------",
        Some(0o440) => "mode -r--r-----",
        Some(_) => "a mode that no test sets",
    }
}

/// Creates the object `name` and checks that a pod with this security context reads its first key from a volume.
pub async fn is_read(context: &Context, kind: Kind, name: &str, mode: Option<u32>, security: Value) -> Outcome {
    let end = if kind.is_secret() { "\n" } else { "" };
    context.objects("v1", kind.plural()).create(&kind.object(name, &three_keys(end))).await?;
    let mut container = shell("reader", &show(&format!("{MOUNT_PATH}/data-1")));
    container["volumeMounts"] = json!([{"name": "volume", "mountPath": MOUNT_PATH, "readOnly": !kind.is_secret()}]);
    let mut pod = one_shot("reader", &[container], &[kind.volume("volume", name, &json!({}), mode)]);
    pod["spec"]["securityContext"] = security;
    context.expect_output(&pod, "", &["content value-1\n", permission_string(mode)]).await
}

/// Like [`is_read`], but with a key that is mapped to another path and has its own mode.
pub async fn is_read_at_another_path(context: &Context, kind: Kind, mode: Option<u32>, security: Value) -> Outcome {
    let (key, path, content) = if kind.is_secret() {
        ("data-1", "new-path-data-1", "content value-1\n")
    } else {
        ("data-2", "path/to/data-2", "content value-2\n")
    };
    context.objects("v1", kind.plural()).create(&kind.object("object", &three_keys(""))).await?;
    let mut item = json!({"key": key, "path": path});
    let mut all = None;
    match mode {
        // Upstream sets the mode of the whole volume here.
        Some(_) if kind.is_projected() => all = mode,
        Some(mode) => item["mode"] = json!(mode),
        None => {}
    }
    let mut container = shell("reader", &show(&format!("{MOUNT_PATH}/{path}")));
    container["volumeMounts"] = json!([{"name": "volume", "mountPath": MOUNT_PATH, "readOnly": !kind.is_secret()}]);
    let mut pod = one_shot("reader", &[container], &[kind.volume("volume", "object", &json!({"items": [item]}), all)]);
    pod["spec"]["securityContext"] = security;
    context.expect_output(&pod, "", &[content, permission_string(mode)]).await
}

/// Checks that a pod reads one object from two volumes.
pub async fn is_read_in_two_volumes(context: &Context, kind: Kind) -> Outcome {
    context.objects("v1", kind.plural()).create(&kind.object("object", &three_keys("\n"))).await?;
    let volumes = ["one", "two"].map(|volume| kind.volume(volume, "object", &json!({}), None));
    let mut container = shell("reader", &(show("/etc/one/data-1") + &show("/etc/two/data-1") + "cmp /etc/*/data-1"));
    let mount = |volume: &str| json!({"name": volume, "mountPath": format!("/etc/{volume}"), "readOnly": true});
    container["volumeMounts"] = json!([mount("one"), mount("two")]);
    let pod = one_shot("reader", &[container], &volumes);
    context.expect_output(&pod, "", &["content value-1\n", permission_string(None)]).await
}

/// Checks that a running container sees a change of the object.
pub async fn follows_a_change(context: &Context, kind: Kind) -> Outcome {
    let objects = context.objects("v1", kind.plural());
    objects.create(&kind.object("object", &json!({"data-1": "value-1"}))).await?;
    let mut container = shell("reader", &repeat_forever(&format!("cat {MOUNT_PATH}/data-1; echo")));
    container["volumeMounts"] = json!([{"name": "volume", "mountPath": MOUNT_PATH, "readOnly": true}]);
    let pod = one_shot("reader", &[container], &[kind.volume("volume", "object", &json!({}), None)]);
    context.run_pod(&pod).await?;
    context.wait_for_log("reader", "reader", "value-1", UPDATE).await?;
    objects.replace(&kind.object("object", &json!({"data-1": "value-2"}))).await?;
    context.wait_for_log("reader", "reader", "value-2", UPDATE).await
}

/// Checks that volumes of optional objects reflect their creation, change and deletion.
pub async fn follows_optional_objects(context: &Context, kind: Kind) -> Outcome {
    const NAMES: [(&str, &str); 3] = [("deleted", "data-1"), ("updated", "data-3"), ("created", "data-1")];
    let objects = context.objects("v1", kind.plural());
    let data = json!({"data-1": "value-1"});
    objects.create(&kind.object("deleted", &data)).await?;
    objects.create(&kind.object("updated", &data)).await?;
    let containers = NAMES.map(|(name, key)| {
        let mut container = shell(name, &repeat_forever(&format!("cat {MOUNT_PATH}/{name}/{key} && echo")));
        container["volumeMounts"] =
            json!([{"name": name, "mountPath": format!("{MOUNT_PATH}/{name}"), "readOnly": true}]);
        container
    });
    let volumes = NAMES.map(|(name, _)| kind.volume(name, name, &json!({"optional": true}), None));
    context.run_pod(&one_shot("reader", &containers, &volumes)).await?;
    let logs = async |container: &str, text: &str| context.wait_for_log("reader", container, text, UPDATE).await;
    logs("created", "created/data-1': No such file").await?;
    logs("updated", "updated/data-3': No such file").await?;
    logs("deleted", "value-1").await?;

    objects.delete("deleted").await?;
    objects.replace(&kind.object("updated", &json!({"data-3": "value-3"}))).await?;
    objects.create(&kind.object("created", &data)).await?;
    logs("created", "value-1").await?;
    logs("updated", "value-3").await?;
    logs("deleted", "deleted/data-1': No such file").await
}

//! Secret volumes, and immutable Secrets.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::Outcome;
use crate::storage::configmap_volume::stays;
use crate::storage::files::{self, GROUP, Kind, USER};
use serde_json::json;

table! {
    "Secrets should be immutable if `immutable` field is set" => an_immutable_secret_cannot_change,
    "Secrets should be consumable from pods in volume [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", None, json!({})),
    "Secrets should be consumable from pods in volume with defaultMode set [LinuxOnly] [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", Some(0o400), json!({})),
    "Secrets should be consumable from pods in volume as non-root with defaultMode and fsGroup set [LinuxOnly] \
     [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", Some(0o440), json!({"runAsUser": USER, "fsGroup": GROUP})),
    "Secrets should be consumable from pods in volume with mappings [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, None, json!({})),
    "Secrets should be consumable from pods in volume with mappings and Item Mode set [LinuxOnly] [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, Some(0o400), json!({})),
    "Secrets should be able to mount in a volume regardless of a different secret existing with same name in \
     different namespace [NodeConformance]"
        => other_namespaces_do_not_matter,
    "Secrets should be consumable in multiple volumes in a pod [NodeConformance]"
        => |context| files::is_read_in_two_volumes(context, KIND),
    "Secrets optional updates should be reflected in volume [NodeConformance]"
        => |context| files::follows_optional_objects(context, KIND),
}

async fn an_immutable_secret_cannot_change(context: &Context) -> Outcome {
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "immutable"},
        "data": {"data-1": "dmFsdWUtMQo=", "data-2": "dmFsdWUtMgo=", "data-3": "dmFsdWUtMwo="},
    });
    stays(&context.objects("v1", "secrets"), &secret, ["dmFsdWUtNAo=", "dmFsdWUtNQo="]).await
}

const KIND: Kind = Kind::Secret;

async fn other_namespaces_do_not_matter(context: &Context) -> Outcome {
    let other = context.name("secrets");
    context.create_namespace(&other, &json!({})).await?;
    let secret = KIND.object("object", &json!({"data-0": "a text of another namespace\n"}));
    context.objects_in(&other, "v1", "secrets").create(&secret).await?;
    let outcome = files::is_read(context, KIND, "object", None, json!({})).await;
    context.cluster("v1", "namespaces").delete(&other).await?;
    outcome
}

//! ConfigMap volumes, and immutable ConfigMaps.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::manifests::{config_map, one_shot, repeat_forever, shell};
use crate::objects::Objects;
use crate::storage::files::{self, Kind, UPDATE, USER};
use serde_json::{Value, json};

table! {
    "ConfigMap should be immutable if `immutable` field is set" => an_immutable_map_cannot_change,
    "ConfigMap should be consumable from pods in volume [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", None, json!({})),
    "ConfigMap should be consumable from pods in volume with defaultMode set [LinuxOnly] [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", Some(0o400), json!({})),
    "ConfigMap should be consumable from pods in volume as non-root [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", None, json!({"runAsUser": USER})),
    "ConfigMap should be consumable from pods in volume with mappings [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, None, json!({})),
    "ConfigMap should be consumable from pods in volume with mappings and Item mode set [LinuxOnly] [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, Some(0o400), json!({})),
    "ConfigMap should be consumable from pods in volume with mappings as non-root [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, None, json!({"runAsUser": USER})),
    "ConfigMap updates should be reflected in volume [NodeConformance]"
        => |context| files::follows_a_change(context, KIND),
    "ConfigMap binary data should be reflected in volume [NodeConformance]" => binary_data_is_kept,
    "ConfigMap optional updates should be reflected in volume [NodeConformance]"
        => |context| files::follows_optional_objects(context, KIND),
    "ConfigMap should be consumable in multiple volumes in the same pod [NodeConformance]"
        => |context| files::is_read_in_two_volumes(context, KIND),
}

async fn an_immutable_map_cannot_change(context: &Context) -> Outcome {
    let data = json!({"data-1": "value-1", "data-2": "value-2", "data-3": "value-3"});
    let map = config_map("immutable", &json!({}), &data);
    stays(&context.objects("v1", "configmaps"), &map, ["value-4", "value-5"]).await
}

/// Creates a ConfigMap or Secret, makes it immutable, and fails unless its data then cannot be changed. `values` are
/// the values to write.
pub async fn stays(objects: &Objects<'_>, new: &Value, values: [&str; 2]) -> Outcome {
    let name = new["metadata"]["name"].as_str().unwrap_or_default();
    let mut object = objects.create(new).await?;
    object["data"]["data-4"] = values[0].into();
    object = objects.replace(&object).await?;
    object["immutable"] = true.into();
    object = objects.replace(&object).await?;

    let is_refused = async |changed: &Value, what: &str| -> Outcome {
        match objects.replace(changed).await {
            Err(error) if error.code() == 422 => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => Err(format!("{what} can be changed").into()),
        }
    };
    object["data"]["data-5"] = values[1].into();
    is_refused(&object, "the data").await?;
    let mut object = objects.get(name).await?;
    equal("immutable", &object["immutable"], true)?;
    object["immutable"] = false.into();
    is_refused(&object, "immutable").await?;

    let mut object = objects.get(name).await?;
    object["metadata"]["labels"] = json!({"label1": "value1"});
    objects.replace(&object).await?;
    objects.delete(name).await.map(drop).map_err(Into::into)
}

const KIND: Kind = Kind::ConfigMap;

async fn binary_data_is_kept(context: &Context) -> Outcome {
    let mut map = KIND.object("object", &json!({"data-1": "value-1"}));
    // Bytes that are not valid UTF-8: de ca fe ba d0 fe ff.
    map["binaryData"] = json!({"dump.bin": "3sr+utD+/w=="});
    context.objects("v1", "configmaps").create(&map).await?;
    let containers = [
        shell("text", &repeat_forever("cat /etc/volume/data-1; echo")),
        shell("binary", "hexdump -C /etc/volume/dump.bin; sleep 600"),
    ]
    .map(|mut container| {
        container["volumeMounts"] = json!([{"name": "volume", "mountPath": "/etc/volume", "readOnly": true}]);
        container
    });
    context.run_pod(&one_shot("reader", &containers, &[KIND.volume("volume", "object", &json!({}), None)])).await?;
    context.wait_for_log("reader", "text", "value-1", UPDATE).await?;
    context.wait_for_log("reader", "binary", "de ca fe ba d0 fe ff", UPDATE).await
}

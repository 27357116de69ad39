//! Projected volumes of Secrets.

use crate::behaviour::table;
use crate::storage::files::{self, GROUP, Kind, USER};
use serde_json::json;

table! {
    "Projected secret should be consumable from pods in volume [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", None, json!({})),
    "Projected secret should be consumable from pods in volume with defaultMode set [LinuxOnly] [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", Some(0o400), json!({})),
    "Projected secret should be consumable from pods in volume as non-root with defaultMode and fsGroup set \
     [LinuxOnly] [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", Some(0o440), json!({"runAsUser": USER, "fsGroup": GROUP})),
    "Projected secret should be consumable from pods in volume with mappings [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, None, json!({})),
    "Projected secret should be consumable from pods in volume with mappings and Item Mode set [LinuxOnly] \
     [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, Some(0o400), json!({})),
    "Projected secret should be consumable in multiple volumes in a pod [NodeConformance]"
        => |context| files::is_read_in_two_volumes(context, KIND),
    "Projected secret optional updates should be reflected in volume [NodeConformance]"
        => |context| files::follows_optional_objects(context, KIND),
}

const KIND: Kind = Kind::ProjectedSecret;

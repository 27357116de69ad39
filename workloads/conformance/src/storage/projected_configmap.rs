//! Projected volumes of ConfigMaps.

use crate::behaviour::table;
use crate::storage::files::{self, Kind, USER};
use serde_json::json;

table! {
    "Projected configMap should be consumable from pods in volume [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", None, json!({})),
    "Projected configMap should be consumable from pods in volume with defaultMode set [LinuxOnly] [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", Some(0o400), json!({})),
    "Projected configMap should be consumable from pods in volume as non-root [NodeConformance]"
        => |context| files::is_read(context, KIND, "object", None, json!({"runAsUser": USER})),
    "Projected configMap should be consumable from pods in volume with mappings [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, None, json!({})),
    "Projected configMap should be consumable from pods in volume with mappings and Item mode set [LinuxOnly] \
     [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, Some(0o400), json!({})),
    "Projected configMap should be consumable from pods in volume with mappings as non-root [NodeConformance]"
        => |context| files::is_read_at_another_path(context, KIND, None, json!({"runAsUser": USER})),
    "Projected configMap updates should be reflected in volume [NodeConformance]"
        => |context| files::follows_a_change(context, KIND),
    "Projected configMap optional updates should be reflected in volume [NodeConformance]"
        => |context| files::follows_optional_objects(context, KIND),
    "Projected configMap should be consumable in multiple volumes in the same pod [NodeConformance]"
        => |context| files::is_read_in_two_volumes(context, KIND),
}

const KIND: Kind = Kind::ProjectedConfigMap;

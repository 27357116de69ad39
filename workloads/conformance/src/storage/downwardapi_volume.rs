//! Volumes of the downward API.

use crate::behaviour::table;
use crate::storage::pod_info;
use serde_json::json;

table! {
    "Downward API volume should provide podname only [NodeConformance]"
        => |context| pod_info::has_the_name(context, PROJECTED),
    "Downward API volume should set DefaultMode on files [LinuxOnly] [NodeConformance]"
        => |context| pod_info::has_the_mode(context, PROJECTED, None, Some(0o400)),
    "Downward API volume should set mode on item file [LinuxOnly] [NodeConformance]"
        => |context| pod_info::has_the_mode(context, PROJECTED, Some(0o400), None),
    "Downward API volume should update labels on modification [NodeConformance]"
        => |context| pod_info::follows_the_metadata(
            context, PROJECTED, "labels", json!({"key1": "value1", "key2": "value2"}), ("key3", "value3"),
        ),
    "Downward API volume should update annotations on modification [NodeConformance]"
        => |context| pod_info::follows_the_metadata(
            context, PROJECTED, "annotations", json!({"builder": "bar"}), ("builder", "foo"),
        ),
    "Downward API volume should provide container's cpu limit [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "cpu_limit", "2"),
    "Downward API volume should provide container's memory limit [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "memory_limit", "134217728"),
    "Downward API volume should provide container's cpu request [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "cpu_request", "1"),
    "Downward API volume should provide container's memory request [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "memory_request", "33554432"),
    "Downward API volume should provide node allocatable (cpu) as default cpu limit if the limit is not set \
     [NodeConformance]"
        => |context| pod_info::limit_defaults_to_node_allocatable(context, PROJECTED, "cpu_limit"),
    "Downward API volume should provide node allocatable (memory) as default memory limit if the limit is not set \
     [NodeConformance]"
        => |context| pod_info::limit_defaults_to_node_allocatable(context, PROJECTED, "memory_limit"),
}

const PROJECTED: bool = false;

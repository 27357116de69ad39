//! Projected volumes of the downward API.

use crate::behaviour::table;
use crate::storage::pod_info;
use serde_json::json;

table! {
    "Projected downwardAPI should provide podname only [NodeConformance]"
        => |context| pod_info::has_the_name(context, PROJECTED),
    "Projected downwardAPI should set DefaultMode on files [LinuxOnly] [NodeConformance]"
        => |context| pod_info::has_the_mode(context, PROJECTED, None, Some(0o400)),
    "Projected downwardAPI should set mode on item file [LinuxOnly] [NodeConformance]"
        => |context| pod_info::has_the_mode(context, PROJECTED, Some(0o400), None),
    "Projected downwardAPI should update labels on modification [NodeConformance]"
        => |context| pod_info::follows_the_metadata(
            context, PROJECTED, "labels", json!({"key1": "value1", "key2": "value2"}), ("key3", "value3"),
        ),
    "Projected downwardAPI should update annotations on modification [NodeConformance]"
        => |context| pod_info::follows_the_metadata(
            context, PROJECTED, "annotations", json!({"builder": "bar"}), ("builder", "foo"),
        ),
    "Projected downwardAPI should provide container's cpu limit [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "cpu_limit", "2"),
    "Projected downwardAPI should provide container's memory limit [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "memory_limit", "134217728"),
    "Projected downwardAPI should provide container's cpu request [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "cpu_request", "1"),
    "Projected downwardAPI should provide container's memory request [NodeConformance]"
        => |context| pod_info::has_the_resource(context, PROJECTED, "memory_request", "33554432"),
    "Projected downwardAPI should provide node allocatable (cpu) as default cpu limit if the limit is not set \
     [NodeConformance]"
        => |context| pod_info::limit_defaults_to_node_allocatable(context, PROJECTED, "cpu_limit"),
    "Projected downwardAPI should provide node allocatable (memory) as default memory limit if the limit is not set \
     [NodeConformance]"
        => |context| pod_info::limit_defaults_to_node_allocatable(context, PROJECTED, "memory_limit"),
}

const PROJECTED: bool = true;

//! ConfigMaps: their API operations, and their use in environment variables.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_newer};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{config_map, one_shot, shell};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "ConfigMap should fail to create ConfigMap with empty key" => a_key_is_not_empty,
    "ConfigMap should run through a ConfigMap lifecycle" => config_map_lifecycle,
    "ConfigMap should be consumable via environment variable [NodeConformance]" => a_variable_has_the_value_of_a_key,
    "ConfigMap should be consumable via the environment [NodeConformance]" => every_key_is_a_variable,
    "ConfigMap should be consumable as environment variable names with various prefixes" => variables_have_any_prefix,
    "ConfigMap should update ConfigMap successfully [NodeConformance]" => an_update_replaces_all_data,
}

async fn a_key_is_not_empty(context: &Context) -> Outcome {
    let map = config_map("map", &json!({}), &json!({"": "value-1"}));
    let created = context.objects("v1", "configmaps").create(&map).await;
    ensure(created.is_err_and(|error| error.code() == 422), "a ConfigMap with an empty key is not refused")
}

async fn config_map_lifecycle(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    let value = context.name("patched");
    let new = config_map("test-configmap", &json!({"test-configmap-static": "true"}), &json!({"valueName": "value"}));
    maps.create(&new).await?;
    let created = maps.get("test-configmap").await?;
    equal("the data", &created["data"], new["data"].clone())?;
    equal("the label", &created["metadata"]["labels"], new["metadata"]["labels"].clone())?;
    has_version(&created)?;

    let patch = json!({"metadata": {"labels": {"test-configmap": value}}, "data": {"valueName": "value1"}});
    let patched = maps.patch("test-configmap", Patch::Strategic, &patch).await?;
    is_newer(&patched, &created)?;
    let listed = context.cluster("v1", "configmaps").list(&format!("?labelSelector=test-configmap={value}")).await?;
    let is = |map: &Value| {
        map["metadata"]["name"] == "test-configmap"
            && map["metadata"]["namespace"] == context.namespace()
            && map["metadata"]["labels"]["test-configmap-static"] == "true"
            && map["data"]["valueName"] == "value1"
    };
    ensure(listed.iter().any(is), "the list of all namespaces lacks the ConfigMap")?;

    let query = "?labelSelector=test-configmap-static=true";
    maps.delete_all(query).await?;
    count("ConfigMaps are left", &maps.list(query).await?, 0)
}

/// Data of three keys.
pub(super) fn data() -> Value {
    json!({"data-1": "value-1", "data-2": "value-2", "data-3": "value-3"})
}

/// Prefixes of variable names, including some that a shell would not accept.
pub(super) const PREFIXES: [&str; 5] = ["", "1-", "$_-", "ABC_", "#@!"];

/// Checks that a container has a variable for each key of an object and each of these prefixes.
pub(super) async fn has_all_variables(context: &Context, reference: &str, name: &str, prefixes: &[&str]) -> Outcome {
    let mut container = shell("env", "env");
    // A shell may drop variables whose names are not valid identifiers.
    container["command"] = json!(["env"]);
    let source = |prefix: &&str| json!({"prefix": prefix, reference: {"name": name}});
    container["envFrom"] = prefixes.iter().map(source).collect();
    let log = context.output_of(&one_shot("env", &[container], &[]), "").await?;
    for prefix in prefixes {
        for number in 1..=3 {
            let variable = format!("{prefix}data-{number}=value-{number}");
            equal(&variable, &json!(log.lines().any(|line| line == variable)), true)?;
        }
    }
    Ok(())
}

async fn a_variable_has_the_value_of_a_key(context: &Context) -> Outcome {
    context.objects("v1", "configmaps").create(&config_map("map", &json!({}), &data())).await?;
    let mut container = shell("env", "env");
    let key = json!({"configMapKeyRef": {"name": "map", "key": "data-1"}});
    container["env"] = json!([{"name": "CONFIG_DATA_1", "valueFrom": key}]);
    context.expect_output(&one_shot("env", &[container], &[]), "", &["CONFIG_DATA_1=value-1\n"]).await
}

async fn every_key_is_a_variable(context: &Context) -> Outcome {
    context.objects("v1", "configmaps").create(&config_map("map", &json!({}), &data())).await?;
    has_all_variables(context, "configMapRef", "map", &["", "p-"]).await
}

async fn variables_have_any_prefix(context: &Context) -> Outcome {
    context.objects("v1", "configmaps").create(&config_map("map", &json!({}), &data())).await?;
    has_all_variables(context, "configMapRef", "map", &PREFIXES).await
}

async fn an_update_replaces_all_data(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    maps.create(&config_map("map", &json!({}), &data())).await?;
    maps.replace(&config_map("map", &json!({}), &json!({"data": "value"}))).await?;
    equal("the data", &maps.get("map").await?["data"], json!({"data": "value"}))
}

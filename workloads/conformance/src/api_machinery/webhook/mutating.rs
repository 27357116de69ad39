//! Webhooks that change objects.

use super::{Phase, Webhooks, config_map_with};
use crate::api_machinery::definition::{Definition, anything, definitions, strings};
use crate::behaviour::table;
use crate::context::{Context, NOW};
use crate::failure::{Outcome, equal};
use crate::manifests::pod;
use crate::objects::Patch;
use crate::values::list;
use serde_json::{Value, json};

table! {
    "AdmissionWebhook [Privileged:ClusterAdmin] should mutate configmap" => webhooks_mutate_in_their_order,
    "AdmissionWebhook [Privileged:ClusterAdmin] should mutate pod and apply defaults after mutation"
        => fields_added_by_a_webhook_get_defaults,
    "AdmissionWebhook [Privileged:ClusterAdmin] should mutate everything except 'skip-me' configmaps"
        => a_match_condition_exempts_an_object,
    "AdmissionWebhook [Privileged:ClusterAdmin] should mutate custom resource" => a_custom_resource_is_mutated,
    "AdmissionWebhook [Privileged:ClusterAdmin] should mutate custom resource with pruning"
        => fields_added_by_a_webhook_are_pruned,
    "AdmissionWebhook [Privileged:ClusterAdmin] should mutate custom resource with different stored version"
        => a_custom_resource_is_mutated_whichever_version_is_stored,
}

/// Returns an object's expected data after `stages` calls of the webhook at `/stages`.
pub(super) fn after_stages(stages: u32) -> Value {
    let mut data = json!({"start": "yes"});
    (1..=stages).for_each(|stage| data[format!("stage-{stage}")] = "yes".into());
    data
}

async fn webhooks_mutate_in_their_order(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let hook = || webhooks.hook("/stages", &["CREATE"], "", "configmaps");
    webhooks.register(Phase::Mutating, &[hook(), hook()]).await?;
    let (config_maps, new) = (context.objects("v1", "configmaps"), config_map_with(context, "start", "yes"));
    context.admits(&config_maps, &new, NOW, &|created| created["data"] == after_stages(2)).await.map(drop)
}

async fn fields_added_by_a_webhook_get_defaults(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    webhooks.register(Phase::Mutating, &[webhooks.hook("/init-container", &["CREATE"], "", "pods")]).await?;
    let (pods, new) = (context.objects("v1", "pods"), pod("mutated", &json!({})));
    let created = context.admits(&pods, &new, NOW, &|pod| list(&pod["spec"]["initContainers"]).len() == 1).await?;
    let added = &created["spec"]["initContainers"][0];
    equal("the name of the init container", &added["name"], "added")?;
    equal("its terminationMessagePolicy", &added["terminationMessagePolicy"], "File")
}

async fn a_match_condition_exempts_an_object(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let mut hook = webhooks.hook("/stages", &["CREATE"], "", "configmaps");
    hook["matchConditions"] = json!([{"name": "skip-me", "expression": "object.metadata.name != 'skip-me'"}]);
    webhooks.register(Phase::Mutating, &[hook]).await?;
    let (config_maps, mut new) = (context.objects("v1", "configmaps"), config_map_with(context, "start", "yes"));
    context.admits(&config_maps, &new, NOW, &|created| created["data"] == after_stages(1)).await?;
    new["metadata"]["name"] = "skip-me".into();
    equal("the data of the exempt object", &config_maps.create(&new).await?["data"], after_stages(0))
}

/// Creates a definition with two mutating webhooks, and then an object named `mutated`. Checks that the stored object
/// has the first `stages` mutations.
async fn mutated_in<'a>(context: &'a Context, schema: &Value, stages: u32) -> Outcome<Definition<'a>> {
    let webhooks = Webhooks::start(context).await?;
    let definition = Definition::new(context, &["v1", "v2"], schema);
    definition.create().await?;
    let hook = |operations| webhooks.hook("/stages", operations, &definition.group, &definition.plural);
    webhooks.register(Phase::Mutating, &[hook(&["CREATE", "UPDATE"]), hook(&["CREATE"])]).await?;
    let (objects, new) =
        (definition.objects("v1"), definition.object("v1", "mutated", json!({"data": after_stages(0)})));
    context.admits(&objects, &new, NOW, &|created| created["data"] == after_stages(stages)).await?;
    Ok(definition)
}

async fn a_custom_resource_is_mutated(context: &Context) -> Outcome {
    mutated_in(context, &anything(), 2).await.map(drop)
}

async fn fields_added_by_a_webhook_are_pruned(context: &Context) -> Outcome {
    let schema = json!({"type": "object", "properties": {"data": strings(&["start", "stage-1"])}});
    mutated_in(context, &schema, 1).await.map(drop)
}

async fn a_custom_resource_is_mutated_whichever_version_is_stored(context: &Context) -> Outcome {
    let definition = mutated_in(context, &anything(), 2).await?;
    let mut versions = definition.manifest["spec"]["versions"].clone();
    versions[0]["storage"] = false.into();
    versions[1]["storage"] = true.into();
    definitions(context).patch(definition.name(), Patch::Strategic, &json!({"spec": {"versions": versions}})).await?;
    let patch = json!([{"op": "add", "path": "/dummy", "value": "test"}]);
    let patched = definition.objects("v2").patch("mutated", Patch::Json, &patch).await?;
    equal("the data", &patched["data"], after_stages(2))?;
    equal("the patched field", &patched["dummy"], "test")
}

//! Webhook configurations as objects: changes to them take effect, and no webhook can block them.

use super::mutating::after_stages;
use super::server::BEHAVIOUR_KEY;
use super::{API_VERSION, OWNER, Phase, Webhooks, config_map_with};
use crate::attempt::Attempt;
use crate::behaviour::table;
use crate::checks::{count, has_version, is_discovered, is_missing, is_newer};
use crate::containers::name_of;
use crate::context::{Context, NOW, SOON};
use crate::failure::{Outcome, equal};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "AdmissionWebhook [Privileged:ClusterAdmin] should include webhook resources in discovery documents"
        => discovery_shows_configurations,
    "AdmissionWebhook [Privileged:ClusterAdmin] patching/updating a validating webhook should work"
        => |context| changes_take_effect(context, Phase::Validating),
    "AdmissionWebhook [Privileged:ClusterAdmin] patching/updating a mutating webhook should work"
        => |context| changes_take_effect(context, Phase::Mutating),
    "AdmissionWebhook [Privileged:ClusterAdmin] listing validating webhooks should work"
        => |context| are_listed_and_deleted_by_label(context, Phase::Validating),
    "AdmissionWebhook [Privileged:ClusterAdmin] listing mutating webhooks should work"
        => |context| are_listed_and_deleted_by_label(context, Phase::Mutating),
    "AdmissionWebhook [Privileged:ClusterAdmin] should be able to create and update validating webhook configurations \
     with match conditions"
        => |context| match_conditions_are_kept(context, Phase::Validating),
    "AdmissionWebhook [Privileged:ClusterAdmin] should be able to create and update mutating webhook configurations \
     with match conditions"
        => |context| match_conditions_are_kept(context, Phase::Mutating),
    "AdmissionWebhook [Privileged:ClusterAdmin] should reject validating webhook configurations with invalid match \
     conditions"
        => |context| match_conditions_must_compile(context, Phase::Validating),
    "AdmissionWebhook [Privileged:ClusterAdmin] should reject mutating webhook configurations with invalid match \
     conditions"
        => |context| match_conditions_must_compile(context, Phase::Mutating),
    "AdmissionWebhook [Privileged:ClusterAdmin] should not be able to mutate or prevent deletion of webhook \
     configuration objects"
        => webhooks_are_not_called_for_configurations,
}

async fn discovery_shows_configurations(context: &Context) -> Outcome {
    is_discovered(context, API_VERSION, "mutatingwebhookconfigurations").await?;
    is_discovered(context, API_VERSION, "validatingwebhookconfigurations").await
}

/// Returns a webhook for new ConfigMaps. [`wait_for_effect`] detects whether it is active.
fn hook(webhooks: &Webhooks<'_>, phase: Phase) -> Value {
    let path = match phase {
        Phase::Mutating => "/stages",
        Phase::Validating => "/data",
    };
    webhooks.hook(path, &["CREATE"], "", "configmaps")
}

/// Waits until new ConfigMaps are mutated or denied, or until they no longer are.
async fn wait_for_effect(context: &Context, phase: Phase, applies: bool) -> Outcome {
    let config_maps = context.objects("v1", "configmaps");
    let (unwanted, plain) = (config_map_with(context, BEHAVIOUR_KEY, "deny"), config_map_with(context, "start", "yes"));
    match (phase, applies) {
        (Phase::Validating, true) => {
            context.refuses(Attempt::create(&config_maps, &unwanted), SOON, 400, &["denied"]).await
        }
        (Phase::Validating, false) => context.admits(&config_maps, &unwanted, SOON, &|_| true).await.map(drop),
        (Phase::Mutating, _) => {
            let is = |created: &Value| (created["data"] != after_stages(0)) == applies;
            context.admits(&config_maps, &plain, SOON, &is).await.map(drop)
        }
    }
}

async fn changes_take_effect(context: &Context, phase: Phase) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let created = webhooks.register(phase, &[hook(&webhooks, phase)]).await?;
    has_version(&created)?;
    wait_for_effect(context, phase, true).await?;
    let (all, name) = (webhooks.configurations(phase), name_of(&created));
    let updated = all.change(name, |it| it["webhooks"][0]["rules"][0]["operations"] = json!(["UPDATE"])).await?;
    wait_for_effect(context, phase, false).await?;
    let patch = json!([{"op": "replace", "path": "/webhooks/0/rules/0/operations", "value": ["CREATE"]}]);
    is_newer(&all.patch(name, Patch::Json, &patch).await?, &updated)?;
    wait_for_effect(context, phase, true).await
}

async fn are_listed_and_deleted_by_label(context: &Context, phase: Phase) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let all = webhooks.configurations(phase);
    for _ in 0..10 {
        context.create_for_test(&all, &webhooks.configuration(phase, &[hook(&webhooks, phase)])).await?;
    }
    let selected = format!("?labelSelector={OWNER}={}", context.namespace());
    count("configurations are selected", &all.list(&selected).await?, 10)?;
    wait_for_effect(context, phase, true).await?;
    all.delete_all(&selected).await?;
    wait_for_effect(context, phase, false).await
}

fn with_conditions(webhooks: &Webhooks<'_>, phase: Phase, conditions: &Value) -> Value {
    let mut hook = hook(webhooks, phase);
    hook["matchConditions"] = conditions.clone();
    webhooks.configuration(phase, &[hook])
}

async fn match_conditions_are_kept(context: &Context, phase: Phase) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let all = webhooks.configurations(phase);
    let condition = |name| json!({"name": name, "expression": format!("object.metadata.namespace == '{name}'")});
    let (one, two) = (json!([condition("production")]), json!([condition("production"), condition("staging")]));
    let created = context.create_for_test(&all, &with_conditions(&webhooks, phase, &one)).await?;
    let name = name_of(&created);
    equal("the match conditions", &all.get(name).await?["webhooks"][0]["matchConditions"], one)?;
    all.change(name, |configuration| configuration["webhooks"][0]["matchConditions"] = two.clone()).await?;
    equal("the updated match conditions", &all.get(name).await?["webhooks"][0]["matchConditions"], two)
}

async fn match_conditions_must_compile(context: &Context, phase: Phase) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let all = webhooks.configurations(phase);
    let new = with_conditions(&webhooks, phase, &json!([{"name": "invalid", "expression": "... [] bad expression"}]));
    context.delete_afterwards(&all, name_of(&new));
    context.refuses(Attempt::create(&all, &new), NOW, 422, &["compilation failed"]).await
}

async fn webhooks_are_not_called_for_configurations(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let meddling = |path, operation| [webhooks.cluster_hook(path, &[operation], "admissionregistration.k8s.io", "*")];
    webhooks.register(Phase::Validating, &meddling("/deny", "DELETE")).await?;
    webhooks.register(Phase::Mutating, &meddling("/annotate", "CREATE")).await?;
    for phase in [Phase::Validating, Phase::Mutating] {
        let created = webhooks.register(phase, &[webhooks.hook("/deny", &["CREATE"], "", "nothing")]).await?;
        equal("the annotations of a configuration", &created["metadata"]["annotations"], Value::Null)?;
        let all = webhooks.configurations(phase);
        all.delete(name_of(&created)).await?;
        is_missing(all.get(name_of(&created)).await)?;
    }
    Ok(())
}

//! Webhooks that deny requests, fail, or take too long.

use super::server::BEHAVIOUR_KEY;
use super::{OWNER, Phase, Webhooks, config_map_with};
use crate::api_machinery::definition::{Definition, anything, definitions};
use crate::attempt::Attempt;
use crate::behaviour::table;
use crate::checks::is_missing;
use crate::containers::{contains, name_of};
use crate::context::{Context, NOW};
use crate::failure::Outcome;
use crate::manifests::pod;
use client::Method;
use serde_json::{Value, json};

table! {
    "AdmissionWebhook [Privileged:ClusterAdmin] should be able to deny pod and configmap creation"
        => pods_and_config_maps_are_denied,
    "AdmissionWebhook [Privileged:ClusterAdmin] should be able to deny attaching pod" => attaching_is_denied,
    "AdmissionWebhook [Privileged:ClusterAdmin] should be able to deny custom resource creation, update and deletion"
        => custom_resources_are_denied,
    "AdmissionWebhook [Privileged:ClusterAdmin] should deny crd creation" => a_definition_is_denied,
    "AdmissionWebhook [Privileged:ClusterAdmin] should unconditionally reject operations on fail closed webhook"
        => a_webhook_that_fails_closed_denies_everything,
    "AdmissionWebhook [Privileged:ClusterAdmin] should honor timeout" => the_timeout_of_a_webhook_is_enforced,
}

/// Returns a webhook for ConfigMaps that the API server cannot call.
fn broken(webhooks: &Webhooks<'_>, failure_policy: &str) -> Value {
    let mut hook = webhooks.hook("/data", &["CREATE"], "", "configmaps");
    hook["failurePolicy"] = failure_policy.into();
    // Removes the CA, so that the server is not trusted. If there is no TLS, points at a missing Service instead.
    if hook["clientConfig"]["caBundle"].take().is_null() {
        hook["clientConfig"]["service"]["name"] = "missing".into();
    }
    hook
}

async fn pods_and_config_maps_are_denied(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    // The namespace is created first, so that no webhook is called for the objects that controllers create in it.
    let exempt = context.name("conformance-exempt");
    context.create_namespace(&exempt, &json!({OWNER: context.namespace(), "exempt": "yes"})).await?;
    context.delete_afterwards(&context.cluster("v1", "namespaces"), &exempt);
    let mut data = webhooks.hook("/data", &["CREATE", "UPDATE", "DELETE"], "", "configmaps");
    data["namespaceSelector"]["matchExpressions"] = json!([{"key": "exempt", "operator": "NotIn", "values": ["yes"]}]);
    let hooks = [webhooks.hook("/labels", &["CREATE"], "", "pods"), data, broken(&webhooks, "Ignore")];
    webhooks.register(Phase::Validating, &hooks).await?;

    let pods = context.objects("v1", "pods");
    let mut unwanted = pod("unwanted", &json!({BEHAVIOUR_KEY: "deny"}));
    unwanted["spec"]["containers"][0]["name"] = "deny".into();
    context
        .refuses(Attempt::create(&pods, &unwanted), NOW, 400, &["unwanted label", "unwanted container name"])
        .await?;
    let hanging = pod("hanging", &json!({BEHAVIOUR_KEY: "hang"}));
    context.refuses(Attempt::create(&pods, &hanging), NOW, 500, &["webhook", "deadline"]).await?;
    is_missing(pods.get("hanging").await)?;

    let config_maps = context.objects("v1", "configmaps");
    let unwanted = config_map_with(context, BEHAVIOUR_KEY, "deny");
    context.refuses(Attempt::create(&config_maps, &unwanted), NOW, 400, &["unwanted data"]).await?;
    let mut admitted = config_maps.create(&config_map_with(context, "admit", "this")).await?;
    admitted["data"][BEHAVIOUR_KEY] = "deny".into();
    let update = Attempt::on(&config_maps, name_of(&admitted), Method::PUT, &admitted);
    context.refuses(update, NOW, 400, &["unwanted data"]).await?;
    let mut patch =
        Attempt::on(&config_maps, name_of(&admitted), Method::PATCH, &json!({"data": {BEHAVIOUR_KEY: "deny"}}));
    patch.content_type = "application/strategic-merge-patch+json";
    context.refuses(patch, NOW, 400, &["unwanted data"]).await?;
    context.objects_in(&exempt, "v1", "configmaps").create(&unwanted).await?;
    Ok(())
}

async fn attaching_is_denied(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    webhooks.register(Phase::Validating, &[webhooks.hook("/attach", &["CONNECT"], "", "pods/attach")]).await?;
    context.run_pod(&pod("attached", &json!({}))).await?;
    let reason = "attaching is not allowed";
    if context.programs().is_some() {
        let words = ["kubectl", "--namespace", context.namespace(), "attach", "attached", "-i", "-c=pause"];
        contains("kubectl's error", &context.run(&words, "").await?.stderr, reason)?;
    }
    let path = "attached/attach?container=pause&stdin=true&stdout=true";
    context
        .refuses(Attempt::on(&context.objects("v1", "pods"), path, Method::POST, &Value::Null), NOW, 400, &[reason])
        .await
}

async fn custom_resources_are_denied(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let definition = Definition::new(context, &["v1"], &anything());
    definition.create().await?;
    let hook = webhooks.hook("/data", &["CREATE", "UPDATE", "DELETE"], &definition.group, &definition.plural);
    webhooks.register(Phase::Validating, &[hook]).await?;
    let objects = definition.objects("v1");
    let unwanted = definition.object("v1", "unwanted", json!({"data": {BEHAVIOUR_KEY: "deny"}}));
    context.refuses(Attempt::create(&objects, &unwanted), NOW, 400, &["unwanted data"]).await?;

    let mut kept = objects.create(&definition.object("v1", "kept", json!({"data": {BEHAVIOUR_KEY: "keep"}}))).await?;
    kept["data"][BEHAVIOUR_KEY] = "deny".into();
    context.refuses(Attempt::on(&objects, "kept", Method::PUT, &kept), NOW, 400, &["unwanted data"]).await?;
    context.refuses(Attempt::on(&objects, "kept", Method::DELETE, &Value::Null), NOW, 400, &["must be kept"]).await?;
    objects.change("kept", |object| object["data"][BEHAVIOUR_KEY] = "allow".into()).await?;
    objects.delete("kept").await?;
    is_missing(objects.get("kept").await)
}

async fn a_definition_is_denied(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let hook = webhooks.cluster_hook("/labels", &["CREATE"], "apiextensions.k8s.io", "customresourcedefinitions");
    webhooks.register(Phase::Validating, &[hook]).await?;
    let mut definition = Definition::new(context, &["v1"], &anything());
    definition.manifest["metadata"]["labels"] = json!({OWNER: context.namespace(), BEHAVIOUR_KEY: "deny"});
    context.delete_afterwards(&definitions(context), definition.name());
    context.refuses(Attempt::create(&definitions(context), &definition.manifest), NOW, 400, &["unwanted label"]).await
}

async fn a_webhook_that_fails_closed_denies_everything(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    webhooks.register(Phase::Validating, &[broken(&webhooks, "Fail")]).await?;
    let attempt = Attempt::create(&context.objects("v1", "configmaps"), &config_map_with(context, "admit", "this"));
    context.refuses(attempt, NOW, 500, &["Internal error occurred", "failed calling webhook"]).await
}

async fn the_timeout_of_a_webhook_is_enforced(context: &Context) -> Outcome {
    let webhooks = Webhooks::start(context).await?;
    let config_maps = context.objects("v1", "configmaps");
    // The webhook takes 5 s, and the default timeout is 10 s.
    let cases = [("Fail", Some(1), false), ("Ignore", Some(1), true), ("Fail", Some(10), true), ("Fail", None, true)];
    for (failure_policy, timeout_seconds, is_admitted) in cases {
        let new = config_map_with(context, "admit", "this");
        let mut hook = webhooks.hook("/slow", &["CREATE"], "", "configmaps");
        hook["failurePolicy"] = failure_policy.into();
        hook["timeoutSeconds"] = timeout_seconds.into();
        let configuration = webhooks.register(Phase::Validating, &[hook]).await?;
        if is_admitted {
            context.admits(&config_maps, &new, NOW, &|_| true).await?;
        } else {
            let attempt = Attempt::create(&config_maps, &new);
            context.refuses(attempt, NOW, 500, &["/slow?timeout=1s", "context deadline exceeded"]).await?;
        }
        webhooks.configurations(Phase::Validating).delete(name_of(&configuration)).await?;
    }
    Ok(())
}

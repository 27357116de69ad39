//! API operations on PodTemplates.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_newer};
use crate::context::{Context, SOON};
use crate::failure::{Outcome, equal};
use crate::manifests::{AGNHOST, NGINX};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "PodTemplates should run the lifecycle of PodTemplates" => template_lifecycle,
    "PodTemplates should delete a collection of pod templates" => templates_are_deleted_together,
    "PodTemplates should replace a pod template" => a_template_is_replaced,
}

fn template(name: &str, labels: &Value, image: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": name, "labels": labels},
        "template": {"spec": {"containers": [{"name": "test", "image": image}]}}})
}

async fn template_lifecycle(context: &Context) -> Outcome {
    let (templates, everywhere) = (context.objects("v1", "podtemplates"), context.cluster("v1", "podtemplates"));
    let value = context.name("static");
    let query = format!("?labelSelector=podtemplate-static={value}");
    count("templates are there", &everywhere.list(&query).await?, 0)?;
    templates.create(&template("nginx", &json!({"podtemplate-static": value}), NGINX)).await?;
    let created = templates.get("nginx").await?;
    equal("the name", &created["metadata"]["name"], "nginx")?;
    has_version(&created)?;
    let patch = json!({"metadata": {"labels": {"podtemplate": "patched"}}});
    is_newer(&templates.patch("nginx", Patch::Strategic, &patch).await?, &created)?;
    equal("the patched label", &templates.get("nginx").await?["metadata"]["labels"]["podtemplate"], "patched")?;
    templates.delete("nginx").await?;
    count("templates are left", &everywhere.list(&query).await?, 0)
}

async fn templates_are_deleted_together(context: &Context) -> Outcome {
    let templates = context.objects("v1", "podtemplates");
    for name in ["test-podtemplate-1", "test-podtemplate-2", "test-podtemplate-3"] {
        templates.create(&template(name, &json!({"podtemplate-set": "true"}), AGNHOST)).await?;
    }
    let query = "?labelSelector=podtemplate-set=true";
    count("templates are listed", &templates.list(query).await?, 3)?;
    templates.delete_all(query).await?;
    templates.wait_for_list(query, "no template is left", SOON, <[Value]>::is_empty).await.map(drop)
}

async fn a_template_is_replaced(context: &Context) -> Outcome {
    let templates = context.objects("v1", "podtemplates");
    templates.create(&template("podtemplate", &json!({}), AGNHOST)).await?;
    let annotate = |template: &mut Value| template["metadata"]["annotations"] = json!({"updated": "true"});
    let updated = templates.change("podtemplate", annotate).await?;
    equal("the updated annotation", &updated["metadata"]["annotations"]["updated"], "true")
}

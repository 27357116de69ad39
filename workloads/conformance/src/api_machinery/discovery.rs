//! Discovery of groups, versions and resources.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::values::list;

table! {
    "Discovery should validate PreferredVersion for each APIGroup" => each_group_prefers_one_of_its_versions,
    "Discovery should locate the groupVersion and a resource within each APIGroup" => each_version_lists_its_resources,
}

/// A resource of each group and version that every cluster has.
pub(super) const RESOURCES: [(&str, &str, &str); 19] = [
    ("", "v1", "namespaces"),
    ("admissionregistration.k8s.io", "v1", "validatingwebhookconfigurations"),
    ("apiextensions.k8s.io", "v1", "customresourcedefinitions"),
    ("apiregistration.k8s.io", "v1", "apiservices"),
    ("apps", "v1", "deployments"),
    ("authentication.k8s.io", "v1", "tokenreviews"),
    ("authorization.k8s.io", "v1", "selfsubjectaccessreviews"),
    ("autoscaling", "v1", "horizontalpodautoscalers"),
    ("autoscaling", "v2", "horizontalpodautoscalers"),
    ("batch", "v1", "jobs"),
    ("certificates.k8s.io", "v1", "certificatesigningrequests"),
    ("coordination.k8s.io", "v1", "leases"),
    ("discovery.k8s.io", "v1", "endpointslices"),
    ("events.k8s.io", "v1", "events"),
    ("networking.k8s.io", "v1", "ingresses"),
    ("node.k8s.io", "v1", "runtimeclasses"),
    ("policy", "v1", "poddisruptionbudgets"),
    ("scheduling.k8s.io", "v1", "priorityclasses"),
    ("storage.k8s.io", "v1", "csinodes"),
];

/// Groups that tests add and remove while this one runs.
const TRANSIENT_GROUP_SUFFIX: &str = ".example.com";

async fn each_group_prefers_one_of_its_versions(context: &Context) -> Outcome {
    let groups = context.read("/apis/").await?;
    let groups = list(&groups["groups"]);
    ensure(!groups.is_empty(), "there are no groups")?;
    for name in
        groups.iter().filter_map(|group| group["name"].as_str()).filter(|name| !name.ends_with(TRANSIENT_GROUP_SUFFIX))
    {
        let group = context.read(&format!("/apis/{name}/")).await?;
        let preferred = &group["preferredVersion"]["groupVersion"];
        let versions = list(&group["versions"]);
        ensure(!versions.is_empty(), format!("{name} has no version"))?;
        let has = versions.iter().any(|version| version["groupVersion"] == *preferred);
        ensure(has, format!("{name} prefers {preferred}, which it does not have"))?;
    }
    Ok(())
}

async fn each_version_lists_its_resources(context: &Context) -> Outcome {
    for (group, version, resource) in RESOURCES {
        let (root, name) =
            if group.is_empty() { ("/api", version.to_owned()) } else { ("/apis", format!("{group}/{version}")) };
        let resources = context.read(&format!("{root}/{name}")).await?;
        equal("the version of a list of resources", &resources["groupVersion"], name.as_str())?;
        let has = list(&resources["resources"]).iter().any(|found| found["name"] == resource);
        ensure(has, format!("{name} does not list {resource}"))?;
    }
    Ok(())
}

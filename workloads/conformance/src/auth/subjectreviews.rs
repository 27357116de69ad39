//! SubjectAccessReviews.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, equal};
use client::Method;
use http::header::HeaderName;
use serde_json::{Value, json};

table! {
    "SubjectReview should support SubjectReview API operations" => reviews_agree_with_authorization,
}

async fn reviews_agree_with_authorization(context: &Context) -> Outcome {
    let namespace = context.namespace();
    let new = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "account"}});
    let account = context.objects("v1", "serviceaccounts").create(&new).await?;
    let uid = account["metadata"]["uid"].as_str().unwrap_or_default();
    let user = format!("system:serviceaccount:{namespace}:account");
    let own = format!("system:serviceaccounts:{namespace}");
    let groups = ["system:authenticated", "system:serviceaccounts", &own];
    let review = |kind: &str, namespace: Value, user: &str| {
        let attributes =
            json!({"verb": "list", "resource": "configmaps", "version": "v1", "namespace": context.namespace()});
        json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": kind,
            "metadata": {"namespace": namespace},
            "spec": {"resourceAttributes": attributes, "user": user, "groups": groups, "uid": uid},
        })
    };
    let reviews = context.cluster("authorization.k8s.io/v1", "subjectaccessreviews");
    let expected = reviews.create(&review("SubjectAccessReview", Value::Null, &user)).await?;

    let [as_user, as_uid, as_group] =
        ["impersonate-user", "impersonate-uid", "impersonate-group"].map(HeaderName::from_static);
    let mut headers = vec![(as_user, user.as_str()), (as_uid, uid)];
    headers.extend(groups.map(|group| (as_group.clone(), group)));
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let answer = context.request(Method::GET, &path, &headers, "").await?;
    let is_allowed = match answer.code {
        403 => false,
        _ => answer.success().map(|_| true)?,
    };
    equal("the verdict of a SubjectAccessReview", &expected["status"]["allowed"], is_allowed)?;

    // Upstream reviews a user who has the account's name and groups.
    let reviews = context.objects("authorization.k8s.io/v1", "localsubjectaccessreviews");
    let local = reviews.create(&review("LocalSubjectAccessReview", namespace.into(), "account")).await?;
    equal("the verdict of a LocalSubjectAccessReview", &local["status"]["allowed"], is_allowed)
}

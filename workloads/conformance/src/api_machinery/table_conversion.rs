//! Objects as tables.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};
use client::Method;
use http::header::{ACCEPT, CONTENT_TYPE};
use serde_json::json;

table! {
    "Servers with support for Table transformation should return a 406 for a backend which does not implement metadata"
        => an_object_without_metadata_cannot_be_a_table,
}

async fn an_object_without_metadata_cannot_be_a_table(context: &Context) -> Outcome {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"nonResourceAttributes": {"path": "/", "verb": "get"}},
    });
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let headers = [(ACCEPT, "application/json;as=Table;v=v1;g=meta.k8s.io"), (CONTENT_TYPE, "application/json")];
    let answer = context.request(Method::POST, path, &headers, review.to_string()).await?;
    ensure(answer.code == 406, format!("the answer has the code {}, not 406", answer.code))
}

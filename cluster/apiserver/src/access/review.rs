//! Token and access reviews, which query a user's identity and permissions. Most clients query their own. Nodes and
//! components query those of the users whose requests they serve.
//!
//! Reviews are in the table of resources, so that discovery and OpenAPI show them, but are never stored. The authorizer
//! that decides on requests also evaluates reviews, so the two always agree.

use crate::core::{Core, Refusal};
use crate::identity::auth::{Attributes, User, UserRules};
use crate::identity::token::{TokenError, UNKNOWN};
use api::authentication::v1::{
    SelfSubjectReview, SelfSubjectReviewStatus, TokenReview, TokenReviewSpec, TokenReviewStatus, UserInfo,
};
use api::authorization::v1::{
    FieldSelectorAttributes, LocalSubjectAccessReview, NonResourceAttributes, NonResourceRule, ResourceAttributes,
    ResourceRule, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview, SubjectAccessReviewSpec,
    SubjectAccessReviewStatus, SubjectRulesReviewStatus,
};
use api::codec::{Decode, Encode};
use api::meta::v1::Time;
use api::selector::Fields;
use api::status::FieldError;
use api::{Resource, Status};
use serde_json::Value;

/// Returns the review with its status filled in. `namespace` is the one in the request path.
///
/// # Errors
/// 400 or 422 if the review is incomplete or invalid.
pub async fn answer(
    core: &Core,
    user: &User,
    review: &Resource,
    namespace: &str,
    question: Value,
) -> Result<Value, Status> {
    match &*review.kind {
        "SelfSubjectReview" => {
            let mut review: SelfSubjectReview = read(question)?;
            review.metadata.creation_timestamp = Some(Time(core.now()));
            review.status = Some(SelfSubjectReviewStatus { user_info: Some(user_info(user)) });
            Ok(review.to_value())
        }
        "SelfSubjectAccessReview" => {
            let mut review: SelfSubjectAccessReview = read(question)?;
            let spec = &review.spec;
            let (resource, path) = (spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref());
            review.status = Some(access(core, user, resource, path).await?);
            Ok(review.to_value())
        }
        "TokenReview" => {
            let mut review: TokenReview = read(question)?;
            if review.spec.token.is_empty() {
                // This is upstream's message.
                return Err(Status::bad_request("token is required for TokenReview in authentication"));
            }
            review.status = Some(token(core, &review.spec).await?);
            Ok(review.to_value())
        }
        "SubjectAccessReview" => {
            let mut asked: SubjectAccessReview = read(question)?;
            asked.status = Some(review_subject(core, review, &asked.spec).await?);
            Ok(asked.to_value())
        }
        "LocalSubjectAccessReview" => {
            let mut asked: LocalSubjectAccessReview = read(question)?;
            let about = asked.spec.resource_attributes.as_ref().and_then(|about| about.namespace.as_deref());
            if about != Some(namespace) {
                let why = "must match metadata.namespace";
                let path = "spec.resourceAttributes.namespace";
                let error = FieldError::invalid(path, format!("{:?}", about.unwrap_or_default()), why);
                return Err(Status::invalid(review, "", &[error]));
            }
            asked.status = Some(review_subject(core, review, &asked.spec).await?);
            Ok(asked.to_value())
        }
        _ => {
            let mut review: SelfSubjectRulesReview = read(question)?;
            let namespace = review.spec.namespace.as_deref().unwrap_or_default();
            if namespace.is_empty() {
                // This is upstream's message.
                return Err(Status::bad_request("no namespace on request"));
            }
            review.status = Some(rules(core.authorizer.rules(user, namespace)));
            Ok(review.to_value())
        }
    }
}

/// Evaluates a review of another user's permissions.
async fn review_subject(
    core: &Core,
    review: &Resource,
    spec: &SubjectAccessReviewSpec,
) -> Result<SubjectAccessReviewStatus, Status> {
    let subject = subject(spec);
    if subject.name.is_empty() && subject.groups.is_empty() {
        let why = "at least one of user or group must be specified";
        return Err(Status::invalid(review, "", &[FieldError::invalid("spec.user", "\"\"", why)]));
    }
    access(core, &subject, spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref()).await
}

fn user_info(user: &User) -> UserInfo {
    let User { name, uid, groups, extra } = user.clone();
    let present = |text: String| (!text.is_empty()).then_some(text);
    UserInfo {
        username: present(name),
        uid: present(uid),
        groups: (!groups.is_empty()).then_some(groups),
        extra: (!extra.is_empty()).then_some(extra),
    }
}

/// Returns the user that a token belongs to.
///
/// # Errors
/// 503 if this server cannot currently determine it.
async fn token(core: &Core, asked: &TokenReviewSpec) -> Result<TokenReviewStatus, Status> {
    core.catch_up().await?;
    let tokens = &core.config.tokens;
    let text = asked.token.as_str();
    let accepted = tokens.accepted_audiences();
    let wanted = asked.audiences.as_ref().filter(|audiences| !audiences.is_empty()).unwrap_or(&accepted);
    let found = match core.authenticator.user_of_token(text) {
        // Tokens without audiences are for the API servers.
        Some(user) => Ok((user, tokens.audiences.clone())),
        None => core.user_of_token(text, wanted).await,
    };
    let refused = |why: String| TokenReviewStatus { error: Some(why), ..Default::default() };
    let (user, mut audiences) = match found {
        Ok(found) => found,
        Err(TokenError::Unconfirmed(status)) => return Err(status),
        Err(TokenError::Unknown) => return Ok(refused(UNKNOWN.to_owned())),
        Err(TokenError::Refused(why)) => return Ok(refused(format!("[{UNKNOWN}, {why}]"))),
    };
    audiences.retain(|audience| wanted.contains(audience));
    if audiences.is_empty() {
        return Ok(refused(UNKNOWN.to_owned()));
    }
    let user = Some(user_info(&user));
    Ok(TokenReviewStatus { authenticated: Some(true), user, audiences: Some(audiences), error: None })
}

/// Returns the user that a SubjectAccessReview asks about.
fn subject(spec: &SubjectAccessReviewSpec) -> User {
    User {
        name: spec.user.clone().unwrap_or_default(),
        uid: spec.uid.clone().unwrap_or_default(),
        groups: spec.groups.clone().unwrap_or_default(),
        extra: spec.extra.clone().unwrap_or_default(),
    }
}

async fn access(
    core: &Core,
    user: &User,
    resource: Option<&ResourceAttributes>,
    path: Option<&NonResourceAttributes>,
) -> Result<SubjectAccessReviewStatus, Status> {
    let text = |field: &'_ Option<String>| field.clone().unwrap_or_default();
    let (verb, rest) = match (resource, path) {
        (Some(asked), None) => {
            let ResourceAttributes { verb, group, resource, subresource, namespace, name, .. } = asked;
            (text(verb), [group, resource, subresource, namespace, name].map(text))
        }
        (None, Some(asked)) => (text(&asked.verb), Default::default()),
        (Some(_), Some(_)) | (None, None) => {
            let message = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            return Err(Status::new(422, "Invalid", message));
        }
    };
    let [group, resource_name, subresource, namespace, name] = &rest;
    let path = path.map(|asked| text(&asked.path)).unwrap_or_default();
    let selector = resource.and_then(|asked| asked.field_selector.as_ref());
    let fields = selector.map(required_fields).unwrap_or_default();
    let attributes = Attributes {
        verb: &verb,
        group,
        resource: resource_name,
        subresource,
        namespace,
        name,
        path: &path,
        fields: fields.iter().map(|(field, value)| (&**field, &**value)).collect(),
    };
    let text = |reason: String| (!reason.is_empty()).then_some(reason);
    Ok(match core.authorize(user, &attributes).await {
        Ok(grant) => SubjectAccessReviewStatus {
            allowed: true,
            reason: text(grant.reason(user)),
            ..SubjectAccessReviewStatus::default()
        },
        Err(Refusal::Denied(why)) => {
            SubjectAccessReviewStatus { reason: text(why), ..SubjectAccessReviewStatus::default() }
        }
        Err(Refusal::Unconfirmed(status)) => return Err(status),
    })
}

/// Returns the fields that a selector requires to have one value, with that value.
fn required_fields(selector: &FieldSelectorAttributes) -> Vec<(String, String)> {
    let raw = selector.raw_selector.as_deref().and_then(|text| Fields::parse(text).ok()).unwrap_or_default();
    let raw = raw.requirements.into_iter().filter(|it| it.equal).map(|it| (it.field, it.value));
    let parsed = selector.requirements.iter().flatten().filter(|it| it.operator == "In");
    let parsed = parsed.filter_map(|it| match it.values.as_deref() {
        Some([value]) => Some((it.key.clone(), value.clone())),
        Some(_) | None => None,
    });
    raw.chain(parsed).collect()
}

fn rules(UserRules { rules, incomplete }: UserRules) -> SubjectRulesReviewStatus {
    let present = |texts: &Vec<String>| (!texts.is_empty()).then(|| texts.clone());
    let of_resources = rules.iter().filter(|rule| !rule.resources.is_empty()).map(|rule| ResourceRule {
        verbs: rule.verbs.clone(),
        api_groups: present(&rule.api_groups),
        resources: present(&rule.resources),
        resource_names: present(&rule.resource_names),
    });
    let of_paths = rules
        .iter()
        .filter(|rule| !rule.non_resource_urls.is_empty())
        .map(|rule| NonResourceRule { verbs: rule.verbs.clone(), non_resource_urls: present(&rule.non_resource_urls) });
    SubjectRulesReviewStatus {
        resource_rules: of_resources.collect(),
        non_resource_rules: of_paths.collect(),
        incomplete: incomplete.is_some(),
        evaluation_error: incomplete,
    }
}

fn read<T: Decode>(question: Value) -> Result<T, Status> {
    T::from_value(&question).map_err(|error| Status::bad_request(error.to_string()))
}

//! Negotiation of media types: the form of the response that a client accepts, and the form of the body that it sends.

use crate::request::route::Target;
use crate::storage::stored::ManagedFields;
use api::table::IncludeObject;
use api::{Status, protobuf};

/// The media type of YAML.
pub const YAML: &str = "application/yaml";

/// The form of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The object itself.
    Object(ManagedFields),
    /// A Table of this version of `meta.k8s.io`, whose rows carry this part of the object.
    Table(&'static str, IncludeObject),
    /// Only the metadata, in this version of `meta.k8s.io`.
    Metadata(&'static str),
    /// The part that one of our components reads.
    View(View),
}

/// A value of the parameter `view`. An object to which it does not apply lacks only its managed fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// The fields of a pod that NetworkPolicies depend on.
    Network,
    /// The metadata, except of the few Secrets and ConfigMaps whose data the controllers manage.
    Controllers,
}

/// The format of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Json,
    Yaml,
    Protobuf,
}

impl Encoding {
    /// Returns the media type for `Content-Type`.
    pub fn content_type(self) -> &'static str {
        match self {
            Encoding::Json => "application/json",
            Encoding::Yaml => YAML,
            Encoding::Protobuf => protobuf::CONTENT_TYPE,
        }
    }
}

/// The content of a response, which limits its forms and encodings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    BuiltIn,
    /// Custom objects have only their metadata in protobuf.
    Custom,
    /// A review has no Table.
    Review,
    /// The Status of an error has no other form.
    Error,
}

impl Content {
    /// Returns the kind of content that a resource has.
    pub fn of(target: &Target) -> Self {
        if target.custom.is_some() { Content::Custom } else { Content::BuiltIn }
    }

    fn has(self, encoding: Encoding, form: Form) -> bool {
        match form {
            Form::Object(_) => encoding != Encoding::Protobuf || self != Content::Custom,
            Form::Table(..) => encoding != Encoding::Protobuf && matches!(self, Content::BuiltIn | Content::Custom),
            Form::View(_) => encoding == Encoding::Json,
            Form::Metadata(_) => self != Content::Error,
        }
    }
}

/// A media type that a client accepts.
#[derive(Debug, PartialEq, Eq)]
pub struct MediaType<'a> {
    /// The type's name, such as `application/json`.
    pub name: &'a str,
    /// Quality value in thousandths.
    quality: u32,
    parameters: Vec<(&'a str, &'a str)>,
}

impl MediaType<'_> {
    /// Returns a parameter's value, or an empty string if it is absent.
    pub fn parameter(&self, name: &str) -> &str {
        self.parameters.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }

    fn encoding(&self) -> Option<Encoding> {
        match self.name {
            "application/json" | "application/*" | "*/*" => Some(Encoding::Json),
            YAML => Some(Encoding::Yaml),
            protobuf::CONTENT_TYPE => Some(Encoding::Protobuf),
            _ => None,
        }
    }
}

/// Parses an Accept header, best type first. Without a header, any type is accepted.
pub fn media_types(accept: &str) -> Vec<MediaType<'_>> {
    let accept = if accept.trim().is_empty() { "*/*" } else { accept };
    let mut types: Vec<MediaType<'_>> = accept.split(',').map(media_type).collect();
    // The sort is stable: types of equal quality stay in the client's order, with wildcards last.
    types.sort_by_key(|media| (std::cmp::Reverse(media.quality), media.name.ends_with('*')));
    types
}

fn media_type(text: &str) -> MediaType<'_> {
    let mut parts = text.split(';').map(str::trim);
    let name = parts.next().unwrap_or_default();
    let parameters: Vec<(&str, &str)> = parts
        .filter_map(|part| part.split_once('='))
        .map(|(key, value)| (key.trim(), value.trim().trim_matches('"')))
        .collect();
    let quality = parameters.iter().find(|(key, _)| *key == "q").map_or(1_000, |(_, value)| thousandths(value));
    MediaType { name, quality, parameters }
}

/// Parses a quality value with at most three digits, such as `1` or `0.9`. Anything else counts as 1.
fn thousandths(text: &str) -> u32 {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain("000".chars()).take(3).collect();
    match (whole.parse::<u32>(), digits.parse::<u32>()) {
        (Ok(whole), Ok(fraction)) => (whole.min(1) * 1_000 + fraction).min(1_000),
        _ => 1_000,
    }
}

/// Returns the best form that the client accepts and this server supports.
///
/// # Errors
/// 406 if the client accepts none of them.
pub fn form(accept: &str, content: Content) -> Result<Form, Status> {
    acceptable(accept, content).next().map(|(_, form)| form).ok_or_else(not_acceptable)
}

/// Returns the best encoding and form of a watch. YAML has no form for streams.
///
/// # Errors
/// 406 if the client accepts none of them.
pub fn stream_form(accept: &str, content: Content) -> Result<(Encoding, Form), Status> {
    acceptable(accept, content).find(|(encoding, _)| *encoding != Encoding::Yaml).ok_or_else(not_acceptable)
}

/// Returns the encoding that belongs to [`form`], or JSON if none is acceptable.
pub fn encoding(accept: &str, content: Content) -> Encoding {
    if !accept.contains(YAML) && !accept.contains(protobuf::CONTENT_TYPE) {
        return Encoding::Json;
    }
    acceptable(accept, content).next().map_or(Encoding::Json, |(encoding, _)| encoding)
}

fn acceptable(accept: &str, content: Content) -> impl Iterator<Item = (Encoding, Form)> {
    let known = media_types(accept).into_iter().filter_map(|media| media.encoding().zip(form_of(&media)));
    known.filter(move |(encoding, form)| content.has(*encoding, *form))
}

fn not_acceptable() -> Status {
    mark::sometimes!("no form of answer is acceptable");
    let all = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
    Status::new(406, "NotAcceptable", format!("only the following media types are accepted: {all}"))
}

impl Form {
    /// Returns the form whose Table rows carry the part of the object that the query parameter `includeObject` selects.
    ///
    /// # Errors
    /// 400 if the value is unknown.
    pub fn including(self, include: &str) -> Result<Self, Status> {
        match self {
            Form::Table(version, _) => {
                let known = IncludeObject::parse(include);
                let known =
                    known.ok_or_else(|| Status::bad_request(format!("unrecognized includeObject value: {include}")))?;
                Ok(Form::Table(version, known))
            }
            Form::Object(_) | Form::Metadata(_) | Form::View(_) => Ok(self),
        }
    }
}

fn form_of(media: &MediaType<'_>) -> Option<Form> {
    let kind = media.parameter("as");
    if kind.is_empty() {
        match media.parameter("view") {
            "network" => return Some(Form::View(View::Network)),
            "controllers" => return Some(Form::View(View::Controllers)),
            _ => {}
        }
        let drops = media.parameter("drop") == "metadata.managedFields";
        return Some(Form::Object(if drops { ManagedFields::Dropped } else { ManagedFields::Shown }));
    }
    let version = ["v1", "v1beta1"].into_iter().find(|version| *version == media.parameter("v"))?;
    match kind {
        _ if media.parameter("g") != "meta.k8s.io" => None,
        "Table" => Some(Form::Table(version, IncludeObject::Metadata)),
        "PartialObjectMetadata" | "PartialObjectMetadataList" => Some(Form::Metadata(version)),
        _ => None,
    }
}

/// Returns whether the client accepts responses compressed with gzip, according to its Accept-Encoding.
pub fn accepts_gzip(accept_encoding: &str) -> bool {
    accept_encoding.split(',').map(media_type).any(|encoding| encoding.name == "gzip" && encoding.quality > 0)
}

/// The form of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyForm {
    Json,
    /// Kubernetes' protobuf envelope.
    Protobuf,
    Yaml,
}

/// Returns the form of a body from its Content-Type; JSON if there is none.
///
/// # Errors
/// 415 if the type is not supported.
pub fn body_form(content_type: &str) -> Result<BodyForm, Status> {
    match media_type(content_type).name {
        "" | "application/json" => Ok(BodyForm::Json),
        protobuf::CONTENT_TYPE => Ok(BodyForm::Protobuf),
        YAML => Ok(BodyForm::Yaml),
        _ => Err(unsupported("application/json, application/yaml, application/vnd.kubernetes.protobuf")),
    }
}

/// The form of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchForm {
    /// RFC 6902.
    Json,
    /// RFC 7386.
    Merge,
    /// Kubernetes' strategic merge.
    Strategic,
}

/// The media type of server-side apply.
pub const APPLY: &str = "application/apply-patch+yaml";

/// Returns the media types of patches. Custom kinds have no strategic merge.
pub fn patch_types(is_custom: bool) -> Vec<&'static str> {
    let strategic = (!is_custom).then_some("application/strategic-merge-patch+json");
    ["application/json-patch+json", "application/merge-patch+json"]
        .into_iter()
        .chain(strategic)
        .chain([APPLY])
        .collect()
}

/// Returns the form of a patch from its Content-Type, or `None` for server-side apply.
///
/// # Errors
/// 415 if the type is not supported.
pub fn patch_form(content_type: &str, is_custom: bool) -> Result<Option<PatchForm>, Status> {
    match media_type(content_type).name {
        "application/json-patch+json" => Ok(Some(PatchForm::Json)),
        "application/merge-patch+json" => Ok(Some(PatchForm::Merge)),
        "application/strategic-merge-patch+json" if !is_custom => Ok(Some(PatchForm::Strategic)),
        APPLY => Ok(None),
        _ => Err(unsupported(&patch_types(is_custom).join(", "))),
    }
}

/// Returns status 415, which names the accepted media types.
pub fn unsupported(accepted: &str) -> Status {
    let message =
        format!("the body of the request was in an unknown format - accepted media types include: {accepted}");
    Status::new(415, "UnsupportedMediaType", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_order_and_quality_decide() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,\
                       application/json";
        assert_eq!(form(kubectl, Content::BuiltIn), Ok(Form::Table("v1", IncludeObject::Metadata)));
        assert_eq!(form(kubectl, Content::Review), Ok(Form::Object(ManagedFields::Shown)));
        assert_eq!(form("", Content::BuiltIn), Ok(Form::Object(ManagedFields::Shown)));
        assert_eq!(
            form("application/vnd.kubernetes.protobuf, */*", Content::BuiltIn),
            Ok(Form::Object(ManagedFields::Shown))
        );
        let worse = "application/json;q=0.5, application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1;q=0.9";
        assert_eq!(form(worse, Content::BuiltIn), Ok(Form::Metadata("v1")));
    }

    #[test]
    fn unsupported_media_types_get_406_or_415() {
        let codes = ["text/html", "application/cbor", "application/json;as=Table;v=v2;g=meta.k8s.io"];
        assert!(codes.iter().all(|accept| form(accept, Content::BuiltIn).is_err_and(|status| status.code == 406)));
        assert_eq!(form("application/json;as=Table;v=v1;g=meta.k8s.io", Content::Review).unwrap_err().code, 406);
        assert_eq!(body_form("text/yaml").unwrap_err().code, 415);
        assert_eq!(body_form("application/yaml"), Ok(BodyForm::Yaml));
        assert_eq!(body_form("application/json; charset=utf-8"), Ok(BodyForm::Json));
        assert_eq!(patch_form(APPLY, false), Ok(None));
        assert_eq!(patch_form("application/strategic-merge-patch+json", true).unwrap_err().code, 415);
    }

    #[test]
    fn yaml_is_used_if_preferred_but_never_for_streams() {
        let yaml_first = "application/yaml, */*;q=0.5";
        assert_eq!(
            (encoding(yaml_first, Content::BuiltIn), form(yaml_first, Content::BuiltIn)),
            (Encoding::Yaml, Ok(Form::Object(ManagedFields::Shown)))
        );
        assert_eq!(encoding("application/json, application/yaml", Content::BuiltIn), Encoding::Json);
        assert_eq!(encoding("", Content::BuiltIn), Encoding::Json);
        assert_eq!(stream_form(yaml_first, Content::BuiltIn), Ok((Encoding::Json, Form::Object(ManagedFields::Shown))));
        assert_eq!(stream_form("application/yaml", Content::BuiltIn).unwrap_err().code, 406);
    }
}

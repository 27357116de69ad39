//! Validation that admission webhooks and conversion webhooks share.

use crate::field::{Errors, Path};
use crate::go::url::Url;
use crate::names;

/// Maximum number of errors for one path, far more than a real path has segments.
const MAX_REASONS: usize = 100;

/// Validates `clientConfig.url`.
pub fn validate_url(url: &str, path: &Path<'_>, errors: &mut Errors) {
    const FORM: &str = "; desired format: https://host[/path]";
    let url = match Url::parse(url) {
        Ok(url) => url,
        Err(why) => return errors.required(path, &format!("url must be a valid URL: {why}{FORM}")),
    };
    if !url.scheme.eq_ignore_ascii_case("https") {
        errors.invalid_text(path, &url.scheme, format_args!("'https' is the only allowed URL scheme{FORM}"));
    }
    if url.host.is_empty() {
        errors.invalid_text(path, "", format_args!("host must be specified{FORM}"));
    }
    if let Some(user) = &url.user {
        errors.invalid_text(path, user, "user information is not permitted in the URL");
    }
    for (part, name) in [(&url.fragment, "fragments"), (&url.query, "query parameters")] {
        if !part.is_empty() {
            errors.invalid_text(path, part, format_args!("{name} are not permitted in the URL"));
        }
    }
}

/// Returns the reasons why `clientConfig.service.path` is invalid.
pub fn service_path(value: &str) -> Vec<String> {
    let (mut rest, mut wrong) = (value.chars(), Vec::new());
    if matches!(value, "" | "/") {
        return wrong;
    }
    if rest.next() != Some('/') {
        wrong.push("must start with a '/'".to_owned());
    }
    let rest = rest.as_str();
    let segments = rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate();
    let reasons = segments.flat_map(|(i, segment)| match segment {
        "" => vec![format!("segment[{i}] may not be empty")],
        _ => names::dns1123_subdomain(segment).iter().map(|why| format!("segment[{i}]: {why}")).collect(),
    });
    wrong.extend(reasons.take(MAX_REASONS));
    wrong
}

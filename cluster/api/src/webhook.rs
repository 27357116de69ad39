//! Validation that admission webhooks and conversion webhooks share.

use crate::field::{Errors, Path};
use crate::go::url::Url;

/// Validates `clientConfig.url`.
pub fn validate_url(url: &str, path: &Path<'_>, errors: &mut Errors) {
    const FORM: &str = "; desired format: https://host[/path]";
    let url = match Url::parse(url) {
        Ok(url) => url,
        Err(why) => return errors.required(path, &format!("url must be a valid URL: {why}{FORM}")),
    };
    if url.scheme != "https" {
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

//! The version of the API server.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};

table! {
    "server version should find the server version" => the_server_reports_its_version,
}

async fn the_server_reports_its_version(context: &Context) -> Outcome {
    let version = context.read("/version").await?;
    let major = version["major"].as_str().unwrap_or_default();
    ensure(matches!(major.as_bytes(), [b'1'..=b'9']), format!("{major:?} is not a major version"))?;
    // Providers may append a plus sign.
    let minor = version["minor"].as_str().unwrap_or_default();
    let digits = minor.trim_matches(|character: char| !character.is_ascii_digit());
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    ensure(is_number, format!("{minor:?} is not a minor version"))
}

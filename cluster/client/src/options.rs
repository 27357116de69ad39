//! Options of API requests, as plain data, and their encoding in a query.

use crate::write::Propagation;
use api::go::url;
use std::time::Duration;

/// Selection of objects to list. An empty string means that an option is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// For example `app=web,tier!=db`.
    pub label_selector: String,
    /// For example `spec.nodeName=node-1`.
    pub field_selector: String,
    /// Maximum number of objects in one response; 0 for all.
    pub limit: u32,
    /// Token from the last response, for requesting the next page.
    pub continue_token: String,
    /// Oldest version allowed, or the exact version, depending on `resource_version_match`. Empty for a consistent
    /// list.
    pub resource_version: String,
    /// `NotOlderThan` or `Exact`.
    pub resource_version_match: String,
}

/// Selection of objects to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchOptions {
    /// The same as in [`ListOptions`].
    pub label_selector: String,
    /// The same as in [`ListOptions`].
    pub field_selector: String,
    /// Version after which events are requested. If empty, the watch first returns all existing objects.
    pub resource_version: String,
    /// Duration in seconds after which the server ends the watch.
    pub timeout_s: u32,
    /// Time without any data, not even a bookmark, after which the connection counts as dead.
    pub idle_timeout: Duration,
}

/// Default duration of a watch in seconds: the shortest that Kubernetes uses.
const DEFAULT_WATCH_SECONDS: u32 = 300;
/// Default idle timeout of a watch. Bookmarks come more often, so a connection that is silent for so long is dead.
pub const WATCH_IDLE: Duration = Duration::from_secs(30);

impl Default for WatchOptions {
    fn default() -> Self {
        let none = String::new;
        Self {
            label_selector: none(),
            field_selector: none(),
            resource_version: none(),
            timeout_s: DEFAULT_WATCH_SECONDS,
            idle_timeout: WATCH_IDLE,
        }
    }
}

/// Options for deleting an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// UID that the object must have, if set.
    pub uid: Option<String>,
    /// Version that the object must have, if set.
    pub resource_version: Option<String>,
    /// Grace period in seconds, replacing the object's own.
    pub grace_s: Option<i64>,
    /// Treatment of its dependents; `None` for the kind's default.
    pub propagation: Option<Propagation>,
}

impl ListOptions {
    /// Returns the query with its question mark, or an empty string.
    pub(crate) fn query(&self) -> String {
        let limit = if self.limit == 0 { String::new() } else { self.limit.to_string() };
        query(&[
            ("labelSelector", &self.label_selector),
            ("fieldSelector", &self.field_selector),
            ("limit", &limit),
            ("continue", &self.continue_token),
            ("resourceVersion", &self.resource_version),
            ("resourceVersionMatch", &self.resource_version_match),
        ])
    }
}

impl WatchOptions {
    /// Returns the query with its question mark.
    pub(crate) fn query(&self) -> String {
        query(&[
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("labelSelector", &self.label_selector),
            ("fieldSelector", &self.field_selector),
            ("resourceVersion", &self.resource_version),
            ("timeoutSeconds", &self.timeout_s.to_string()),
        ])
    }
}

/// Returns a query with the parameters that are not empty.
pub fn query(parameters: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        text.push(if text.is_empty() { '?' } else { '&' });
        text.push_str(name);
        text.push('=');
        text.push_str(&url::escape(value));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn a_query_escapes_values_and_omits_empty_ones() {
        let options = ListOptions { field_selector: "spec.nodeName=a b".into(), limit: 500, ..ListOptions::default() };
        expect!["?fieldSelector=spec.nodeName%3Da%20b&limit=500"].assert_eq(&options.query());
        expect![""].assert_eq(&ListOptions::default().query());
        let options = WatchOptions { resource_version: "7".into(), ..WatchOptions::default() };
        expect!["?watch=true&allowWatchBookmarks=true&resourceVersion=7&timeoutSeconds=300"]
            .assert_eq(&options.query());
    }
}

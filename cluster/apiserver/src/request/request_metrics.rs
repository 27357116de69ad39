//! Metrics of requests by kind, with their durations, as in upstream's metrics.

use crate::request::query::Query;
use crate::request::route::{Route, Target};
use api::resource::{Name, Subresource};
use std::time::Duration;

/// Upper limits of the buckets of [`Durations`] in milliseconds, the same as those of
/// `apiserver_request_duration_seconds`.
pub const BUCKETS_MS: [u64; 23] = [
    5, 25, 50, 100, 200, 400, 600, 800, 1_000, 1_250, 1_500, 2_000, 3_000, 4_000, 5_000, 6_000, 8_000, 10_000, 15_000,
    20_000, 30_000, 45_000, 60_000,
];

/// The kind of a request in metrics. The verbs and resources limit the number of kinds, whatever clients request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKind {
    /// Verb by which it was authorized.
    pub verb: &'static str,
    /// Set for a dry run.
    pub dry_run: bool,
    /// API group; empty for the core group and for paths that are not resources.
    pub group: Name,
    pub version: Name,
    /// Plural name of the resource.
    pub resource: Name,
    /// Subresource, or path of a health endpoint.
    pub subresource: &'static str,
    /// `resource`, `namespace` or `cluster`; empty for paths that are not resources.
    pub scope: &'static str,
}

impl RequestKind {
    /// Returns the kind of a request.
    pub fn of(route: &Route, verb: &'static str, query: &Query) -> Self {
        let kind = Self { verb, ..Self::default() };
        let (resource, subresource, scope) = match route {
            Route::Target(target) => {
                (target.addressed(), target.subresource.map_or("", Subresource::name), scope(target, verb))
            }
            Route::Review { review, namespace: _ } => (review, "", "resource"),
            Route::Health { endpoint, .. } => return Self { subresource: endpoint, ..kind },
            _ => return kind,
        };
        Self {
            dry_run: query.dry_run("").unwrap_or_default(),
            group: resource.group.clone(),
            version: resource.version.clone(),
            resource: resource.plural.clone(),
            subresource,
            scope,
            ..kind
        }
    }

    /// Returns the resource with its group and subresource, as people write it: `deployments.apps/status`.
    pub fn name(&self) -> String {
        let dot = if self.group.is_empty() { "" } else { "." };
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        [&*self.resource, dot, &*self.group, slash, self.subresource].concat()
    }

    /// Returns whether the client decides how long the request lasts, so that its duration means nothing.
    pub fn is_long_running(&self) -> bool {
        self.verb == "watch" || ["attach", "exec", "log", "portforward", "proxy"].contains(&self.subresource)
    }
}

fn scope(target: &Target, verb: &str) -> &'static str {
    match () {
        () if !target.name.is_empty() || verb == "create" => "resource",
        () if !target.namespace.is_empty() => "namespace",
        () => "cluster",
    }
}

/// Durations of requests, as a histogram.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    /// Number of requests in each bucket: longer than the bucket's predecessor in [`BUCKETS_MS`] allows, and no longer
    /// than its own limit.
    pub buckets: [u64; BUCKETS_MS.len()],
    /// Number of all requests, including those above the last bucket.
    pub count: u64,
    /// Sum of all durations.
    pub sum: Duration,
}

impl Durations {
    /// Adds a request.
    pub fn add(&mut self, duration: Duration) {
        let at_most = BUCKETS_MS.partition_point(|&bucket| Duration::from_millis(bucket) < duration);
        if let Some(bucket) = self.buckets.get_mut(at_most) {
            *bucket += 1;
        }
        self.count += 1;
        self.sum += duration;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::route;

    #[test]
    fn a_request_is_known_by_upstreams_labels() {
        let of = |path, verb| {
            let kind = RequestKind::of(
                &route::parse(&crate::catalog::Catalog::default(), path),
                verb,
                &Query::parse("dryRun=All").unwrap(),
            );
            (kind.name(), kind.version.into_owned(), kind.scope, kind.dry_run)
        };
        let named = |name: &str, version: &str, scope| (name.to_owned(), version.to_owned(), scope, true);
        assert_eq!(of("/api/v1/pods", "list"), named("pods", "v1", "cluster"));
        assert_eq!(of("/api/v1/namespaces/a/pods", "list"), named("pods", "v1", "namespace"));
        assert_eq!(of("/api/v1/namespaces/a/pods", "create"), named("pods", "v1", "resource"));
        let status = of("/apis/apps/v1/namespaces/a/deployments/b/status", "update");
        assert_eq!(status, named("deployments.apps/status", "v1", "resource"));
        assert_eq!(of("/livez", "get").0, "/livez");
    }

    #[test]
    fn durations_fall_into_their_buckets() {
        let mut durations = Durations::default();
        [5, 6, 60_000, 60_001].into_iter().for_each(|ms| durations.add(Duration::from_millis(ms)));
        assert_eq!((durations.count, durations.sum), (4, Duration::from_millis(120_012)));
        assert_eq!((durations.buckets[0], durations.buckets[1], durations.buckets[22]), (1, 1, 1));
    }
}

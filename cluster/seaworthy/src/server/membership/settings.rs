//! The settings that must be the same on all servers. Each server reports its own, and `status` compares them.

use super::Ranges;
use crate::server::options::ServerOptions;
use crate::server::status::Problem;
use remedy::Remedy;
use roles::{Failover, StoreHandle};
use std::collections::{BTreeMap, BTreeSet};

/// Values by flag, empty if the flag is not set. Different releases compare them, so their format must not change.
pub(crate) type Settings = BTreeMap<String, String>;

/// The key that represents all failover flags.
const FAILOVER: &str = "the failover setting";

/// Returns the settings of a server. None is secret.
pub(crate) fn of(ranges: Ranges, options: &ServerOptions) -> Settings {
    let (issuer, oidc) = (&options.issuer, options.oidc.as_ref());
    let bucket = options.aws.as_ref().and_then(|aws| aws.bucket.as_ref());
    let mut settings = vec![
        ("--pod-cidr", ranges.pods.to_string()),
        ("--service-cidr", ranges.services.to_string()),
        ("--disable", set(options.disabled.names())),
        ("--enable-admission-plugins", set(options.admission_plugins.names())),
        ("--scheduler-config", options.scheduler_fingerprint.clone().unwrap_or_default()),
        ("--ingress-hostname", options.ingress_hostname.clone().unwrap_or_default()),
        ("--service-account-issuer", issuer.issuers.join(",")),
        ("--service-account-jwks-uri", issuer.jwks_uri.clone().unwrap_or_default()),
        ("--api-audiences", set(&issuer.audiences)),
        ("--oidc-issuer-url", oidc.map(|oidc| oidc.issuer_url.clone()).unwrap_or_default()),
        ("--aws-api-address", bucket.map(|bucket| bucket.api_address.clone()).unwrap_or_default()),
    ];
    let quota = options.quota_bytes.unwrap_or(store::server::MemberConfig::DEFAULT_QUOTA_BYTES);
    settings.push(("--quota-bytes", quota.to_string()));
    settings.extend(options.failover.as_ref().map(|failover| (FAILOVER, failover.to_string())));
    // A server without a provider differs in one flag, not in all of them.
    if let Some(oidc) = oidc {
        settings.extend([
            ("--oidc-client-id", oidc.client_id.clone()),
            ("--oidc-username-claim", oidc.username_claim.clone()),
            ("--oidc-username-prefix", oidc.username_prefix.clone()),
            ("--oidc-groups-claim", oidc.groups_claim.clone()),
            ("--oidc-groups-prefix", oidc.groups_prefix.clone()),
            (
                "--oidc-required-claim",
                set(oidc.required_claims.iter().map(|(claim, value)| format!("{claim}={value}"))),
            ),
            ("--oidc-signing-algs", set(&oidc.signing_algs)),
        ]);
    }
    settings.into_iter().map(|(flag, value)| (flag.to_owned(), value)).collect()
}

/// Returns the settings that a server reports. For failover, that is the cluster's setting unless its own flags differ.
pub(super) fn reported(own: &Settings, store: &StoreHandle) -> Settings {
    let failover = Failover::after_restart(own.get(FAILOVER).and_then(|flags| flags.parse().ok()), store);
    own.clone().into_iter().chain([(FAILOVER.to_owned(), failover.to_string())]).collect()
}

/// Joins values whose order does not matter.
fn set(values: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(values.into_iter().map(|value| value.to_string()).collect::<BTreeSet<_>>()).join(",")
}

/// Returns a problem for each server that lacks a `--tls-name` which clients may use for it: one that two others share,
/// or any if it has none. Servers may also have names of their own.
pub(crate) fn missing_names(servers: &[(&str, &BTreeSet<String>)]) -> Vec<Problem> {
    let problem = |(server, own): &(&str, &BTreeSet<String>)| {
        let mut lacking = servers.iter().flat_map(|(_, names)| names.difference(own));
        let is_shared = |name| servers.iter().filter(|(_, names)| names.contains(name)).count() > 1;
        let name = lacking.find(|name| own.is_empty() || is_shared(*name))?;
        Some(Problem::of([*server], format!("it lacks the --tls-name {name}; {}", Remedy::UseClusterSettings)))
    };
    servers.iter().filter_map(problem).collect()
}

/// Returns a problem for each value that differs from the most common one. The first server breaks ties. A server that
/// does not report a flag, such as one of an older release, matches any value.
pub(crate) fn differences(servers: &[(&str, &Settings)]) -> Vec<Problem> {
    let flags: BTreeSet<&String> = servers.iter().flat_map(|(_, settings)| settings.keys()).collect();
    let mut problems = Vec::new();
    for flag in flags {
        let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
        for (name, value) in servers.iter().filter_map(|(name, settings)| Some((*name, settings.get(flag)?.as_str()))) {
            match groups.iter_mut().find(|(known, _)| *known == value) {
                Some((_, names)) => names.push(name),
                None => groups.push((value, vec![name])),
            }
        }
        groups.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
        let Some(((usual, most), rest)) = groups.split_first() else { continue };
        let shown = |value: &str| if value.is_empty() { "not set".to_owned() } else { value.to_owned() };
        problems.extend(rest.iter().map(|(value, names)| {
            let (most, remedy) = (most.join(", "), Remedy::UseClusterSettings);
            let forget = if usual.is_empty() {
                format!(", and --forget {}", flag.trim_start_matches('-'))
            } else {
                String::new()
            };
            let text = format!("{flag} is {}, but {} on {most}; {remedy}{forget}", shown(value), shown(usual));
            Problem::of(names.iter().copied(), text)
        }));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn the_minority_is_reported_and_the_first_server_breaks_ties() {
        let usual = of(Ranges::default(), &ServerOptions::default());
        let mut options = ServerOptions::default();
        options.disabled.insert("traefik").unwrap();
        let (other, older) = (of(Ranges::default(), &options), Settings::new());
        assert_eq!(differences(&[("s1", &usual), ("s2", &older), ("s3", &usual)]), []);
        let found = [
            differences(&[("s1", &other), ("s2", &usual), ("s3", &usual)]),
            differences(&[("s1", &other), ("s2", &usual), ("s3", &older)]),
        ];
        expect![[r#"
            s1: --disable is ingress, but not set on s2, s3; restart it with the same flags as the other servers [UseClusterSettings], and --forget disable
            s2: --disable is not set, but ingress on s1; restart it with the same flags as the other servers [UseClusterSettings]"#]]
        .assert_eq(&Vec::from_iter(found.iter().flatten().map(Problem::to_string)).join("\n"));
    }
}

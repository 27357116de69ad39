//! The rule for each setting of `up`, `server` and `agent` that is missing or different at the next start. Does no I/O.
//!
//! **Invariant:** every flag has one rule (`every_flag_has_one_rule`), and the docs list those that are remembered
//! (`the_docs_list_what_is_remembered`).

use crate::data_dir::Purpose::{self, Agent, Server, Up};
use remedy::Remedy;
use std::collections::BTreeMap;

/// The values of settings, by the names of their flags.
pub type Values = BTreeMap<String, Vec<String>>;

/// What a start does with the value that a setting had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Ignores it. Without the setting, nothing is lost and nobody gains access.
    Free,
    /// Keeps it if the setting is missing, until `--forget` names it.
    Kept,
    /// Keeps it if the setting is missing, and refuses another value.
    Fixed(Change),
    /// Leaves it to the component that records it, and that keeps or checks it.
    Recorded,
}

/// The way to change a [`Rule::Fixed`] setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Node,
    Runtime,
    Cloud,
    Services,
}

/// Settings with the same rule.
pub struct Row {
    pub commands: &'static [Purpose],
    pub rule: Rule,
    /// The setting of an earlier row without which these have no meaning, and are forgotten.
    pub needs: Option<&'static str>,
    /// Separated by spaces.
    names: &'static str,
}

const ALL: &[Purpose] = &[Up, Server, Agent];
const CONTROL: &[Purpose] = &[Up, Server];
const NODES: &[Purpose] = &[Up, Agent];
const PROCESSES: &[Purpose] = &[Server, Agent];

/// The rules. `server::membership::settings` has the settings that must also agree between servers.
pub const TABLE: &[Row] = {
    use Rule::{Fixed, Free, Kept, Recorded};
    &[
        row(ALL, Free, "data-dir forget"),
        row(PROCESSES, Free, "config token-file"),
        // A server.
        row(&[Server], Recorded, "name address server join pod-cidr service-cidr"),
        row(&[Server], Free, "listen listen-peer store-format"),
        row(&[Server], Kept, "tls-name"),
        row(&[Up], Free, "listen kubeconfig"),
        row(&[Up], Kept, "name hollow-nodes pod-cidr"),
        row(&[Up], Fixed(Change::Services), "service-cidr"),
        // Its store.
        row(CONTROL, Recorded, "encryption-key-file"),
        row(CONTROL, Kept, "quota-bytes etcd-endpoints snapshot-dir snapshot-interval snapshot-retention"),
        row(CONTROL, Kept, "etcd-prefix etcd-cafile etcd-certfile etcd-keyfile etcd-compaction-interval")
            .needs("etcd-endpoints"),
        // Its control plane.
        row(CONTROL, Free, "max-requests-inflight"),
        row(CONTROL, Kept, "disable enable-admission-plugins scheduler-config ingress-hostname"),
        row(CONTROL, Kept, "service-account-issuer service-account-jwks-uri api-audiences audit-log-path"),
        row(
            CONTROL,
            Kept,
            "audit-policy-file audit-log-maxsize audit-log-maxbackup audit-log-maxage audit-log-compress \
             audit-log-format audit-log-mode",
        )
        .needs("audit-log-path"),
        // Leaving the provider out revokes it, but leaving a prefix or a required claim out would grant more.
        row(CONTROL, Free, "oidc-issuer-url oidc-client-id oidc-groups-claim oidc-signing-algs"),
        row(
            CONTROL,
            Kept,
            "oidc-username-claim oidc-username-prefix oidc-groups-prefix oidc-required-claim oidc-ca-file",
        )
        .needs("oidc-issuer-url"),
        row(
            CONTROL,
            Recorded,
            "failover node-monitor-grace-period node-startup-grace-period node-monitor-period node-eviction-rate \
             secondary-node-eviction-rate large-cluster-size-threshold unhealthy-zone-threshold \
             default-not-ready-toleration-seconds default-unreachable-toleration-seconds leader-elect-lease-duration \
             leader-elect-renew-deadline leader-elect-retry-period",
        ),
        // A node.
        row(&[Agent], Fixed(Change::Node), "node"),
        row(&[Agent], Kept, "ip"),
        row(&[Agent], Free, "server pod-cidr service-cidr check uninstall"),
        row(NODES, Fixed(Change::Runtime), "runtime"),
        row(NODES, Kept, "root-dir containerd-config pod-network service-proxy stub-zone node-setting"),
        row(NODES, Kept, "node-label node-taint node-external-ip provider-id cloud-provider"),
        row(
            NODES,
            Free,
            "registry-mirror registry-ca image-archive image-credential-provider-config \
             image-credential-provider-bin-dir unreachable-nodes ingress-trusted-proxy ingress-proxy-protocol \
             ingress-access-log",
        ),
        // The cloud.
        row(PROCESSES, Kept, "cloud"),
        row(PROCESSES, Fixed(Change::Cloud), "aws-cluster").needs("cloud"),
        row(PROCESSES, Kept, "aws-endpoint aws-metadata-endpoint").needs("cloud"),
        row(&[Agent], Free, "aws-authority"),
        row(&[Server], Free, "aws-node-role aws-tag aws-discovery-bucket"),
        row(
            &[Server],
            Kept,
            "aws-vpc aws-public-subnets aws-private-subnets aws-balancer-security-group aws-kms-key aws-bucket",
        )
        .needs("cloud"),
        row(&[Server], Kept, "aws-api-address").needs("aws-bucket"),
    ]
};

const fn row(commands: &'static [Purpose], rule: Rule, names: &'static str) -> Row {
    Row { commands, rule, needs: None, names }
}

impl Row {
    const fn needs(self, name: &'static str) -> Self {
        Self { needs: Some(name), ..self }
    }
}

/// Returns the settings of a command with their rows, in the order of the table.
pub fn of(command: Purpose) -> impl Iterator<Item = (&'static str, &'static Row)> {
    let rows = TABLE.iter().filter(move |row| row.commands.contains(&command));
    rows.flat_map(|row| row.names.split(' ').map(move |name| (name, row)))
}

/// The settings of a start.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The missing settings that keep their values.
    pub kept: Values,
    /// The settings to remember for the next start.
    pub remembered: Values,
}

/// The reason why a start is refused. Its message is meant for the operator.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the data directory has --{name} {last}, not {given}; correct that setting. {}", change.advice())]
    Differs { name: &'static str, last: String, given: String, change: Change },
    #[error("cannot forget {0:?}; --forget takes '*', or a setting that docs/cluster/configuration.md lists as kept")]
    NotKept(String),
}

impl Change {
    fn advice(self) -> String {
        match self {
            Self::Node => format!("To make this machine another node, {}", Remedy::UninstallNode),
            Self::Runtime => "For another real runtime, first stop the containers with `seaworthy reset`. A real node \
                              never becomes a hollow one, which needs a name and a directory of its own"
                .to_owned(),
            Self::Cloud => "The resources in the cloud have that name in their tags, and would be left behind. To \
                            change it anyway, first start once with --forget cloud and no cloud settings"
                .to_owned(),
            Self::Services => {
                "Services have their addresses in that range, so another needs a new directory".to_owned()
            }
        }
    }
}

/// Combines the settings that a start is given with those of the last one. An empty list clears a setting.
///
/// # Errors
/// Fails if a fixed setting differs, or if `--forget` names one that it cannot forget.
pub fn decide(command: Purpose, given: &Values, last: &Values) -> Result<Decision, Refusal> {
    let forgotten = forgotten(given);
    let is_forgettable = |wanted: &str| {
        wanted == "*" || of(command).any(|(name, row)| name == wanted && matches!(row.rule, Rule::Kept | Rule::Free))
    };
    if let Some(name) = forgotten.iter().find(|name| !is_forgettable(name)) {
        return Err(Refusal::NotKept((*name).to_owned()));
    }
    let mut decision = Decision::default();
    for (name, row) in of(command) {
        let is_set =
            |name| given.get(name).or(decision.kept.get(name)).is_some_and(|it| it.iter().any(|it| !it.is_empty()));
        let last = last.get(name).filter(|_| row.needs.is_none_or(is_set));
        let last = match (row.rule, given.get(name), last) {
            (Rule::Free | Rule::Recorded, ..) => continue,
            (Rule::Fixed(change), Some(given), Some(last)) if given != last => {
                return Err(Refusal::Differs { name, last: last.join(","), given: given.join(","), change });
            }
            (Rule::Fixed(_), ..) => last,
            (Rule::Kept, ..) => last.filter(|_| !forgotten.contains(&name) && !forgotten.contains(&"*")),
        };
        let Some(values) = given.get(name).or(last) else { continue };
        decision.remembered.insert(name.to_owned(), values.clone());
        if !given.contains_key(name) && !values.is_empty() {
            decision.kept.insert(name.to_owned(), values.clone());
        }
    }
    Ok(decision)
}

/// Returns the names that `--forget` is given.
pub fn forgotten(given: &Values) -> Vec<&str> {
    given.get("forget").into_iter().flatten().flat_map(|names| names.split(',')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::restart::definition;
    use expect_test::{Expect, expect};
    use std::collections::BTreeSet;

    fn values(text: &str) -> Values {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, list)| (name.to_owned(), list.split_terminator('+').map(str::to_owned).collect())).collect()
    }

    fn check(command: Purpose, last: &str, given: &str, expected: Expect) {
        let shown = |values: Values| Vec::from_iter(values.iter().map(|(name, it)| format!("{name}={}", it.join("+"))));
        expected.assert_eq(&match decide(command, &values(given), &values(last)) {
            Ok(it) => format!("[{}] [{}]", shown(it.kept).join(" "), shown(it.remembered).join(" ")),
            Err(Refusal::Differs { name, .. }) => format!("{name} differs"),
            Err(Refusal::NotKept(name)) => format!("{name} is not kept"),
        });
    }

    #[test]
    fn every_flag_has_one_rule() {
        for &command in ALL {
            let definition = definition(command);
            let mut flags: Vec<&str> = definition.get_arguments().filter_map(clap::Arg::get_long).collect();
            let mut names: Vec<&str> = of(command).map(|(name, _)| name).collect();
            for (at, (name, row)) in of(command).enumerate() {
                assert!(row.needs.is_none_or(|needed| names[..at].contains(&needed)), "{name} needs a later row");
            }
            flags.sort_unstable();
            names.sort_unstable();
            assert_eq!(flags, names, "the flags of {command:?} differ from TABLE");
        }
    }

    #[test]
    fn the_docs_list_what_is_remembered() {
        let docs = include_str!("../../../../../docs/cluster/configuration.md");
        let listed = |rule: &str| -> Vec<&str> {
            let rows = docs.lines().filter(|line| line.starts_with(&format!("| {rule} |")));
            rows.flat_map(|row| row.split('`').skip(1).step_by(2)).filter_map(|it| it.strip_prefix("--")).collect()
        };
        let matches =
            |pattern: &&str, name: &str| pattern.strip_suffix('*').map_or(*pattern == name, |it| name.starts_with(it));
        let mut missing = BTreeSet::new();
        for (name, row) in ALL.iter().flat_map(|command| of(*command)) {
            let rule = match row.rule {
                Rule::Kept => "kept",
                Rule::Fixed(_) => "fixed",
                Rule::Free | Rule::Recorded => continue,
            };
            missing.extend(Some(name).filter(|name| !listed(rule).iter().any(|pattern| matches(pattern, name))));
        }
        assert_eq!(missing, BTreeSet::new());
    }

    #[test]
    fn a_kept_setting_stays_until_it_is_replaced_or_forgotten() {
        check(Server, "disable=a+b", "listen=x", expect!["[disable=a+b] [disable=a+b]"]);
        check(Server, "disable=a+b", "disable=c", expect!["[] [disable=c]"]);
        check(Server, "disable=a", "disable=", expect!["[] [disable=]"]);
        check(Server, "disable=a tls-name=b", "forget=disable", expect!["[tls-name=b] [tls-name=b]"]);
        check(Server, "disable=a tls-name=b", "forget=* tls-name=c", expect!["[] [tls-name=c]"]);
        check(Server, "", "forget=disable,disabled", expect!["disabled is not kept"]);
    }

    #[test]
    fn a_fixed_setting_is_neither_replaced_nor_forgotten() {
        check(Agent, "runtime=containerd", "forget=*", expect!["[runtime=containerd] [runtime=containerd]"]);
        check(Agent, "runtime=containerd", "runtime=hollow", expect!["runtime differs"]);
        check(Agent, "runtime=containerd", "forget=runtime", expect!["runtime is not kept"]);
    }

    #[test]
    fn a_setting_goes_with_the_one_that_it_needs() {
        let (last, kept) = ("oidc-required-claim=a", expect!["[oidc-required-claim=a] [oidc-required-claim=a]"]);
        check(Server, last, "oidc-issuer-url=u", kept);
        check(Server, last, "", expect!["[] []"]);
        check(Server, "cloud=aws aws-cluster=a aws-bucket=b aws-api-address=c", "forget=cloud", expect!["[] []"]);
    }
}

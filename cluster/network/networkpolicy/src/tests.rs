//! Tests of the compiler: policies in, rules of the node's pods out.

use crate::Compiler;
use crate::table::Table;
use api::core::v1::{Namespace, Pod};
use api::networking::v1::NetworkPolicy;
use expect_test::{Expect, expect};
use proptest::prelude::*;
use rt::net::{Allowed, Filter, Peers, Ports};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Node, namespace, name, addresses, labels and named ports of each pod.
const PODS: &str = "
    n1 default web 10.0.1.1,fd00::1:1 app=web http=80/TCP,dns=53/UDP
    n1 default db 10.0.1.2 app=db sql=5432/TCP
    n2 default client 10.0.2.1 app=client http=8080/TCP
    n2 other client 10.0.2.2 app=client http=9090/TCP
    n2 other web 10.0.2.3 app=web http=80/TCP";

const DNS: &str = "10.96.0.10";

fn object<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn map(text: &str) -> BTreeMap<&str, &str> {
    text.split(',').filter_map(|pair| pair.split_once('=')).collect()
}

fn pod(line: &str) -> Pod {
    let [node, namespace, name, ips, labels, ports] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{line}")
    };
    let ips: Vec<Value> = ips.split(',').map(|ip| json!({"ip": ip})).collect();
    let port = |(name, port): (&str, &str)| {
        let (number, protocol) = port.split_once('/').unwrap();
        json!({"name": name, "containerPort": number.parse::<u16>().unwrap(), "protocol": protocol})
    };
    let ports: Vec<Value> = map(ports).into_iter().map(port).collect();
    object(json!({
        "metadata": {"namespace": namespace, "name": name, "uid": name, "resourceVersion": "5", "labels": map(labels)},
        "spec": {"nodeName": node, "containers": [{"name": "c", "ports": ports}]},
        "status": {"podIPs": ips}
    }))
}

fn policy(name: &str, spec: &str) -> NetworkPolicy {
    let (spec, _) = api::yaml::parse(spec.as_bytes(), 1 << 20).unwrap();
    object(json!({"metadata": {"namespace": "default", "name": name}, "spec": spec}))
}

fn compiler() -> Compiler {
    let mut compiler = Compiler::new("n1", &[DNS.parse().unwrap()]);
    compiler.set_namespace(&object(json!({"metadata": {"name": "default", "labels": {"team": "a"}}})));
    compiler.set_namespace(&object(json!({"metadata": {"name": "other", "labels": {"team": "b"}}})));
    PODS.lines().filter(|line| !line.trim().is_empty()).for_each(|line| compiler.set_pod(&pod(line)));
    compiler
}

/// Formats a filter: `10.0.1.1 accepts 10.0.2.1 TCP 80`.
fn show(filter: &Filter) -> String {
    let mut text = String::new();
    for (pod, rules) in &filter.0 {
        for (verb, allowed) in [("accepts", &rules.ingress), ("makes", &rules.egress)] {
            let Some(allowed) = allowed else { continue };
            let allowed: Vec<String> = allowed.iter().map(show_allowed).collect();
            let allowed = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join("; ") };
            text.push_str(&format!("{pod} {verb} {allowed}\n"));
        }
    }
    text
}

fn show_allowed(allowed: &Allowed) -> String {
    let list = |items: Vec<String>| if items.is_empty() { "nobody".to_owned() } else { items.join(",") };
    let peers = match &allowed.peers {
        Peers::All => "all".to_owned(),
        Peers::Pods(addresses) => list(addresses.iter().map(IpAddr::to_string).collect()),
        Peers::Block { range, except } => {
            format!("{range}{}", except.iter().map(|except| format!(" but {except}")).collect::<String>())
        }
    };
    let port = |Ports { protocol, first, last }: &Ports| match first == last {
        true => format!(" {} {first}", protocol.name()),
        false => format!(" {} {first}-{last}", protocol.name()),
    };
    peers + &allowed.ports.iter().map(port).collect::<String>()
}

/// Checks the filter of node n1 for policies in the namespace `default`, whose specs are separated by `---`.
#[expect(clippy::needless_pass_by_value, reason = "expect![] makes a value")]
fn check(policies: &str, expected: Expect) {
    let mut compiler = compiler();
    for (number, spec) in policies.split("---").enumerate() {
        compiler.set_policy(&policy(&number.to_string(), spec));
    }
    expected.assert_eq(&show(&compiler.filter().unwrap()));
}

#[test]
fn the_ingress_controller_is_a_pod_of_kube_system_on_each_node() {
    let named = "podSelector: {matchLabels: {app.kubernetes.io/name: seaworthy-ingress}}";
    for (peer, expected) in [
        ("namespaceSelector: {}", [true, true, false]),
        (
            &format!("{named}, namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: kube-system}}}}"),
            [true, true, false],
        ),
        (named, [false; 3]),
        ("namespaceSelector: {matchLabels: {team: a}}", [false; 3]),
        ("ipBlock: {cidr: 192.0.2.0/24}", [true; 3]),
        ("ipBlock: {cidr: 0.0.0.0/0, except: [192.0.2.0/24, 10.0.0.0/8]}", [false; 3]),
    ] {
        let mut compiler = compiler();
        for number in [1, 2] {
            let status = json!({"addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}]});
            let node = json!({"metadata": {}, "spec": {"podCIDRs": [format!("10.1.{number}.0/24")]}, "status": status});
            compiler.set_node(&format!("n{number}"), Some(&object(node)));
        }
        compiler.set_policy(&policy("p", &format!("ingress: [{{from: [{{{peer}}}], ports: [{{port: http}}]}}]")));
        let filter = compiler.filter().unwrap();
        let accepts =
            |from: &str, port| filter.accepts([10, 0, 1, 1].into(), from.parse().unwrap(), Default::default(), port);
        assert_eq!(["10.1.1.1", "10.1.2.1", "192.0.2.2"].map(|from| accepts(from, 80)), expected, "{peer}");
        assert!(!accepts("10.1.2.1", 81));
    }
}

#[test]
fn a_policy_without_rules_allows_nothing_in_its_directions() {
    check(
        "podSelector: {matchLabels: {app: db}}",
        expect![[r#"
        10.0.1.2 accepts nothing
    "#]],
    );
    check(
        "{podSelector: {matchLabels: {app: db}}, policyTypes: [Egress]}",
        expect![[r#"
        10.0.1.2 makes nothing
    "#]],
    );
    check(
        "{podSelector: {}, policyTypes: [Ingress, Egress]}",
        expect![[r#"
        10.0.1.1 accepts nothing
        10.0.1.1 makes nothing
        10.0.1.2 accepts nothing
        10.0.1.2 makes nothing
        fd00::1:1 accepts nothing
        fd00::1:1 makes nothing
    "#]],
    );
    check("podSelector: {matchLabels: {app: nobody}}", expect![[r#""#]]);
}

#[test]
fn missing_types_follow_from_the_rules() {
    check(
        "{podSelector: {matchLabels: {app: db}}, egress: [{}]}",
        expect![[r#"
        10.0.1.2 accepts nothing
        10.0.1.2 makes all
    "#]],
    );
    check(
        "{podSelector: {matchLabels: {app: db}}, ingress: [{}]}",
        expect![[r#"
        10.0.1.2 accepts all
    "#]],
    );
    check(
        "{podSelector: {matchLabels: {app: db}}, ingress: [], policyTypes: [Egress], egress: [{}]}",
        expect![[r#"
            10.0.1.2 makes all
        "#]],
    );
}

#[test]
fn peers_are_selected_by_pod_and_namespace() {
    let from = |peer: &str| format!("{{podSelector: {{matchLabels: {{app: db}}}}, ingress: [{{from: [{peer}]}}]}}");
    check(
        &from("{podSelector: {matchLabels: {app: client}}}"),
        expect![[r#"
        10.0.1.2 accepts 10.0.2.1
    "#]],
    );
    check(
        &from("{podSelector: {}}"),
        expect![[r#"
        10.0.1.2 accepts 10.0.1.1,10.0.1.2,10.0.2.1,fd00::1:1
    "#]],
    );
    check(
        &from("{namespaceSelector: {matchLabels: {team: b}}}"),
        expect![[r#"
        10.0.1.2 accepts 10.0.2.2,10.0.2.3
    "#]],
    );
    check(
        &from("{namespaceSelector: {}, podSelector: {matchLabels: {app: client}}}"),
        expect![[r#"
        10.0.1.2 accepts 10.0.2.1,10.0.2.2
    "#]],
    );
    check(
        &from("{namespaceSelector: {matchLabels: {team: b}}, podSelector: {matchLabels: {app: client}}}"),
        expect![[r#"
            10.0.1.2 accepts 10.0.2.2
        "#]],
    );
    check(
        &from("{namespaceSelector: {matchLabels: {team: b}}}, {podSelector: {matchLabels: {app: client}}}"),
        expect![[r#"
            10.0.1.2 accepts 10.0.2.2,10.0.2.3; 10.0.2.1
        "#]],
    );
    check(
        &from("{namespaceSelector: {matchExpressions: [{key: team, operator: Exists}]}}"),
        expect![[r#"
        10.0.1.2 accepts 10.0.1.1,10.0.1.2,10.0.2.1,10.0.2.2,10.0.2.3,fd00::1:1
    "#]],
    );
}

#[test]
fn blocks_have_exceptions() {
    check(
        "podSelector: {matchLabels: {app: web}}
ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16, 10.2.0.0/16]}}, {ipBlock: {cidr: 'fd00::/8'}}]}]",
        expect![[r#"
            10.0.1.1 accepts 10.0.0.0/8 but 10.1.0.0/16 but 10.2.0.0/16; fd00::/8
            fd00::1:1 accepts 10.0.0.0/8 but 10.1.0.0/16 but 10.2.0.0/16; fd00::/8
        "#]],
    );
}

#[test]
fn ports_are_numbers_ranges_and_protocols() {
    check(
        "podSelector: {matchLabels: {app: db}}
ingress: [{ports: [{port: 80}, {port: 100, endPort: 200, protocol: UDP}, {protocol: SCTP}]}]",
        expect![[r#"
            10.0.1.2 accepts all tcp 80 udp 100-200 sctp 0-65535
        "#]],
    );
}

#[test]
fn named_ports_are_those_of_the_accepting_pod() {
    check(
        "podSelector: {}
ingress: [{from: [{podSelector: {matchLabels: {app: client}}}], ports: [{port: http}, {port: dns}]}]",
        expect![[r#"
            10.0.1.1 accepts 10.0.2.1 tcp 80
            10.0.1.2 accepts nothing
            fd00::1:1 accepts 10.0.2.1 tcp 80
        "#]],
    );
    check(
        "podSelector: {matchLabels: {app: db}}
egress: [{to: [{namespaceSelector: {}}], ports: [{port: http}, {port: 443}]}]
policyTypes: [Egress]",
        expect![[r#"
            10.0.1.2 makes 10.0.1.1,10.0.2.3,fd00::1:1 tcp 80; 10.0.2.1 tcp 8080; 10.0.2.2 tcp 9090; 10.0.1.1,10.0.1.2,10.0.2.1,10.0.2.2,10.0.2.3,fd00::1:1 tcp 443
        "#]],
    );
    check(
        "podSelector: {matchLabels: {app: db}}
egress: [{ports: [{port: http}]}, {to: [{ipBlock: {cidr: 10.0.2.0/24, except: [10.0.2.2/32]}}], ports: [{port: http}]}]
policyTypes: [Egress]",
        expect![[r#"
            10.0.1.2 makes 10.0.1.1,10.0.2.3,fd00::1:1 tcp 80; 10.0.2.1 tcp 8080; 10.0.2.2 tcp 9090; 10.0.2.3 tcp 80; 10.0.2.1 tcp 8080
        "#]],
    );
}

#[test]
fn policies_are_additive() {
    check(
        "{podSelector: {}}
---
{podSelector: {matchLabels: {app: db}}, ingress: [{ports: [{port: 1}]}]}
---
{podSelector: {matchLabels: {app: db}}, ingress: [{ports: [{port: 2}]}]}
---
{podSelector: {matchLabels: {app: db}}, policyTypes: [Egress]}",
        expect![[r#"
            10.0.1.1 accepts nothing
            10.0.1.2 accepts all tcp 1; all tcp 2
            10.0.1.2 makes nothing
            fd00::1:1 accepts nothing
        "#]],
    );
}

#[test]
fn cluster_dns_is_treated_as_a_kube_dns_pod() {
    let to =
        |rule: &str| format!("{{podSelector: {{matchLabels: {{app: db}}}}, policyTypes: [Egress], egress: [{rule}]}}");
    let usual = "to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}},
        podSelector: {matchLabels: {k8s-app: kube-dns}}}]";
    check(
        &to(&format!("{{{usual}, ports: [{{port: 53, protocol: UDP}}]}}")),
        expect![[r#"
        10.0.1.2 makes nobody udp 53; 10.96.0.10 udp 53
    "#]],
    );
    check(
        &to(&format!("{{{usual}}}")),
        expect![[r#"
        10.0.1.2 makes nobody; 10.96.0.10 udp 53 tcp 53
    "#]],
    );
    check(
        &to(&format!("{{{usual}, ports: [{{port: dns-tcp}}]}}")),
        expect![[r#"
        10.0.1.2 makes 10.96.0.10 tcp 53
    "#]],
    );
    check(
        &to(&format!("{{{usual}, ports: [{{port: 80}}]}}")),
        expect![[r#"
        10.0.1.2 makes nobody tcp 80
    "#]],
    );
    check(
        &to("{to: [{namespaceSelector: {}}]}"),
        expect![[r#"
        10.0.1.2 makes 10.0.1.1,10.0.1.2,10.0.2.1,10.0.2.2,10.0.2.3,fd00::1:1; 10.96.0.10 udp 53 tcp 53
    "#]],
    );
    check(
        &to("{to: [{podSelector: {}}]}"),
        expect![[r#"
        10.0.1.2 makes 10.0.1.1,10.0.1.2,10.0.2.1,fd00::1:1
    "#]],
    );
}

#[test]
fn host_network_and_finished_pods_are_ignored() {
    let mut compiler = compiler();
    let web = pod("n1 default host 192.0.2.1 app=web http=80/TCP");
    let mut on_host = web.clone();
    on_host.spec.as_mut().unwrap().host_network = Some(true);
    compiler.set_pod(&on_host);
    let mut done = pod("n1 default done 10.0.1.9 app=web http=80/TCP");
    compiler.set_pod(&done);
    compiler
        .set_policy(&policy("a", "{podSelector: {}, ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]}"));
    expect![[r#"
        10.0.1.1 accepts 10.0.1.1,10.0.1.9,fd00::1:1
        10.0.1.2 accepts 10.0.1.1,10.0.1.9,fd00::1:1
        10.0.1.9 accepts 10.0.1.1,10.0.1.9,fd00::1:1
        fd00::1:1 accepts 10.0.1.1,10.0.1.9,fd00::1:1
    "#]]
    .assert_eq(&show(&compiler.filter().unwrap()));
    done.status.as_mut().unwrap().phase = Some("Succeeded".to_owned());
    compiler.set_pod(&done);
    compiler.release(&compiler.departed());
    expect![[r#"
        10.0.1.1 accepts 10.0.1.1,fd00::1:1
        10.0.1.2 accepts 10.0.1.1,fd00::1:1
        fd00::1:1 accepts 10.0.1.1,fd00::1:1
    "#]]
    .assert_eq(&show(&compiler.filter().unwrap()));
}

#[test]
fn a_pod_that_is_deleted_by_force_keeps_its_rules_but_not_its_access() {
    let mut compiler = compiler();
    let db = "{matchLabels: {app: db}}";
    compiler.set_policy(&policy("a", &format!("{{podSelector: {db}, ingress: [{{from: [{{podSelector: {db}}}]}}]}}")));
    assert_eq!(show(&compiler.filter().unwrap()), "10.0.1.2 accepts 10.0.1.2\n");
    compiler.remove_pod(&pod("n1 default db 10.0.1.2 app=db sql=5432/TCP"));
    assert_eq!(show(&compiler.filter().unwrap()), "10.0.1.2 accepts nobody\n");
    compiler.set_pod(&pod("n1 default next 10.0.1.2 app=web http=80/TCP"));
    assert_eq!(show(&compiler.filter().unwrap()), "", "the next pod at its address inherits nothing");
}

#[test]
fn a_change_that_concerns_no_rule_compiles_nothing() {
    let mut compiler = compiler();
    compiler
        .set_policy(&policy("a", "{podSelector: {}, ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]}"));
    assert!(compiler.filter().is_some() && compiler.filter().is_none());
    let mut client = pod("n2 other client 10.0.2.2 app=client http=9090/TCP");
    compiler.set_pod(&pod("n2 other more 10.0.2.7 app=client http=9090/TCP"));
    client.metadata.resource_version = Some("9".to_owned());
    compiler.set_pod(&client);
    assert!(compiler.filter().is_none());
    compiler.set_pod(&pod("n2 default more 10.0.2.8 app=web http=9090/TCP"));
    assert!(compiler.filter().is_some());
}

#[test]
fn a_starting_pod_has_its_addresses_before_the_api_knows_them() {
    let mut compiler = compiler();
    compiler.set_policy(&policy("a", "{podSelector: {matchLabels: {app: new}}}"));
    let address: IpAddr = "10.0.1.2".parse().unwrap();
    let mut new = pod("n1 default new 10.0.1.2 app=new http=80/TCP");
    let reported = new.status.take();
    // The pod that had the address before still has it in its status.
    compiler.start_pod(&new, &[address]);
    assert_eq!(show(&compiler.filter().unwrap()), "10.0.1.2 accepts nothing\n");
    compiler.set_pod(&new);
    assert!(compiler.filter().is_none(), "its status says nothing yet");
    new.status = reported;
    new.metadata.resource_version = Some("8".to_owned());
    compiler.set_pod(&new);
    assert!(compiler.filter().is_none());
    compiler.remove_pod(&new);
    assert_eq!(show(&compiler.filter().unwrap()), "10.0.1.2 accepts nothing\n", "it may still run");
    compiler.release(&[address]);
    assert_eq!(show(&compiler.filter().unwrap()), "");
    // A pod that is deleted before any informer reports it.
    compiler.start_pod(&new, &[address]);
    compiler.forget_lost(8, |_, _, _| false);
    assert_eq!(show(&compiler.filter().unwrap()), "10.0.1.2 accepts nothing\n");
    compiler.forget_lost(9, |_, _, _| false);
    compiler.release(&[address]);
    assert_eq!(show(&compiler.filter().unwrap()), "");
}

const SPECS: [&str; 5] = [
    "{podSelector: {}}",
    "{podSelector: {matchLabels: {app: a}}, ingress: [{from: [{podSelector: {matchLabels: {app: b}}}]}]}",
    "{podSelector: {}, ingress: [{from: [{namespaceSelector: {matchLabels: {team: a}}}], ports: [{port: p}]}]}",
    "{podSelector: {matchLabels: {app: b}}, egress: [{to: [{namespaceSelector: {}}], ports: [{port: p}, {port: 7}]}]}",
    "{podSelector: {}, egress: [{to: [{ipBlock: {cidr: 10.0.0.0/30}}], ports: [{port: p}]}, {to: [{podSelector: \
     {}}]}]}",
];
const LABELS: [&str; 3] = ["app=a", "app=b", "app=c"];

/// A change of an object: the object's kind and number, and the choice of its new content; none removes it.
type Step = (u8, u8, Option<(u8, u8)>);

#[derive(Clone)]
enum Object {
    Policy(NetworkPolicy),
    Namespace(Namespace),
    Pod(Box<Pod>),
}

fn content(kind: u8, number: u8, (one, other): (u8, u8), version: usize) -> Object {
    let namespace = if number.is_multiple_of(2) { "default" } else { "other" };
    match kind {
        0 => {
            let mut policy = policy(&number.to_string(), SPECS[usize::from(one) % SPECS.len()]);
            policy.metadata.namespace = Some(namespace.to_owned());
            Object::Policy(policy)
        }
        1 => {
            let team = if one.is_multiple_of(2) { "a" } else { "b" };
            Object::Namespace(object(json!({"metadata": {"name": namespace, "labels": {"team": team}}})))
        }
        _ => {
            let (node, labels) = (1 + one % 2, LABELS[usize::from(other) % LABELS.len()]);
            // Use few addresses, so that pods conflict.
            let line = format!("n{node} {namespace} p{number} 10.0.0.{} {labels} p={}/TCP", one % 7, 80 + other % 2);
            let mut pod = pod(&line);
            pod.metadata.resource_version = Some(version.to_string());
            Object::Pod(Box::new(pod))
        }
    }
}

fn apply(compiler: &mut Compiler, old: Option<&Object>, new: Option<&Object>) {
    match (old, new) {
        (_, Some(Object::Policy(policy))) => drop(compiler.set_policy(policy)),
        (_, Some(Object::Namespace(namespace))) => compiler.set_namespace(namespace),
        (_, Some(Object::Pod(pod))) => compiler.set_pod(pod),
        (Some(Object::Policy(policy)), None) => compiler.remove_policy(policy),
        (Some(Object::Namespace(namespace)), None) => compiler.remove_namespace(namespace),
        (Some(Object::Pod(pod)), None) => compiler.remove_pod(pod),
        (None, None) => {}
    }
}

proptest! {
    #[test]
    fn changes_give_the_same_filter_as_a_fresh_start(
        steps in prop::collection::vec((0_u8..4, 0_u8..6, prop::option::weighted(0.8, (0_u8..20, 0_u8..20))), 1..60)
    ) {
        let mut present: BTreeMap<(u8, u8), Object> = BTreeMap::new();
        let mut compiler = Compiler::new("n1", &[]);
        let (mut filter, mut table) = (Filter::default(), Table::default());
        let steps: Vec<Step> = steps;
        for (version, (kind, number, choice)) in steps.into_iter().enumerate() {
            // Most changes are of pods; there are only two namespaces.
            let key = (kind.min(2), if kind == 1 { number % 2 } else { number });
            let new = choice.map(|choice| content(key.0, key.1, choice, version));
            let old = present.remove(&key);
            apply(&mut compiler, old.as_ref(), new.as_ref());
            present.extend(new.map(|new| (key, new)));
            if number.is_multiple_of(2) {
                filter = compiler.filter().unwrap_or(filter);
                table = table.next(&filter);
            }
        }
        compiler.release(&compiler.departed());
        filter = compiler.filter().unwrap_or(filter);
        let mut fresh = Compiler::new("n1", &[]);
        present.values().for_each(|object| apply(&mut fresh, None, Some(object)));
        prop_assert_eq!(show(&filter), show(&fresh.filter().unwrap()));
        // The names may differ, but their contents must not.
        let resolved = |table: Table| table.next(&filter).resolved();
        prop_assert_eq!(resolved(table), resolved(Table::default()));
    }
}

/// A filter is an immutable value, so a set of peers that changes is copied, once for each batch of changes.
#[test]
fn a_remote_pod_costs_only_the_sets_of_peers_that_it_changes() {
    let sets = |filter: &Filter| -> Vec<_> {
        let allowed = filter.0.values().next().unwrap().ingress.iter().flatten();
        allowed.filter_map(|it| if let Peers::Pods(set) = &it.peers { Some(set.clone()) } else { None }).collect()
    };
    // Returns the number of copied addresses, or `None` if no filter is compiled.
    let copied = |changed: &str| {
        [20, 200].map(|size| {
            let mut compiler = compiler();
            for app in ["many", "few"] {
                let spec = format!("ingress: [{{from: [{{podSelector: {{matchLabels: {{app: {app}}}}}}}]}}]");
                compiler.set_policy(&policy(app, &spec));
            }
            (0..size).for_each(|n| compiler.set_pod(&pod(&format!("n2 default p{n} 10.0.3.{n} app=many -"))));
            let old = sets(&compiler.filter().unwrap());
            compiler.set_pod(&pod(changed));
            let new = sets(&compiler.filter()?).into_iter().zip(old).filter(|(new, old)| !Arc::ptr_eq(new, old));
            Some(new.map(|(set, _)| set.len()).sum::<usize>())
        })
    };
    assert_eq!(copied("n2 default new 10.0.4.1 app=other -"), [None, None]);
    assert_eq!(copied("n2 default p0 10.0.3.0 app=many,more=labels -"), [None, None]);
    assert_eq!(copied("n2 default new 10.0.4.1 app=few -"), [Some(1), Some(1)]);
    assert_eq!(copied("n2 default new 10.0.4.1 app=many -"), [Some(21), Some(201)]);
}

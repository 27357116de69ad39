use super::*;
use crate::fixtures::{node, steps, tainted};
use serde_json::{Value, from_value, json};

fn service(annotation: (&str, &str), mut spec: Value) -> Service {
    spec["type"] = "LoadBalancer".into();
    let annotations = json!({format!("service.beta.kubernetes.io/aws-load-balancer-{}", annotation.0): annotation.1});
    let metadata = json!({"namespace": "shop", "name": "web", "uid": "u", "annotations": annotations});
    from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

const NLB: (&str, &str) = ("type", "nlb");

fn dns(protocol: &str, node_port: u16) -> Value {
    json!({"ports": [{"port": 53, "nodePort": 30_053}, {"port": 53, "protocol": protocol, "nodePort": node_port}]})
}

fn check(service: Service) -> String {
    steps(&mut Balancers { cluster: "c".to_owned() }, &Caches::new().with(service), &Listing::default(), 0)
}

#[test]
fn the_finalizer_comes_before_any_request_and_other_controllers_keep_their_services() {
    assert_eq!(check(service(NLB, dns("UDP", 30_053))), "patch services shop/web");
    assert_eq!(check(service(("type", "external"), json!({}))), "");
    assert_eq!(check(service(NLB, json!({"loadBalancerClass": "service.k8s.aws/nlb"}))), "");
}

#[test]
fn a_service_that_cannot_be_served_as_asked_gets_only_a_warning() {
    let refused = [
        (service(NLB, dns("UDP", 30_054)), "give both the same nodePort"),
        (service(NLB, dns("SCTP", 30_053)), "use TCP or UDP"),
        (service(NLB, dns("UDP", 0)), "set allocateLoadBalancerNodePorts"),
        (service(NLB, json!({"loadBalancerSourceRanges": ["office"]})), "is not a CIDR"),
        (service(("internal", "yes"), json!({})), "must be true or false"),
        (service(("ssl-cert", "arn"), json!({})), "needs the AWS Load Balancer Controller"),
    ];
    for (service, remedy) in refused {
        let told = check(service);
        assert!(told.ends_with(remedy) && told.lines().count() == 1, "{told}");
    }
}

#[test]
fn both_protocols_share_a_listener_and_names_never_change() {
    let mut given = dns("UDP", 30_053);
    given["loadBalancerSourceRanges"] = json!([" 10.1.2.3/8", "2001:db8::/32"]);
    given["healthCheckNodePort"] = 31_000.into();
    let spec = Spec::of("c", &service(("scheme", "internal"), given)).unwrap();
    let rules: Vec<_> = spec.rules.iter().map(|rule| format!("{:?} {}", rule.protocol, rule.source)).collect();
    assert_eq!(rules, ["Tcp 10.0.0.0/8", "Udp 10.0.0.0/8"]);
    let group = &spec.target_groups[&53];
    assert_eq!((group.protocol, group.health_check.port), (Protocol::TcpUdp, 31_000));
    // From sha256sum. Another name would replace every balancer at an upgrade.
    assert_eq!([&spec.name, &group.name], ["sw-710ccc8e09941eb6b6ce7a09df6c3", "sw-5eed457d04942bb59deac543a1626"]);
}

#[test]
fn a_draining_node_stays_a_target_only_if_traffic_depends_on_it() {
    let alone = Caches::new().with(tainted("i-1", nodes::DRAINING, "upgrade"));
    let both = alone.clone().with(node("i-2"));
    assert_eq!(targets(&alone, false), ["i-1"].into());
    assert_eq!([false, true].map(|is_local| targets(&both, is_local)), [["i-2"].into(), ["i-1", "i-2"].into()]);
}

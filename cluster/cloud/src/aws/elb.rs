//! Listings of Elastic Load Balancing. It has no filters, so tags and details take further requests.

use super::Aws;
use super::query::{Query, ordered};
use super::xml::Element;
use crate::{Balancer, BalancerState, Cloud, Error, HealthCheck, Listener, Protocol, Tags, Target, TargetGroup, tags};
use std::collections::BTreeMap;

pub(super) const CROSS_ZONE: &str = "load_balancing.cross_zone.enabled";
pub(super) const PRESERVE_CLIENT_IP: &str = "preserve_client_ip.enabled";

/// Maximum number of resources that `DescribeTags` accepts.
const MAX_TAG_BATCH: usize = 20;

pub(super) async fn balancers(aws: &Aws) -> Result<Vec<Balancer>, Error> {
    let all = aws.list(Query::new("elasticloadbalancing:DescribeLoadBalancers"), "LoadBalancers").await?;
    let mut balancers = Vec::new();
    for (id, (item, tags)) in service_resources(aws, all, "LoadBalancerArn").await? {
        let about = |action| Query::new(action).with("LoadBalancerArn", &id);
        let attributes = aws.query(&about("elasticloadbalancing:DescribeLoadBalancerAttributes")).await?;
        let listeners = aws.list(about("elasticloadbalancing:DescribeListeners"), "Listeners").await?;
        let mut listeners: Vec<Listener> = listeners.iter().filter_map(listener).collect();
        listeners.sort_by_key(|listener| listener.port);
        let state = item.convert("State/Code", |code| match code {
            "provisioning" => Some(BalancerState::Provisioning),
            "active" | "active_impaired" => Some(BalancerState::Active),
            "failed" => Some(BalancerState::Failed),
            _ => None,
        })?;
        balancers.push(Balancer {
            id,
            name: item.get("LoadBalancerName")?,
            host_name: item.get("DNSName")?,
            state,
            internal: item.text("Scheme") == Some("internal"),
            cross_zone: attributes.pairs("Attributes").get(CROSS_ZONE).is_some_and(|value| value == "true"),
            listeners,
            tags,
        });
    }
    Ok(balancers)
}

/// Parses a listener. Skips manually added kinds, such as TLS, so that they do not block all other balancers.
fn listener(item: &Element) -> Option<Listener> {
    Some(Listener {
        id: item.get("ListenerArn").ok()?,
        protocol: protocol(item)?,
        port: item.get("Port").ok()?,
        target_group: item.get("DefaultActions/member/TargetGroupArn").ok()?,
    })
}

pub(super) async fn target_groups(aws: &Aws) -> Result<Vec<TargetGroup>, Error> {
    let all = aws.list(Query::new("elasticloadbalancing:DescribeTargetGroups"), "TargetGroups").await?;
    let mut groups = Vec::new();
    for (id, (item, tags)) in service_resources(aws, all, "TargetGroupArn").await? {
        let Some(protocol) = protocol(&item) else { continue };
        let about = |action| Query::new(action).with("TargetGroupArn", &id);
        let attributes = aws.query(&about("elasticloadbalancing:DescribeTargetGroupAttributes")).await?;
        let targets = aws.list(about("elasticloadbalancing:DescribeTargetHealth"), "TargetHealthDescriptions").await?;
        let port = item.get("Port")?;
        let path = item.get("HealthCheckPath").ok().filter(|_| item.text("HealthCheckProtocol") != Some("TCP"));
        groups.push(TargetGroup {
            id,
            name: item.get("TargetGroupName")?,
            protocol,
            port,
            // The only value that is not a number is `traffic-port`.
            health_check: HealthCheck { port: item.get("HealthCheckPort").unwrap_or(port), path },
            preserve_client_ip: attributes.pairs("Attributes").get(PRESERVE_CLIENT_IP).is_none_or(|it| it == "true"),
            targets: ordered(targets.iter().map(target).collect::<Result<_, _>>()?, |target| &target.instance),
            tags,
        });
    }
    Ok(groups)
}

fn target(item: &Element) -> Result<Target, Error> {
    Ok(Target { instance: item.get("Target/Id")?, draining: item.text("TargetHealth/State") == Some("draining") })
}

/// Returns the resources of the cluster's Services with their tags, by ARN.
async fn service_resources(
    aws: &Aws,
    all: Vec<Element>,
    arn: &str,
) -> Result<BTreeMap<String, (Element, Tags)>, Error> {
    let vpc = aws.0.config.network.vpc.as_deref();
    let mut candidates: BTreeMap<String, Element> = BTreeMap::new();
    for item in all {
        if vpc.is_none() || item.text("VpcId") == vpc {
            candidates.insert(item.get(arn)?, item);
        }
    }
    let (ids, mut owned): (Vec<String>, _) = (candidates.keys().cloned().collect(), BTreeMap::new());
    for ids in ids.chunks(MAX_TAG_BATCH) {
        let query = Query::new("elasticloadbalancing:DescribeTags").each("ResourceArns.member.#", ids);
        for description in aws.list(query, "TagDescriptions").await? {
            let (id, tags): (String, _) = (description.get("ResourceArn")?, description.pairs("Tags"));
            if tags::belong_to(&tags, aws.cluster()) && tags.contains_key(tags::SERVICE) {
                owned.extend(candidates.remove(&id).map(|item| (id, (item, tags))));
            }
        }
    }
    Ok(owned)
}

fn protocol(item: &Element) -> Option<Protocol> {
    let name = item.text("Protocol")?;
    [Protocol::Tcp, Protocol::Udp, Protocol::TcpUdp].into_iter().find(|protocol| protocol_name(*protocol) == name)
}

pub(super) fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::TcpUdp => "TCP_UDP",
    }
}

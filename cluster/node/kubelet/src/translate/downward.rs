//! The downward API: facts about a pod for its own containers, in environment variables and files.

use crate::resources::{self, Capacity};
use api::core::v1::{Container, Pod, ResourceFieldSelector};
use api::{ObjectExt, Quantity, QuantityText};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The addresses for the downward API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addresses {
    pub(crate) pod: IpAddr,
    pub(crate) node: IpAddr,
}

/// Returns the field of a pod that a `fieldPath` names. The fields for all labels or annotations have one line for
/// each: `key="value"`.
///
/// # Errors
/// Fails if the downward API has no such field.
pub(crate) fn field(pod: &Pod, path: &str, addresses: Addresses) -> Result<String, String> {
    let spec = pod.spec.as_ref();
    let keyed = |prefix: &str| path.strip_prefix(prefix)?.strip_suffix("']");
    let of = |map: &BTreeMap<String, String>, key| map.get(key).cloned().unwrap_or_default();
    if let Some(key) = keyed("metadata.labels['") {
        return Ok(of(pod.labels(), key));
    }
    if let Some(key) = keyed("metadata.annotations['") {
        return Ok(of(pod.annotations(), key));
    }
    Ok(match path {
        "metadata.name" => pod.name().to_owned(),
        "metadata.namespace" => pod.namespace().to_owned(),
        "metadata.uid" => pod.uid().to_owned(),
        "metadata.labels" => lines(pod.labels()),
        "metadata.annotations" => lines(pod.annotations()),
        "spec.nodeName" => spec.and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        "spec.serviceAccountName" => spec.and_then(|spec| spec.service_account_name.clone()).unwrap_or_default(),
        "status.hostIP" | "status.hostIPs" => addresses.node.to_string(),
        "status.podIP" | "status.podIPs" => addresses.pod.to_string(),
        _ => return Err(format!("unsupported fieldPath: {path}")),
    })
}

fn lines(map: &BTreeMap<String, String>) -> String {
    map.iter().map(|(key, value)| format!("{key}={}", api::go::Quoted(value))).collect::<Vec<_>>().join("\n")
}

/// Returns a request or limit of a container in units of the divisor, rounded up. Without a limit, returns that of the
/// pod or the node's capacity.
///
/// # Errors
/// Fails if there is no such container, or if the downward API has no such resource.
pub(crate) fn resource(
    pod: &Pod,
    container: &Container,
    selector: &ResourceFieldSelector,
    node: Capacity,
) -> Result<String, String> {
    let container = match selector.container_name.as_deref().filter(|name| !name.is_empty()) {
        None => container,
        Some(name) => {
            let found = crate::pod::containers(pod).into_iter().find(|it| it.name() == name);
            found.ok_or_else(|| format!("container {name} not found"))?.container
        }
    };
    let unsupported = || format!("unsupported container resource : {}", selector.resource);
    let (list, name) = selector.resource.split_once('.').ok_or_else(unsupported)?;
    if !matches!(name, "cpu" | "memory" | "ephemeral-storage") && !name.starts_with("hugepages-") {
        return Err(unsupported());
    }
    let resources = container.resources.as_ref();
    let amount = match list {
        "limits" => match given(resources.and_then(|it| it.limits.as_ref()), name) {
            0 => unlimited(pod, name, node),
            amount => amount,
        },
        "requests" => given(resources.and_then(|it| it.requests.as_ref()), name),
        _ => return Err(unsupported()),
    };
    let divisor = selector.divisor.as_ref().and_then(|text| Quantity::parse(&text.0).ok());
    let divisor = divisor.filter(|divisor| !divisor.is_zero()).unwrap_or_else(|| Quantity::of(1));
    let divisor = if name == "cpu" { divisor.milli_value() } else { divisor.value() };
    Ok((amount.unsigned_abs().div_ceil(divisor.unsigned_abs().max(1))).to_string())
}

fn given(amounts: Option<&BTreeMap<String, QuantityText>>, name: &str) -> i64 {
    amounts.and_then(|amounts| amounts.get(name)).map_or(0, |text| resources::amount(name, &text.0))
}

/// Returns the amount that a container without a limit may use: as much as its pod, and at most the node's capacity.
fn unlimited(pod: &Pod, name: &str, node: Capacity) -> i64 {
    let has = match name {
        "cpu" => node.cpu_milli,
        "memory" => node.memory_bytes,
        "ephemeral-storage" => node.storage_bytes,
        _ => return 0,
    };
    let shared = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()).and_then(|it| it.limits.as_ref());
    match given(shared, name) {
        0 => has,
        shared => shared.min(has),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use api::core::v1::{PodSpec, ResourceRequirements};

    fn amounts(text: &str) -> Option<BTreeMap<String, QuantityText>> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        Some(pairs.map(|(name, amount)| (name.to_owned(), QuantityText(amount.to_owned()))).collect())
    }

    #[test]
    fn fields_are_formatted_as_strings() {
        let map = |text: &str| Some([("b".to_owned(), text.to_owned()), ("a/c".to_owned(), "1".to_owned())].into());
        let pod = Pod {
            metadata: ObjectMeta { labels: map("x"), annotations: map("two\n\"lines\""), ..ObjectMeta::default() },
            ..Pod::default()
        };
        let addresses = Addresses { pod: "10.1.0.2".parse().unwrap(), node: "10.0.0.1".parse().unwrap() };
        let told = |path| field(&pod, path, addresses);
        assert_eq!(told("metadata.labels").unwrap(), "a/c=\"1\"\nb=\"x\"");
        assert_eq!(told("metadata.annotations").unwrap(), "a/c=\"1\"\nb=\"two\\n\\\"lines\\\"\"");
        assert_eq!(told("metadata.labels['a/c']").unwrap(), "1");
        assert_eq!(told("metadata.labels['none']").unwrap(), "");
        assert_eq!(told("status.podIPs").unwrap(), "10.1.0.2");
        assert_eq!(told("spec.containers").unwrap_err(), "unsupported fieldPath: spec.containers");
    }

    #[test]
    fn amounts_are_rounded_up_to_the_divisor() {
        let resources = ResourceRequirements {
            requests: amounts("cpu=250m memory=1000Ki"),
            limits: amounts("cpu=1500m hugepages-2Mi=4Mi"),
            ..ResourceRequirements::default()
        };
        let container = Container { name: "a".to_owned(), resources: Some(resources), ..Container::default() };
        let spec = PodSpec { containers: vec![container.clone()], ..PodSpec::default() };
        let pod = Pod { spec: Some(spec), ..Pod::default() };
        let check = |resource: &str, divisor: &str, expected: &str| {
            let selector = ResourceFieldSelector {
                container_name: None,
                divisor: Some(QuantityText(divisor.to_owned())),
                resource: resource.to_owned(),
            };
            let told = super::resource(&pod, &container, &selector, Capacity::default());
            assert_eq!(told.unwrap_or_else(|error| error), expected, "{resource} in {divisor}");
        };
        check("limits.cpu", "0", "2");
        check("limits.cpu", "1m", "1500");
        check("requests.cpu", "1", "1");
        check("requests.memory", "1Mi", "1");
        check("requests.memory", "1", "1024000");
        check("limits.hugepages-2Mi", "1Mi", "4");
        // Without a limit: the node's 16 GiB.
        check("limits.memory", "1Gi", "16");
        check("limits.pods", "1", "unsupported container resource : limits.pods");
    }
}

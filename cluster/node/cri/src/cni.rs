//! The pod network of a node: a configuration for the CNI plug-ins `ptp`, `host-local` and `portmap`.
//!
//! Each pod has its own veth pair and route, so traffic between pods on one node is routed like traffic between nodes.
//! Traffic within the cluster keeps its source address. Traffic that leaves it is masqueraded by the component that
//! sets up the routes between the nodes, with one rule for all pods. The plug-in's own rules, two for each pod, triple
//! the time to connect a pod: 100 ms instead of 37 ms. So it adds them only if the cluster's ranges are unknown.
//!
//! There is no bridge, because packets between pods on a bridge can bypass the firewall's rules.

use linux::network::Range;
use rt::fs;
use std::fmt::Write;
use std::io;
use std::net::IpAddr;

/// File name of the configuration. The runtime uses the first file in the directory.
pub(crate) const FILE: &str = "10-seaworthy.conflist";
/// Read limit, longer than any address as text.
const ADDRESS_BYTES: usize = 100;

/// The pod network to set up for a runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodNetwork {
    /// Directory in which the runtime looks for configurations.
    pub conf_dir: String,
    /// Directory in which `host-local` records allocated addresses.
    pub data_dir: String,
    /// Pod ranges of the whole cluster, within which traffic keeps its source address. If there are none, only traffic
    /// within the node's own range does.
    pub cluster_cidrs: Vec<String>,
    /// Size in bytes of the largest packet that a pod may send. If `None`, that is the kernel's default.
    pub mtu: Option<u32>,
}

/// Makes `host-local` keep its last allocated address in the directory `kept`, and not in `data_dir`, which a reboot
/// clears. It would start over otherwise, with addresses that other nodes still associate with the pods from before the
/// reboot.
pub(crate) async fn keep_last_address(data_dir: &str, kept: &str) -> io::Result<()> {
    let network = format!("{data_dir}/seaworthy");
    fs::create_dir_all(&network, 0o755).await?;
    fs::create_dir_all(kept, 0o755).await?;
    // One for each IP family.
    for name in ["last_reserved_ip.0", "last_reserved_ip.1"] {
        let (link, target) = (format!("{network}/{name}"), format!("{kept}/{name}"));
        if fs::read_link(&link).await.is_ok() {
            continue;
        }
        // An earlier release has left the file itself there.
        if let Ok(address) = fs::read(&link, ADDRESS_BYTES).await {
            fs::write(&target, address, 0o600).await?;
            fs::remove_file(&link).await?;
        }
        fs::symlink(&target, &link).await?;
    }
    Ok(())
}

/// A pod range of a node, with its special addresses.
struct OwnRange {
    range: Range,
    first: IpAddr,
    gateway: IpAddr,
    first_pod: IpAddr,
    last_pod: IpAddr,
}

impl OwnRange {
    /// Parses a range, which must have room for a pod.
    fn parse(text: &str) -> Option<Self> {
        let range: Range = text.trim().parse().ok()?;
        let last_pod = range.at(range.size().checked_sub(2).filter(|last| *last >= 2)?)?;
        Some(Self { range, first: range.first(), gateway: range.at(1)?, first_pod: range.at(2)?, last_pod })
    }
}

impl PodNetwork {
    /// Returns the configuration for a node whose pods have addresses in `cidrs`: one range, or one for each IP family,
    /// separated by a comma.
    ///
    /// # Errors
    /// Returns a sentence about the range that is invalid or too small.
    pub(crate) fn configuration(&self, cidrs: &str) -> Result<String, String> {
        let (mut ranges, mut routes, mut masquerades) = (String::new(), String::new(), false);
        for cidr in cidrs.split(',') {
            let own = OwnRange::parse(cidr).ok_or_else(|| format!("{cidr} is not a valid pod CIDR"))?;
            if own.first.is_loopback() {
                return Err(format!(
                    "only hollow pods can have addresses in {cidr}; restart all servers with another range, such as \
                     --pod-cidr 10.244.0.0/16, then delete this Node and restart its agent"
                ));
            }
            // The plug-in masquerades traffic that leaves the subnet. So the subnet is the cluster's range, of which
            // this node uses a part.
            let mut cluster = self.cluster_cidrs.iter().filter_map(|it| it.trim().parse::<Range>().ok());
            let cluster = cluster.find(|it| it.prefix() <= own.range.prefix() && it.contains(own.first));
            masquerades |= cluster.is_none();
            let subnet = cluster.unwrap_or(own.range).canonical();
            let OwnRange { gateway, first_pod, last_pod, .. } = own;
            let comma = if ranges.is_empty() { "" } else { ", " };
            let range = format!(
                r#"[{{"subnet": "{subnet}", "rangeStart": "{first_pod}", "rangeEnd": "{last_pod}", "gateway": "{gateway}"}}]"#
            );
            let everywhere = if gateway.is_ipv4() { "0.0.0.0/0" } else { "::/0" };
            // Writing to a string cannot fail.
            let _ = write!(ranges, "{comma}{range}");
            let _ = write!(routes, r#"{comma}{{"dst": "{everywhere}"}}"#);
        }
        let mtu = self.mtu.map(|mtu| format!("\n      \"mtu\": {mtu},")).unwrap_or_default();
        let data_dir = serde_json::Value::from(self.data_dir.as_str());
        Ok(format!(
            r#"{{
  "cniVersion": "0.4.0",
  "name": "seaworthy",
  "plugins": [
    {{
      "type": "ptp",
      "ipMasq": {masquerades},{mtu}
      "ipam": {{
        "type": "host-local",
        "dataDir": {data_dir},
        "ranges": [{ranges}],
        "routes": [{routes}]
      }}
    }},
    {{"type": "portmap", "capabilities": {{"portMappings": true}}}}
  ]
}}
"#
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(cluster: &[&str], cidrs: &str) -> String {
        let network = PodNetwork {
            conf_dir: String::new(),
            data_dir: "/a \"b\"".to_owned(),
            cluster_cidrs: cluster.iter().map(|it| (*it).to_owned()).collect(),
            mtu: Some(1450),
        };
        let text = network.configuration(cidrs).unwrap();
        let parsed: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(parsed["plugins"][0]["ipam"]["dataDir"], "/a \"b\"");
        assert_eq!(parsed["plugins"][0]["mtu"], 1450);
        let masquerades = parsed["plugins"][0]["ipMasq"].as_bool().unwrap();
        assert_eq!(masquerades, cluster.is_empty() || cluster == ["10.9.0.0/16"]);
        let ranges = parsed["plugins"][0]["ipam"]["ranges"].as_array().unwrap().iter();
        let words = ["subnet", "rangeStart", "rangeEnd", "gateway"];
        ranges
            .map(|it| words.map(|word| it[0][word].as_str().unwrap().to_owned()).join(" "))
            .collect::<Vec<_>>()
            .join("; ")
    }

    #[test]
    fn pods_have_the_nodes_part_of_the_clusters_range() {
        assert_eq!(ranges(&[], "10.1.2.0/24"), "10.1.2.0/24 10.1.2.2 10.1.2.254 10.1.2.1");
        assert_eq!(ranges(&["10.1.0.0/16"], "10.1.2.0/24"), "10.1.0.0/16 10.1.2.2 10.1.2.254 10.1.2.1");
        assert_eq!(ranges(&["10.9.0.0/16"], "10.1.2.0/24"), "10.1.2.0/24 10.1.2.2 10.1.2.254 10.1.2.1");
        assert_eq!(
            ranges(&["10.1.0.0/16", "fd00::/48"], "10.1.2.0/24,fd00:0:0:5::/64"),
            "10.1.0.0/16 10.1.2.2 10.1.2.254 10.1.2.1; fd00::/48 fd00:0:0:5::2 fd00::5:ffff:ffff:ffff:fffe \
             fd00:0:0:5::1"
        );
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        let (conf_dir, data_dir) = (String::new(), String::new());
        let network = PodNetwork { conf_dir, data_dir, cluster_cidrs: Vec::new(), mtu: None };
        for wrong in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/31", "a/24"] {
            assert!(network.configuration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_last_address_outlasts_an_upgrade_and_a_reboot() {
        rt::task::block_on(async {
            let temp = tempfile::tempdir().unwrap();
            let dir = temp.path().display();
            let (run, kept) = (format!("{dir}/run"), format!("{dir}/kept"));
            let file = format!("{run}/seaworthy/last_reserved_ip.0");
            fs::create_dir_all(&format!("{run}/seaworthy"), 0o755).await.unwrap();
            fs::write(&file, "10.244.0.7", 0o600).await.unwrap();
            for boot in 0..2 {
                keep_last_address(&run, &kept).await.unwrap();
                keep_last_address(&run, &kept).await.unwrap();
                assert_eq!(fs::read(&file, 100).await.unwrap(), b"10.244.0.7");
                fs::rename(&run, &format!("{run}-{boot}")).await.unwrap();
            }
        });
    }
}

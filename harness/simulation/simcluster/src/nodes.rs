//! Nodes with hollow containers.

use crate::{API_SERVER, Cluster, Component};
use hollow::{Hollow, HollowConfig, HollowFaults, Programs};
use roles::{Agent, AgentConfig};
use rt::lock;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The data directory of every node.
pub const DATA_DIR: &str = "/data";

/// Returns the address of a node, which is numbered from 0.
pub fn node_address(node: u32) -> IpAddr {
    let [high, low] = u16::try_from(node + 1).expect("a trial has fewer nodes than 16 bits hold").to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 2, high, low))
}

/// Returns the number of a node whose name ends like `n1`.
pub fn node_number(name: &str) -> Option<u32> {
    name.rsplit_once('n')?.1.parse::<u32>().ok()?.checked_sub(1)
}

impl Cluster {
    /// Adds the host of a node without starting a process on it. Returns the node's number.
    pub fn add_node(&self, host_name: &str) -> u32 {
        let mut nodes = lock(&self.nodes);
        let node = u32::try_from(nodes.len()).expect("a trial has fewer nodes than 32 bits hold");
        nodes.push(self.world.add_host(host_name, node_address(node)));
        node
    }

    /// Starts a whole agent, named like its host. `configure` runs in the agent's process, at each of its starts.
    pub fn start_agent(&self, node: u32, configure: impl Fn(&mut AgentConfig) + Send + Sync + 'static) {
        let host = self.host(Component::Agent(node));
        let name = self.world.name(host);
        let configure = Arc::new(configure);
        self.world.start(host, move || {
            let name = name.clone();
            let configure = Arc::clone(&configure);
            Box::pin(async move {
                let mut config = AgentConfig::new(&name, node_address(node), DATA_DIR, vec![API_SERVER.to_owned()]);
                configure(&mut config);
                let _agent = Agent::start(config).await.expect("an agent starts on a healthy disk");
                std::future::pending().await
            })
        });
    }

    /// Starts only a kubelet, for large clusters in which a proxy on each node would be most of the cost. `configure`
    /// runs in the kubelet's process, at each of its starts.
    pub fn start_kubelet(
        &self,
        node: u32,
        name: &str,
        programs: Arc<dyn Programs>,
        configure: impl Fn(&mut kubelet::AgentConfig) + Send + Sync + 'static,
    ) {
        let name = name.to_owned();
        let configure = Arc::new(configure);
        let is_minimal = self.builder.is_minimal;
        self.world.start(self.host(Component::Agent(node)), move || {
            let name = name.clone();
            let programs = Arc::clone(&programs);
            let configure = Arc::clone(&configure);
            Box::pin(async move {
                let mut config = kubelet::AgentConfig::new(&name, node_address(node), DATA_DIR);
                configure(&mut config);
                let hollow = HollowConfig::new(&name, node_address(node), DATA_DIR);
                let runtime = Hollow::open(hollow, programs, HollowFaults::new()).await.expect("the disk is healthy");
                let client = crate::new_client("kubelet", is_minimal);
                let kubelet = kubelet::Agent::start(None, config, client, Arc::new(runtime)).await;
                let _kubelet = kubelet.expect("a kubelet starts on a healthy disk");
                std::future::pending().await
            })
        });
    }
}

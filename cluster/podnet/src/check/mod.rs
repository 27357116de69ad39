//! Checks whether a machine has what a node with real containers needs, before it becomes one. Changes nothing.
//!
//! ```text
//! machine ──examine──▶ Facts ──findings (pure)──▶ Finding: what is wrong and what to do, in one sentence
//!                              further trials ──▶
//! ```

mod facts;
mod findings;

use crate::PodNetwork;
use linux::network::Range;
use linux::{BoxFuture, Linux};
use std::fmt;
use std::net::IpAddr;

/// What the node is going to be.
#[derive(Clone, Debug)]
pub struct CheckConfig {
    /// Address at which other nodes are to reach this one.
    pub ip: IpAddr,
    pub network: PodNetwork,
    /// Ranges of all pods of the cluster.
    pub pods: Vec<Range>,
    /// Range of Services.
    pub services: Range,
    /// Ports on which the node is going to listen.
    pub ports: Vec<Port>,
    /// UDP port of the tunnel to other nodes.
    pub tunnel_port: u16,
    /// Whether the runtime leaves control groups to systemd, if that is known.
    pub systemd_cgroups: Option<bool>,
    /// Time of a server of the cluster in seconds since 1970, if one was asked just now.
    pub server_time: Option<i64>,
}

/// A port on which the node is going to listen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub ip: IpAddr,
    pub number: u16,
    /// True for UDP, false for TCP.
    pub is_udp: bool,
    /// What listens there: `cluster DNS`.
    pub purpose: &'static str,
}

/// A further check, such as for a container runtime. Its error says what is wrong and what to do.
pub struct Trial<'a>(pub BoxFuture<'a, Result<(), String>>);

/// Something that a check has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// True if the node cannot work like this. Otherwise, it is good to know.
    pub is_fault: bool,
    /// What is wrong and what to do, in one sentence.
    pub text: String,
}

impl Finding {
    fn fault(text: impl Into<String>) -> Finding {
        Finding { is_fault: true, text: text.into() }
    }

    fn remark(text: impl Into<String>) -> Finding {
        Finding { is_fault: false, text: text.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", if self.is_fault { "fault" } else { "note" }, self.text)
    }
}

/// Checks this machine, and then makes the further `trials` one after another. Returns faults first.
pub fn check<'a>(config: &'a CheckConfig, trials: Vec<Trial<'a>>, linux: &'a Linux) -> BoxFuture<'a, Vec<Finding>> {
    Box::pin(async move {
        let facts = facts::examine(config, linux).await;
        let mut findings = findings::findings(config, &facts);
        // Without root, they would all fail for the same reason.
        if facts.is_root {
            for Trial(trial) in trials {
                findings.extend(trial.await.err().map(Finding::fault));
            }
        }
        findings.sort_by_key(|finding| !finding.is_fault);
        findings
    })
}

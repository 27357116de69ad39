//! Clusters of real processes on this machine, into which a trial injects faults.
//!
//! ```text
//! the store:         schedule(seed) -> kills and restarts -> Cluster { member: process, data, log } -> Strikes
//! the orchestrator:  Order -> run { servers, agents, users, faults } -> Record
//!                    with real containers: { ..., containerds, images } -> end_containers
//! ```
//!
//! Every process runs the program `seaworthy`, on loopback or on a network that supports partitions, with its own data
//! directory and log file below one folder. `seatrial` calls [`run`] and checks its record.
//!
//! **Invariant:** no process outlives its [`Process`] (`dropping_a_process_ends_it`), nor the process that started it
//! if [`Program::before`] ensures that.

mod clock;
mod cluster;
mod containerd;
mod field;
mod fresh;
mod grpc;
mod images;
mod kubeconfig;
mod logs;
mod look;
mod network;
mod place;
mod ports;
mod process;
mod runtime;
mod schedule;
mod storm;
mod story;
mod tether;
mod trial;
mod witness;

pub use cluster::Cluster;
pub use fresh::{FreshCluster, Nodes};
pub use kubeconfig::{KubeconfigError, client_config};
pub use network::lacks as network_lacks;
pub use process::{Error, Process, Program};
pub use runtime::Runtime;
pub use schedule::{SLOT_NS, schedule};
pub use tether::{end_with_parent, tether};
pub use trial::{NOT_JUDGED, Order, RECORD_FILE, SLACK_NS, config, end_containers, faults, remove_network, run};

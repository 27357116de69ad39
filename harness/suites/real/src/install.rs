//! Selects the module that declares a system's host requirements and starts its daemons.

use crate::daemon::Installation;
use crate::order::Order;
use crate::process::Error;
use crate::supervisor::Supervisor;
use crate::system::System;
use crate::{kubernetes, seaworthy};

pub(crate) fn needs(system: &System) -> Result<hosts::Needs, Error> {
    match system {
        System::Seaworthy { program, etcd } => seaworthy::needs(program, etcd.as_deref()),
        System::Kubernetes { programs } => kubernetes::needs(programs),
    }
}

/// Installs the system and starts its daemons. The nodes need not be ready yet.
pub(crate) async fn start(order: &Order, supervisor: &mut Supervisor) -> Result<Installation, Error> {
    match &order.system {
        System::Seaworthy { program, etcd } => seaworthy::start(program, etcd.as_deref(), order, supervisor).await,
        System::Kubernetes { programs } => kubernetes::start(programs, order, supervisor).await,
    }
}

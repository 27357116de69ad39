//! Prerequisites of the conformance tests.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};
use crate::nodes::{schedulable, wait_all_schedulable};

table! {
    "Conformance Tests should have at least two untainted nodes" => two_nodes_run_any_pod,
}

async fn two_nodes_run_any_pod(context: &Context) -> Outcome {
    wait_all_schedulable(context).await?;
    let nodes = schedulable(context).await?;
    ensure(nodes.len() >= 2, "only one node is schedulable")
}

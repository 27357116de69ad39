//! Users who exercise nodes and their pods.

pub(crate) mod changing_nodes;
pub(crate) mod edited_pods;
pub(crate) mod late_nodes;
pub(crate) mod maintenance;
pub(crate) mod private_images;
pub(crate) mod reserved_node;
pub(crate) mod reused_names;
pub(crate) mod scrapers;

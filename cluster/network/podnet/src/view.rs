//! Problems of the pod network, for the node's Ready condition.

use std::sync::Mutex;

/// A problem with its remedy, in one sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    pub(crate) text: String,
    /// True if no pod of this node reaches those of other nodes. Other problems concern a single remote node.
    pub(crate) is_fault: bool,
}

/// A shared view of the problems of a node's pod network.
#[derive(Debug, Default)]
pub struct PodNetworkView(Mutex<Troubles>);

#[derive(Debug, Default)]
struct Troubles {
    /// Problems from the last setup of the network.
    of_setup: Vec<Trouble>,
    /// Nodes that do not respond.
    of_nodes: Vec<Trouble>,
}

impl PodNetworkView {
    /// Returns why this node's pods cannot reach those of other nodes, with the remedy. The node is not ready while
    /// there is such a fault.
    pub fn fault(&self) -> Option<String> {
        self.first(true)
    }

    /// Returns a message about another node whose pods are unreachable, with the remedy. This node stays ready, or one
    /// broken node would make the whole cluster unready.
    pub fn remark(&self) -> Option<String> {
        self.first(false)
    }

    fn first(&self, is_fault: bool) -> Option<String> {
        let troubles = rt::lock(&self.0);
        let mut found = troubles.of_setup.iter().chain(&troubles.of_nodes).filter(|it| it.is_fault == is_fault);
        let first = found.next()?;
        let more = match found.count() {
            0 => String::new(),
            count => format!(" ({count} more like this)"),
        };
        Some(format!("{}{more}", first.text))
    }

    pub(crate) fn set_up(&self, troubles: Vec<Trouble>) {
        let before = std::mem::replace(&mut rt::lock(&self.0).of_setup, troubles.clone());
        log(&before, &troubles);
    }

    pub(crate) fn set_nodes(&self, troubles: Vec<Trouble>) {
        let before = std::mem::replace(&mut rt::lock(&self.0).of_nodes, troubles.clone());
        log(&before, &troubles);
    }
}

/// Logs new problems.
fn log(before: &[Trouble], now: &[Trouble]) {
    for trouble in now.iter().filter(|it| !before.contains(it)) {
        tracing::warn!("{}", trouble.text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_problems_give_one_message() {
        let view = PodNetworkView::default();
        assert_eq!((view.fault(), view.remark()), (None, None));
        let trouble = |text: &str, is_fault| Trouble { text: text.to_owned(), is_fault };
        view.set_up(vec![trouble("a", false), trouble("b", true)]);
        view.set_nodes(vec![trouble("c", false), trouble("d", false)]);
        assert_eq!((view.fault().as_deref(), view.remark().as_deref()), (Some("b"), Some("a (2 more like this)")));
    }
}

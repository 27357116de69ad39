//! Tells an application which faults are active.

use crate::application::Disruption;
use crate::effects::Host;
use crate::stage::Stage;
use faults::{Cut, FaultAction};
use rt::lock;

impl Stage {
    /// Notifies the application, if there is one, of the active faults.
    pub(crate) fn disrupt_application(&self) {
        let Some(application) = &self.application else { return };
        let is_off = |node: &u32| !self.world.is_powered(self.id(Host::Node(*node)));
        let injector = lock(&self.injector);
        let active = injector.faults.active();
        let isolating = active.values().filter(|it| isolates(&it.fault.what));
        let disruption = Disruption {
            off: (0..self.nodes.count()).filter(is_off).collect(),
            isolated: isolating.flat_map(|it| &it.hosts).filter_map(|host| host.node()).collect(),
            hung: lock(&self.nodes.hung).values().flatten().cloned().collect(),
            has_faults: !active.is_empty(),
        };
        drop(injector);
        application.disrupted(&disruption);
    }
}

fn isolates(what: &FaultAction) -> bool {
    use FaultAction::{Hold, Loss, Partition};
    matches!(
        what,
        Partition { cut: Cut::Symmetric | Cut::Inbound | Cut::Outbound, .. }
            | Hold { .. }
            | Loss { permille: 1000, .. }
    )
}

//! RuntimeClasses: alternative container runtime configurations, such as virtual machines.

use super::Kind;
use super::amounts;
use super::meta::validate_labels;
use super::pod::validate_tolerations;
use super::rules::parts;
use crate::core::v1::ResourceRequirements;
use crate::field::{Errors, Path, list};
use crate::node::v1::RuntimeClass;
use crate::table::Column;
use crate::{ObjectExt, QuantityText, Timestamp, names};
use serde_json::Value;

const HANDLER: Path<'static> = Path::Root("handler");
const OVERHEAD: Path<'static> = Path::Root("overhead");
const SCHEDULING: Path<'static> = Path::Root("scheduling");

impl Kind for RuntimeClass {
    const COLUMNS: &'static [Column] = &[
        Column::names(),
        Column::new("Handler", "string", "Name of the handler in the container runtime."),
        super::AGE,
    ];

    fn quantities(&mut self, visit: &mut dyn FnMut(&mut QuantityText)) {
        if let Some(overhead) = &mut self.overhead {
            amounts::visit(&mut overhead.pod_fixed, visit);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        errors.each(&HANDLER, &self.handler, names::dns1123_label(&self.handler));
        if let Some(overhead) = &self.overhead {
            let limits = ResourceRequirements { limits: overhead.pod_fixed.clone(), ..ResourceRequirements::default() };
            amounts::validate_requirements(&limits, &OVERHEAD, errors);
        }
        if let Some(scheduling) = &self.scheduling {
            if let Some(selector) = &scheduling.node_selector {
                validate_labels(selector, &SCHEDULING.child("nodeSelector"), errors);
            }
            validate_tolerations(list(&scheduling.tolerations), &SCHEDULING.child("tolerations"), errors);
            parts::check("node/Scheduling", scheduling, &SCHEDULING, errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        self.validate(errors);
        errors.unchanged(&HANDLER, &self.handler, &old.handler);
    }

    fn cells(&self, now: Timestamp) -> Vec<Value> {
        vec![self.name().into(), self.handler.clone().into(), self.age(now)]
    }
}

//! The audit annotations that describe a call, under upstream's keys.

use super::{Call, Phase, Position};
use crate::remarks::Annotations;
use serde_json::{Value, json};

impl Call<'_> {
    /// Records a failure that the failure policy ignores.
    pub(super) fn annotate_failed_open(&self, annotations: &mut Annotations) {
        let prefix = match self.webhook.phase {
            Phase::Mutating => "failed-open.mutation",
            Phase::Validating => "failed-open.validating",
        };
        annotations.add(self.key(prefix), self.webhook.name.clone());
    }

    pub(super) fn annotate_mutation(&self, mutated: bool, annotations: &mut Annotations) {
        annotations.add(self.key("mutation"), format!(r#"{{{},"mutated":{mutated}}}"#, self.names()));
    }

    pub(super) fn annotate_patch(&self, operations: &[Value], annotations: &mut Annotations) {
        if annotations.with_patches {
            let value = format!(r#"{{{},"patch":{},"patchType":"JSONPatch"}}"#, self.names(), json!(operations));
            annotations.add(self.key("patch"), value);
        }
    }

    fn key(&self, prefix: &str) -> String {
        let Position { round, index } = self.position;
        format!("{prefix}.webhook.admission.k8s.io/round_{round}_index_{index}")
    }

    /// Returns the first fields of a value. They keep upstream's order, because users search these values as text.
    fn names(&self) -> String {
        format!(r#""configuration":{},"webhook":{}"#, json!(self.webhook.configuration), json!(self.webhook.name))
    }
}

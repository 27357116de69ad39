//! Events.

use super::fields::{Field, at};
use super::meta::NameCheck;
use super::rules::parts;
use super::{Kind, as_written};
use crate::core::v1::Event;
use crate::field::{Errors, IMMUTABLE, Path, ROOT, text};
use crate::table::{Column, age};
use crate::{ObjectExt, Timestamp, names};
use serde_json::Value;

/// Maximum length of the action, the reason and the reporting instance, as upstream.
const MAX_FIELD_BYTES: usize = 128;
/// Maximum length of the message, as upstream.
const MAX_MESSAGE_BYTES: usize = 1024;

impl Kind for Event {
    const NAME: NameCheck = names::path_segment;
    const COLUMNS: &'static [Column] = &[
        Column::new("Last Seen", "string", "Time since the event was last observed."),
        Column::new("Type", "string", "Type of the event: Normal or Warning."),
        Column::new("Reason", "string", "Reason for the event, in one word."),
        Column::new("Object", "string", "Object that the event is about."),
        Column::wide("Subobject", "string", "Part of the object that the event is about."),
        Column::wide("Source", "string", "Component that reported the event."),
        Column::new("Message", "string", "Description of the event."),
        Column::wide("First Seen", "string", "Time since the event was first observed."),
        Column::wide("Count", "string", "Number of times that the event was observed."),
        Column { priority: 1, ..Column::names() },
    ];
    const FIELDS: &'static [Field] = &[
        Field::text("involvedObject.kind"),
        Field::text("involvedObject.namespace"),
        Field::text("involvedObject.name"),
        Field::text("involvedObject.uid"),
        Field::text("involvedObject.apiVersion"),
        Field::text("involvedObject.resourceVersion"),
        Field::text("involvedObject.fieldPath"),
        Field::text("reason"),
        Field::with("reportingComponent", |event| at(event, "reportingComponent", ""), &["reportingComponent"]),
        // The component has an older and a newer field, and either can be used for the other.
        Field::with(
            "source",
            |event| at(event, "source.component", &at(event, "reportingComponent", "")),
            &["source.component", "reportingComponent"],
        ),
        Field::text("type"),
    ];

    fn validate(&self, errors: &mut Errors) {
        let (own, theirs) = (self.namespace(), text(&self.involved_object.namespace));
        let path = Path::Root("involvedObject.namespace");
        let agrees = match (&self.event_time, theirs) {
            (None, "") => matches!(own, "" | "default"),
            (Some(_), "") => matches!(own, "default" | "kube-system"),
            (None, theirs) => own == theirs,
            (Some(_), _) => true,
        };
        if !agrees {
            errors.invalid_text(&path, theirs, "does not match event.namespace");
        }
        if self.event_time.is_none() {
            return;
        }
        let component = text(&self.reporting_component);
        let path = Path::Root("reportingComponent");
        if component.is_empty() {
            errors.required(&path, "");
        }
        errors.each(&path, component, names::qualified_name(component));
        for (name, value) in
            [("reportingInstance", &self.reporting_instance), ("action", &self.action), ("reason", &self.reason)]
        {
            let value = text(value);
            if value.is_empty() {
                errors.required(&Path::Root(name), "");
            } else if value.len() > MAX_FIELD_BYTES {
                errors.invalid_text(&Path::Root(name), "", format!("can have at most {MAX_FIELD_BYTES} characters"));
            }
        }
        if text(&self.message).len() > MAX_MESSAGE_BYTES {
            errors.invalid_text(&Path::Root("message"), "", format!("can have at most {MAX_MESSAGE_BYTES} characters"));
        }
    }

    fn cells(&self, now: Timestamp) -> Vec<Value> {
        let event_time = self.event_time.as_ref().map(|time| time.0);
        let first = self.first_timestamp.as_ref().map(|time| time.0).or(event_time);
        let mut last = self.last_timestamp.as_ref().map(|time| time.0).or(first);
        let mut count = self.count.filter(|count| *count != 0).unwrap_or(1);
        if let Some(series) = &self.series {
            last = series.last_observed_time.as_ref().map(|time| time.0);
            count = series.count.unwrap_or_default();
        }
        let kind = text(&self.involved_object.kind).to_lowercase();
        let name = text(&self.involved_object.name);
        let object = if name.is_empty() { kind } else { format!("{kind}/{name}") };
        let source = self.source.clone().unwrap_or_default();
        let or = |value: &Option<String>, other: &Option<String>| -> String {
            if text(value).is_empty() { text(other).to_owned() } else { text(value).to_owned() }
        };
        let mut who = or(&source.component, &self.reporting_component);
        let host = or(&source.host, &self.reporting_instance);
        if !host.is_empty() {
            who = format!("{who}, {host}");
        }
        vec![
            age(last, now).into(),
            text(&self.type_).into(),
            text(&self.reason).into(),
            object.into(),
            text(&self.involved_object.field_path).into(),
            who.into(),
            text(&self.message).trim().into(),
            age(first, now).into(),
            count.into(),
            self.name().into(),
        ]
    }
}

/// Validates an Event that is written through `events.k8s.io`, where an update can change only its metadata and series.
pub(super) fn validate_strictly(new: &Value, old: Option<&Value>, errors: &mut Errors) {
    const TYPE: &str = "io.k8s.api.core.v1.Event";
    let Some(old) = old else { return parts::check("events/NewEvent", new, &ROOT, errors) };
    let (new, old) = (as_written(new, TYPE), as_written(old, TYPE));
    for name in crate::schema::find_or_custom(TYPE).fields.iter().map(|field| field.name) {
        match name {
            _ if new[name] == old[name] => {}
            "apiVersion" | "kind" | "metadata" => {}
            "series" => parts::check("events/Series", &new[name], &Path::Root(name), errors),
            _ => errors.invalid(&Path::Root(name), &new[name], IMMUTABLE),
        }
    }
}

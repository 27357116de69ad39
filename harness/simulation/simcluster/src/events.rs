//! A `tracing` subscriber for the thread of a simulation, through which suites observe product code.

use std::fmt::Debug;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Event, Metadata, Subscriber, span};

/// Passes this thread's events to `handle` until the guard is dropped. Those that `filter` rejects, and those below the
/// level `INFO`, are disabled at their call sites and cost one load.
pub fn listen(filter: fn(&Metadata<'_>) -> bool, handle: impl Fn(&Event<'_>) + Send + Sync + 'static) -> DefaultGuard {
    tracing::subscriber::set_default(Subscription { filter, handle: Box::new(handle) })
}

/// A container that has received a signal or has exited.
#[derive(Debug, Default)]
pub struct ContainerStop {
    pub pod_uid: String,
    pub container: String,
    is_stop: bool,
}

/// Calls `handle` at the instant at which a container stops accepting connections, until the guard is dropped. The same
/// container may be reported more than once.
pub fn on_container_stop(handle: impl Fn(ContainerStop) + Send + Sync + 'static) -> DefaultGuard {
    listen(
        |metadata| metadata.target() == mark::CONTAINER,
        move |event| {
            let mut stop = ContainerStop::default();
            event.record(&mut stop);
            if stop.is_stop {
                handle(stop);
            }
        },
    )
}

impl Visit for ContainerStop {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "container" => self.is_stop = matches!(value, "signalled" | "exited"),
            "pod_uid" => value.clone_into(&mut self.pod_uid),
            "name" => value.clone_into(&mut self.container),
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

struct Subscription {
    filter: fn(&Metadata<'_>) -> bool,
    handle: Box<dyn Fn(&Event<'_>) + Send + Sync>,
}

impl Subscriber for Subscription {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if (self.filter)(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        (self.filter)(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        (self.handle)(event);
    }

    // Trials do not use spans.

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

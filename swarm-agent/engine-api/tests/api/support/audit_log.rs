//! The audit log of a test. Its server runs on the test's own thread.

use std::{cell::RefCell, fmt::Debug, sync::Once};

use swarm_agent_engine_api::AUDIT_TARGET;
use tracing::{
    Event, Metadata, Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
};

thread_local! {
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

struct Collector;

pub(super) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing::subscriber::set_global_default(Collector).unwrap());
}

/// The lines since the last call, without quotes and without the client and its request.
pub(crate) fn take() -> Vec<String> {
    LINES.take()
}

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == AUDIT_TARGET
    }

    fn event(&self, event: &Event<'_>) {
        let mut words = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "user" | "role" | "source" | "request" | "status" => {}
            "message" => words.push(format!("{value:?}")),
            name => words.push(format!("{name}={value:?}").replace('"', "")),
        });
        LINES.with_borrow_mut(|lines| lines.push(words.join(" ")));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

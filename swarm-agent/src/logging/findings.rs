//! Turns the warnings that need an operator into findings of the host, whatever the log's filter is.
//!
//! Such a warning has the field `finding`, whose value names its [`Sequel`]:
//!
//! ```text
//! warn!(finding = "retry", %error, "cannot update the tunnels; encrypted traffic is lost");
//! ```

use std::{
    fmt::{self, Write as _},
    sync::LazyLock,
    time::Instant,
};

use parking_lot::Mutex;
use swarm_agent_core::findings::{LoggedWarnings, Sequel};
use swarm_model::types::LoggedFault;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, filter::filter_fn, layer::Context, registry::LookupSpan};

const FIELD: &str = "finding";

static START: LazyLock<Instant> = LazyLock::new(Instant::now);
static WARNINGS: Mutex<LoggedWarnings> = Mutex::new(LoggedWarnings::new());

/// The faults that stand now.
pub(crate) fn faults() -> Vec<LoggedFault> {
    WARNINGS.lock().faults(START.elapsed())
}

pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    let is_finding = |metadata: &Metadata<'_>| {
        *metadata.level() <= Level::WARN && metadata.fields().field(FIELD).is_some()
    };
    Recorder.with_filter(filter_fn(is_finding).with_max_level_hint(Level::WARN))
}

struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut warning = Warning::default();
        event.record(&mut warning);

        let place = event.metadata().name();
        let sequel = Sequel::named(&warning.finding);
        let text = warning.message + &warning.fields;
        WARNINGS.lock().note(place, sequel, text, START.elapsed());
    }
}

#[derive(Default)]
struct Warning {
    finding: String,
    message: String,
    fields: String,
}

impl Visit for Warning {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _infallible = match field.name() {
            FIELD => write!(self.finding, "{value:?}"),
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " ({name}: {value:?})"),
        };
    }
}

#[cfg(test)]
mod tests {
    use tracing::warn;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn only_a_marked_warning_becomes_a_fault_with_its_fields() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer()), || {
            warn!(error = "busy", "cannot clean up");
            warn!(
                finding = "restart",
                error = "denied",
                "cannot follow the {}",
                "routes"
            );
        });
        let expected = LoggedFault {
            text: "cannot follow the routes (error: denied)".into(),
            needs_restart: true,
        };
        assert_eq!(faults(), [expected]);
    }
}

//! The agent's own log, on standard error.

use std::{env, fmt, io, io::IsTerminal as _};

use nix::sys::stat::fstat;
use swarm_agent_engine_api::AUDIT_TARGET;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    EnvFilter,
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

/// Starts the log, which has the audit log whatever the filter says. Colours are for terminals, and
/// only if NO_COLOR does not forbid them.
pub(crate) fn start(filter: &str) {
    let parse = |filter| EnvFilter::try_new(format!("{filter},{AUDIT_TARGET}=info"));
    let output = tracing_subscriber::fmt()
        // It would panic when standard error is a file on a full disk.
        .log_internal_errors(false)
        .with_env_filter(parse(filter).unwrap_or_else(|_| EnvFilter::new("info")))
        .with_writer(io::stderr);
    if io::stderr().is_terminal() {
        output.init(); // heeds NO_COLOR
    } else if goes_to_journal() {
        output.with_ansi(false).event_format(Journal).init();
    } else {
        output.with_ansi(false).init();
    }
}

/// The variable alone does not say so, because children with another standard error inherit it
/// (systemd.exec(5), `$JOURNAL_STREAM`).
fn goes_to_journal() -> bool {
    let stream = fstat(io::stderr()).map(|file| format!("{}:{}", file.st_dev, file.st_ino));
    stream.is_ok_and(|stream| env::var("JOURNAL_STREAM").is_ok_and(|named| named == stream))
}

/// Lines with a syslog priority (sd-daemon(3)) and without a time, which the journal adds.
struct Journal;

impl<S, N> FormatEvent<S, N> for Journal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let priority = match *metadata.level() {
            Level::ERROR => libc::LOG_ERR,
            Level::WARN => libc::LOG_WARNING,
            Level::INFO => libc::LOG_INFO,
            _ => libc::LOG_DEBUG,
        };
        write!(writer, "<{priority}>{}: ", metadata.target())?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

//! The agent's own log, on standard error.

pub(crate) mod findings;

use std::{
    collections::VecDeque,
    env, fmt,
    io::{self, IsTerminal as _, Write},
};

use nix::sys::stat::fstat;
use parking_lot::Mutex;
use swarm_agent_engine_api::AUDIT_TARGET;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    EnvFilter, Layer as _,
    fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields, format::Writer},
    layer::SubscriberExt as _,
    registry::LookupSpan,
    util::SubscriberInitExt as _,
};

/// The end of the log, for bug reports. Stays empty if the journal has the log.
static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());
const RECENT_BYTES: usize = 256 * 1024;
/// The target of the error with which the process exits.
pub(crate) const FATAL_TARGET: &str = "swarm_agent::exit";
/// The target under which WireGuard in user space logs each of the agent's periodic queries.
const UAPI_TARGET: &str = "gotatun::device::uapi";

/// Starts the log, which has the audit log and a fatal error whatever the filter says. Colours are
/// for terminals, and only if NO_COLOR does not forbid them.
pub(crate) fn start(filter: &str) {
    let parse = |filter| {
        let always = format!("{AUDIT_TARGET}=info,{FATAL_TARGET}=error");
        EnvFilter::try_new(format!("{UAPI_TARGET}=error,{filter},{always}"))
    };
    let output = tracing_subscriber::fmt::layer()
        // It would panic when standard error is a file on a full disk.
        .log_internal_errors(false)
        .with_writer(|| Tee);
    let output = if io::stderr().is_terminal() {
        output.boxed() // heeds NO_COLOR
    } else if goes_to_journal() {
        let output = output.with_writer(io::stderr);
        output.with_ansi(false).event_format(Journal).boxed()
    } else {
        output.with_ansi(false).boxed()
    };

    let filter = parse(filter).unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::registry()
        .with(output.with_filter(filter))
        .with(findings::layer())
        .init();
}

/// The last lines that this process has logged.
pub(crate) fn recent() -> Vec<u8> {
    let recent = RECENT.lock();
    recent.iter().copied().collect()
}

/// Writes to standard error and to [`RECENT`]. Each write is one event.
struct Tee;

impl Write for Tee {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut recent = RECENT.lock();
        append(&mut recent, event, RECENT_BYTES);
        drop(recent);
        io::stderr().write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Drops the oldest lines to make room. Leaves out colours, which would hide the names of fields
/// from the redaction.
fn append(recent: &mut VecDeque<u8>, event: &[u8], max_bytes: usize) {
    while !recent.is_empty() && recent.len() + event.len() > max_bytes {
        while recent.pop_front().is_some_and(|byte| byte != b'\n') {}
    }
    let mut parts = event.split(|byte| *byte == b'\x1b');
    recent.extend(parts.next().unwrap_or_default());
    for coloured in parts {
        recent.extend(coloured.iter().skip_while(|byte| **byte != b'm').skip(1));
    }
}

/// The variable alone does not say so, because children with another standard error inherit it
/// (systemd.exec(5), `$JOURNAL_STREAM`).
pub(crate) fn goes_to_journal() -> bool {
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
        write!(writer, "<{priority}>")?;
        if let Some(span) = context.lookup_current()
            && let Some(fields) = span.extensions().get::<FormattedFields<N>>()
        {
            write!(writer, "{}{{{fields}}}: ", span.name())?;
        }
        write!(writer, "{}: ", metadata.target())?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_log_has_the_last_whole_lines_without_colours() {
        let mut recent = VecDeque::new();
        for event in ["the first line\n", "two\n", "\x1b[3merr\x1b[0m=m\n"] {
            append(&mut recent, event.as_bytes(), 20);
        }
        assert_eq!(recent, b"two\nerr=m\n");
    }
}

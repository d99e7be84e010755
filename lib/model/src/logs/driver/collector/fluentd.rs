//! The options of `fluentd`.

use alloc::{borrow::ToOwned, format, string::String};
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_go::byte_size;

use super::{MAX_COUNT, duration, number};
use crate::logs::driver::{LogRefusal, Options, switch, with_port};

pub(crate) const OPTIONS: &[&str] = &[
    ADDRESS,
    "fluentd-async",
    OLD_ASYNC,
    RECONNECT_INTERVAL,
    BUFFER_LIMIT,
    "fluentd-max-retries",
    "fluentd-read-timeout",
    "fluentd-request-ack",
    "fluentd-retry-wait",
    "fluentd-sub-second-precision",
    "fluentd-write-timeout",
];

const ADDRESS: &str = "fluentd-address";
/// The name of `fluentd-async` that Docker takes up to version 27.
const OLD_ASYNC: &str = "fluentd-async-connect";
const BUFFER_LIMIT: &str = "fluentd-buffer-limit";
const RECONNECT_INTERVAL: &str = "fluentd-async-reconnect-interval";

/// What Docker's library makes of `fluentd-max-retries=0`.
const RETRIES_FOR_ZERO: u32 = 13;

/// A server of Fluentd's Forward protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fluentd {
    /// `tcp://HOST:PORT`, `tls://HOST:PORT` or `unix:///PATH`.
    pub address: String,
    /// A container starts only if the server accepts a connection.
    pub is_required: bool,
    /// How many lines may wait.
    pub max_lines: Option<u64>,
    /// The pause after the first failure.
    pub retry_wait: Duration,
    /// `None` means no limit.
    pub max_retries: Option<u32>,
    /// The age at which a connection is replaced, so that the name is resolved again.
    pub reconnect_interval: Option<Duration>,
    /// Times have nanoseconds.
    pub sub_second_precision: bool,
    /// Lines count as delivered only when the server has acknowledged them.
    pub request_ack: bool,
    /// How long the server may accept no data.
    pub write_timeout: Option<Duration>,
    /// How long an acknowledgement may take.
    pub read_timeout: Option<Duration>,
}

impl Fluentd {
    pub(super) fn of(option: Options<'_, '_>) -> Result<Self, LogRefusal> {
        let reconnect_interval = duration(RECONNECT_INTERVAL, option)?;
        let allowed = Duration::from_millis(100)..=Duration::from_secs(10);
        if reconnect_interval.is_some_and(|interval| !allowed.contains(&interval)) {
            let reason = "it must be between 100ms and 10s";
            return Err(LogRefusal::value(RECONNECT_INTERVAL, reason));
        }
        // A count, although it is written like a size.
        let limit = option(BUFFER_LIMIT).map(|text| byte_size::parse(text));
        let limit = limit.transpose();
        let limit = limit.map_err(|reason| LogRefusal::value(BUFFER_LIMIT, reason))?;
        let retries: Option<u32> = number("fluentd-max-retries", 0..=MAX_COUNT, option)?;
        let old_async = switch(OLD_ASYNC, option)?;
        Ok(Self {
            address: address(option(ADDRESS).map_or("", String::as_str))?,
            is_required: switch("fluentd-async", option)?.or(old_async) == Some(false),
            max_lines: limit.filter(|limit| *limit > 0).map(i64::unsigned_abs),
            retry_wait: duration("fluentd-retry-wait", option)?.unwrap_or(Duration::from_secs(1)),
            max_retries: retries.map(|count| if count == 0 { RETRIES_FOR_ZERO } else { count }),
            reconnect_interval,
            sub_second_precision: switch("fluentd-sub-second-precision", option)? == Some(true),
            request_ack: switch("fluentd-request-ack", option)? == Some(true),
            write_timeout: duration("fluentd-write-timeout", option)?,
            read_timeout: duration("fluentd-read-timeout", option)?,
        })
    }
}

fn address(text: &str) -> Result<String, LogRefusal> {
    let refuse = |reason: String| LogRefusal::value(ADDRESS, reason);
    match text.split_once("://").unwrap_or(("tcp", text)) {
        ("unix", path) if path.starts_with('/') && path.len() > 1 => Ok(text.to_owned()),
        ("unix", path) => Err(refuse(format!("'{path}' is not an absolute path"))),
        (scheme @ ("tcp" | "tls"), rest) => {
            let is_local = rest.is_empty() || rest.starts_with(':');
            let host = if is_local { "127.0.0.1" } else { "" };
            let server = with_port(&format!("{host}{rest}"), Some(24224));
            let server = server.map(|server| format!("{scheme}://{server}"));
            server.ok_or_else(|| refuse(format!("'{rest}' is not a host with a port")))
        }
        (scheme, _) => Err(refuse(format!("unsupported scheme: '{scheme}'"))),
    }
}

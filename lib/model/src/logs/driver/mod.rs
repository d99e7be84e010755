//! Log drivers: validates their options, with Docker's error texts, and prepares them for the node
//! that runs the container.

use alloc::{borrow::ToOwned, boxed::Box, collections::BTreeMap, format, string::String, vec::Vec};
use core::net::Ipv6Addr;

use regex::Regex;
use serde::{Deserialize, Serialize};
use swarm_go::{byte_size, regexp, value};

use crate::types::{Labels, LogDriver};

mod collector;
mod plugin;
mod tag;

pub use collector::{
    Collector,
    cloudwatch::CloudWatch,
    fluentd::Fluentd,
    gelf::{Gelf, GelfCompression},
    splunk::{SPLUNK_TOKEN, Splunk, SplunkFormat},
};
pub use plugin::plugin;
pub use tag::TagFields;

/// Where the output of a container goes. Unless it is discarded, it is also kept in rotated files
/// on the node, from which `service logs` reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogTarget {
    /// Only to the files: Docker's `json-file` and `local`.
    #[default]
    Files,
    /// To the journal of systemd.
    Journald,
    /// To a syslog server.
    Syslog {
        /// `unixgram:///path`, `unix:///path`, or `udp://`, `tcp://` or `tcp+tls://` with
        /// `host:port`. Empty means the node's own server.
        address: String,
        /// The facility's number (RFC 5424 section 6.2.1).
        facility: u8,
        /// The form of each entry.
        #[serde(default)]
        format: SyslogFormat,
        /// Present exactly for `tcp+tls://`.
        #[serde(default)]
        tls: Option<SyslogTls>,
    },
    /// To a log collector.
    Collector(Box<Collector>),
    /// To the log plugin of this name.
    Plugin(String),
    /// Nowhere: the output is lost.
    Discard,
}

/// The values of `syslog-format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogFormat {
    /// As syslog(3) writes it: RFC 3164 without a host name.
    #[default]
    Unix,
    /// RFC 3164 section 4.1.2.
    Rfc3164,
    /// RFC 5424 section 6, with whole seconds.
    Rfc5424,
    /// The same with microseconds.
    Rfc5424Micro,
}

/// The PEM files for TLS to a syslog server, as paths on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyslogTls {
    /// The authorities that may have signed the server's certificate. `None` means those that the
    /// node trusts.
    pub ca_cert: Option<String>,
    /// The client's certificate and its key.
    pub identity: Option<(String, String)>,
    /// Any certificate of the server is accepted.
    #[serde(default)]
    pub skip_verify: bool,
}

/// A log driver with its options.
#[derive(Clone, Debug, Default)]
pub struct LogPlan {
    /// Where the output goes.
    pub target: LogTarget,
    /// Size in bytes at which a file is rotated; 0 means never. `None` means the node's default.
    pub max_size: Option<u64>,
    /// Largest number of files. `None` means the node's default.
    pub max_files: Option<u32>,
    /// Template of the tag. `None` means the driver's default, which for files is no tag.
    pub tag: Option<String>,
    /// Rotated files are compressed.
    pub compress: bool,
    /// The node keeps no files, so the log cannot be read.
    pub no_files: bool,
    /// With `mode=non-blocking`: how many bytes may wait to be written before lines are dropped.
    pub buffer_bytes: Option<u64>,
    /// With an explicit `mode=blocking`: the container waits also for a collector that is down.
    pub blocks: bool,
    /// The labels that are logged with each line.
    labels: Selection,
    /// The environment variables that are logged with each line.
    env: Selection,
}

/// The names that an option such as `labels` lists, and those that `labels-regex` matches.
#[derive(Clone, Debug, Default)]
struct Selection {
    names: Vec<String>,
    pattern: Option<Regex>,
}

impl Selection {
    fn of(name: &str, option: Options<'_, '_>) -> Result<Self, LogRefusal> {
        let names = option(name).into_iter().flat_map(|it| value::list(it));
        let regex = format!("{name}-regex");
        let pattern = option(&regex).map(|text| {
            let reason = || format!("'{text}' is not a valid regular expression");
            regexp::compile(text).ok_or_else(|| LogRefusal::value(&regex, reason()))
        });
        Ok(Self {
            names: names.map(ToOwned::to_owned).collect(),
            pattern: pattern.transpose()?,
        })
    }

    fn contains(&self, name: &str) -> bool {
        let matches = |pattern: &Regex| pattern.is_match(name);
        self.names.iter().any(|listed| listed == name) || self.pattern.as_ref().is_some_and(matches)
    }
}

/// Why a log driver cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogRefusal {
    /// Docker's text for a name that neither a built-in driver nor a plugin can have.
    #[error("logger: no log driver named '{0}' is registered")]
    Driver(String),
    /// Docker's text for an option that the driver does not have.
    #[error("unknown log opt '{option}' for {driver} log driver")]
    Option {
        /// The driver.
        driver: String,
        /// The option.
        option: String,
    },
    /// Docker has this driver or option.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The driver needs this option.
    #[error("must specify a value for log opt '{0}'")]
    Missing(String),
    /// An option has a value that cannot be used.
    #[error("invalid log opt '{option}': {reason}")]
    Value {
        /// The option.
        option: String,
        /// What is wrong with its value.
        reason: String,
    },
}

impl LogRefusal {
    fn value(option: &str, reason: impl Into<String>) -> Self {
        Self::Value {
            option: option.to_owned(),
            reason: reason.into(),
        }
    }
}

/// Docker's other built-in drivers.
const UNSUPPORTED_DRIVERS: [&str; 2] = ["etwlogs", "gcplogs"];

/// Options that every driver takes. As in Docker, the cache is the node's copy of what goes to a
/// server, so its options mean nothing to drivers that only write files.
const COMMON: [&str; 7] = [
    "mode",
    "max-buffer-size",
    "tag",
    "cache-disabled",
    "cache-max-size",
    "cache-max-file",
    "cache-compress",
];

/// Every driver takes these but `awslogs`, whose events have no attributes.
const OF_ATTRIBUTES: [&str; 4] = ["labels", "labels-regex", "env", "env-regex"];

/// Docker accepts these. Here the cache has the same attributes as the server's lines.
const UNSUPPORTED: [&str; 5] = [
    "cache-tag",
    "cache-labels",
    "cache-labels-regex",
    "cache-env",
    "cache-env-regex",
];

const OF_FILES: &[&str] = &["max-size", "max-file", "compress"];

/// The further options of each driver.
const DRIVERS: [(&str, &[&str]); 8] = [
    ("awslogs", collector::cloudwatch::OPTIONS),
    ("fluentd", collector::fluentd::OPTIONS),
    ("gelf", collector::gelf::OPTIONS),
    ("journald", &[]),
    ("json-file", OF_FILES),
    ("local", OF_FILES),
    ("splunk", collector::splunk::OPTIONS),
    (
        "syslog",
        &[
            "syslog-address",
            "syslog-facility",
            "syslog-format",
            TLS_CA_CERT,
            TLS_CERT,
            TLS_KEY,
            TLS_SKIP_VERIFY,
        ],
    ),
];

const TLS_SKIP_VERIFY: &str = "syslog-tls-skip-verify";
const TLS_CA_CERT: &str = "syslog-tls-ca-cert";
const TLS_CERT: &str = "syslog-tls-cert";
const TLS_KEY: &str = "syslog-tls-key";

/// The driver of a node whose operator has chosen none.
pub const DEFAULT_DRIVER: &str = "json-file";

/// The driver that writes nothing.
const NO_LOG: &str = "none";

/// The names of the drivers that write a log.
pub fn drivers() -> impl Iterator<Item = &'static str> {
    DRIVERS.iter().map(|(name, _options)| *name)
}

/// A container's driver on a node with a `default`. As in Docker, the default's options apply to
/// each container that has that driver, unless it sets them itself.
pub fn with_default(own: Option<LogDriver>, default: Option<&LogDriver>) -> Option<LogDriver> {
    let applies = |default: &&LogDriver| {
        own.as_ref()
            .is_none_or(|own| own.name.is_empty() || own.name == default.name)
    };
    let Some(mut merged) = default.filter(applies).cloned() else {
        return own;
    };
    merged.options.extend(own.unwrap_or_default().options);
    Some(merged)
}

/// Docker's default for `max-buffer-size`, in bytes.
const DEFAULT_BUFFER: u64 = 1_000_000;

/// Rotation of the `local` driver when the user gives none (Docker's defaults).
const LOCAL_MAX_SIZE: u64 = 20 << 20;
const LOCAL_MAX_FILES: u32 = 5;

/// Facilities of syslog, by number.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "", "", "", "", "local0", "local1", "local2", "local3", "local4", "local5", "local6",
    "local7",
];
const DAEMON: u8 = 3;

impl LogPlan {
    /// Checks a driver and its options. Without a driver everything is the node's default.
    pub fn of(driver: Option<&LogDriver>) -> Result<Self, LogRefusal> {
        let Some(driver) = driver else {
            return Ok(Self::default());
        };
        let name = match driver.name.as_str() {
            "" => DEFAULT_DRIVER,
            // As in Docker, any option is accepted: there are no lines that it could apply to.
            NO_LOG => {
                return Ok(Self {
                    target: LogTarget::Discard,
                    no_files: true,
                    ..Self::default()
                });
            }
            name => name,
        };
        let option = |name: &str| driver.options.get(name).filter(|value| !value.is_empty());
        if plugin(driver).is_some() {
            return Self::of_plugin(driver, &option);
        }
        check_names(name, driver)?;
        let tag = option("tag").cloned();
        if let Some(tag) = &tag {
            tag::render(tag, &TagFields::default())?;
        }
        let mut plan = Self {
            target: target(driver, &option)?,
            buffer_bytes: buffer_bytes(&option)?,
            blocks: blocks(&option),
            tag,
            labels: Selection::of("labels", &option)?,
            env: Selection::of("env", &option)?,
            ..Self::default()
        };
        let cache_disabled = switch("cache-disabled", &option)?.unwrap_or(false);
        if plan.target == LogTarget::Files {
            plan.read_rotation("", name == "local", &option)?;
        } else {
            plan.no_files = cache_disabled;
            plan.read_rotation("cache-", false, &option)?;
        }
        Ok(plan)
    }

    /// Reads the options about files, whose names begin with `prefix`.
    fn read_rotation(
        &mut self,
        prefix: &str,
        local: bool,
        option: Options<'_, '_>,
    ) -> Result<(), LogRefusal> {
        let [size, files, compress] =
            ["max-size", "max-file", "compress"].map(|name| format!("{prefix}{name}"));
        let size = option(&size)
            .map(|text| max_size(&size, text))
            .transpose()?;
        let files = option(&files)
            .map(|text| max_files(&files, text))
            .transpose()?;
        let wanted = switch(&compress, option)?;
        if wanted == Some(true) && (files == Some(1) || size == Some(0)) {
            let reason = "only rotated files are compressed: it needs a max-size, and a max-file of 2 or more";
            return Err(LogRefusal::value(&compress, reason));
        }
        self.max_size = size.or_else(|| local.then_some(LOCAL_MAX_SIZE));
        self.max_files = files.or_else(|| local.then_some(LOCAL_MAX_FILES));
        self.compress = wanted.unwrap_or(local);
        Ok(())
    }

    /// The labels and variables of a container that are logged with each of its lines. `env` has
    /// the form `NAME=value`.
    pub fn attributes(&self, labels: &Labels, env: &[String]) -> BTreeMap<String, String> {
        let labels = labels
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = labels.filter(|(name, _value)| self.labels.contains(name));
        let variables = env.iter().filter_map(|entry| entry.split_once('='));
        let variables = variables.filter(|(name, _value)| self.env.contains(name));
        let found = labels.chain(variables);
        found
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    /// The tag of a container's lines; `None` if they have none.
    pub fn tag(&self, fields: &TagFields<'_>) -> Option<String> {
        let template = match (&self.tag, &self.target) {
            (Some(template), _) => template.as_str(),
            (None, LogTarget::Journald | LogTarget::Syslog { .. }) => "{{.ID}}",
            (None, LogTarget::Collector(collector)) => collector.default_tag(),
            (None, LogTarget::Files | LogTarget::Plugin(_) | LogTarget::Discard) => return None,
        };
        // The template was checked when the plan was made.
        tag::render(template, fields).ok()
    }
}

/// Gives the value of an option, unless it is missing or empty.
type Options<'a, 'v> = &'a dyn Fn(&str) -> Option<&'v String>;

fn check_names(name: &str, driver: &LogDriver) -> Result<(), LogRefusal> {
    if UNSUPPORTED_DRIVERS.contains(&name) {
        return Err(LogRefusal::Unsupported(format!("the log driver '{name}'")));
    }
    let known = DRIVERS.iter().find(|(known, _options)| *known == name);
    let (_name, own) = known.ok_or_else(|| LogRefusal::Driver(name.to_owned()))?;
    let mut given = driver.options.keys().map(String::as_str);
    let is_known = |option: &&str| {
        COMMON.contains(option)
            || own.contains(option)
            || (name != "awslogs" && OF_ATTRIBUTES.contains(option))
    };
    match given.find(|option| !is_known(option)) {
        None => Ok(()),
        Some(option) if UNSUPPORTED.contains(&option) => {
            Err(LogRefusal::Unsupported(format!("log opt '{option}'")))
        }
        Some(option) => Err(LogRefusal::Option {
            driver: name.to_owned(),
            option: option.to_owned(),
        }),
    }
}

/// An option that is on or off.
fn switch(name: &str, option: Options<'_, '_>) -> Result<Option<bool>, LogRefusal> {
    let read = |text: &String| {
        let reason = || format!("'{text}' is neither true nor false");
        value::boolean(text).ok_or_else(|| LogRefusal::value(name, reason()))
    };
    option(name).map(read).transpose()
}

fn blocks(option: Options<'_, '_>) -> bool {
    option("mode").is_some_and(|mode| mode == "blocking")
}

fn buffer_bytes(option: Options<'_, '_>) -> Result<Option<u64>, LogRefusal> {
    const SIZE: &str = "max-buffer-size";
    match (
        option("mode").map_or("blocking", String::as_str),
        option(SIZE),
    ) {
        ("blocking", None) => Ok(None),
        ("blocking", Some(_)) => Err(LogRefusal::value(SIZE, "it needs mode=non-blocking")),
        ("non-blocking", None) => Ok(Some(DEFAULT_BUFFER)),
        ("non-blocking", Some(text)) => {
            let bytes = byte_size::parse(text).map_err(|reason| LogRefusal::value(SIZE, reason))?;
            Ok(Some(u64::try_from(bytes).unwrap_or(DEFAULT_BUFFER)))
        }
        (other, _) => {
            let reason = format!("'{other}' is neither blocking nor non-blocking");
            Err(LogRefusal::value("mode", reason))
        }
    }
}

fn target(driver: &LogDriver, option: Options<'_, '_>) -> Result<LogTarget, LogRefusal> {
    if let Some(collector) = Collector::of(driver, option)? {
        return Ok(LogTarget::Collector(Box::new(collector)));
    }
    Ok(match driver.name.as_str() {
        "journald" => LogTarget::Journald,
        "syslog" => {
            let address = option("syslog-address").map(|text| syslog_address(text));
            let address = address.transpose()?.unwrap_or_default();
            LogTarget::Syslog {
                facility: option("syslog-facility")
                    .map_or(Ok(DAEMON), |text| syslog_facility(text))?,
                format: syslog_format(option("syslog-format").map_or("", String::as_str))?,
                tls: syslog_tls(&address, option)?,
                address,
            }
        }
        _ => LogTarget::Files,
    })
}

fn syslog_format(text: &str) -> Result<SyslogFormat, LogRefusal> {
    match text {
        "" => Ok(SyslogFormat::Unix),
        "rfc3164" => Ok(SyslogFormat::Rfc3164),
        "rfc5424" => Ok(SyslogFormat::Rfc5424),
        "rfc5424micro" => Ok(SyslogFormat::Rfc5424Micro),
        _ => Err(LogRefusal::Value {
            option: "syslog-format".to_owned(),
            reason: format!("'{text}' is not one of rfc3164, rfc5424 and rfc5424micro"),
        }),
    }
}

fn syslog_tls(address: &str, option: Options<'_, '_>) -> Result<Option<SyslogTls>, LogRefusal> {
    let refuse = |option: &str, reason: &str| LogRefusal::value(option, reason);
    let is_secure = address.starts_with("tcp+tls://");
    let file = |name: &str| match option(name) {
        Some(_) if !is_secure => Err(refuse(name, "it needs a syslog-address with tcp+tls://")),
        Some(path) if !path.starts_with('/') => Err(refuse(name, "the path is not absolute")),
        path => Ok(path.cloned()),
    };
    let identity = match (file(TLS_CERT)?, file(TLS_KEY)?) {
        (Some(_), None) => return Err(refuse(TLS_CERT, "it needs syslog-tls-key")),
        (None, Some(_)) => return Err(refuse(TLS_KEY, "it needs syslog-tls-cert")),
        (cert, key) => cert.zip(key),
    };
    let ca_cert = file(TLS_CA_CERT)?;
    let skip_verify = switch(TLS_SKIP_VERIFY, option)?.unwrap_or(false);
    Ok(is_secure.then_some(SyslogTls {
        ca_cert,
        identity,
        skip_verify,
    }))
}

/// Checks the address of a syslog server.
fn syslog_address(text: &str) -> Result<String, LogRefusal> {
    let refuse = |reason: String| LogRefusal::Value {
        option: "syslog-address".to_owned(),
        reason,
    };
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    match scheme {
        "unix" | "unixgram" if rest.starts_with('/') => Ok(text.to_owned()),
        "unix" | "unixgram" => Err(refuse(format!("'{rest}' is not an absolute path"))),
        // Docker's default port (RFC 5426 section 3.3).
        "tcp" | "tcp+tls" | "udp" => match with_port(rest, Some(514)) {
            Some(server) => Ok(format!("{scheme}://{server}")),
            None => Err(refuse(format!("'{rest}' is not a host with a port"))),
        },
        _ => Err(refuse(format!("unsupported scheme: '{scheme}'"))),
    }
}

/// `HOST:PORT` of a name or an address, which needs a port unless there is a `default`.
fn with_port(server: &str, default: Option<u16>) -> Option<String> {
    let ipv6 = |host: &str| host.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok();
    let parts = server.rsplit_once(':').filter(|_| ipv6(server).is_none());
    let (host, port) = match parts {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (server, default?),
    };
    if let Some(address) = ipv6(host) {
        return Some(format!("[{address}]:{port}"));
    }
    let of_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    (!host.is_empty() && host.chars().all(of_name)).then(|| format!("{host}:{port}"))
}

fn syslog_facility(text: &str) -> Result<u8, LogRefusal> {
    let named = FACILITIES.iter().position(|name| *name == text);
    let number = named.or_else(|| text.parse().ok());
    let number = number.filter(|number| *number < FACILITIES.len());
    number
        .and_then(|number| u8::try_from(number).ok())
        .ok_or_else(|| LogRefusal::Value {
            option: "syslog-facility".to_owned(),
            reason: "invalid syslog facility".to_owned(),
        })
}

/// A size such as `10m`. Docker writes -1 for files without a limit.
fn max_size(option: &str, text: &str) -> Result<u64, LogRefusal> {
    if text == "-1" {
        return Ok(0);
    }
    let bytes = byte_size::parse(text).map_err(|reason| LogRefusal::value(option, reason))?;
    let positive = u64::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    positive.ok_or_else(|| LogRefusal::value(option, "max-size must be a positive number"))
}

fn max_files(option: &str, text: &str) -> Result<u32, LogRefusal> {
    let number = text.parse::<u32>().ok().filter(|number| *number > 0);
    number.ok_or_else(|| LogRefusal::value(option, "max-file cannot be less than 1"))
}

#[cfg(test)]
mod tests;

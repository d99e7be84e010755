//! Log drivers: checks what a user asks of one, with Docker's texts, and prepares it for the node that runs the container.

use alloc::{borrow::ToOwned, collections::BTreeMap, format, string::String, vec::Vec};
use core::net::Ipv6Addr;

use serde::{Deserialize, Serialize};

use crate::{
    model::{Labels, LogDriver},
    size,
};

/// Where the output of a container goes. Unless it is discarded, it is also kept in rotated files on the node, from which
/// `service logs` reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogTarget {
    /// Only to the files: Docker's `json-file` and `local`.
    #[default]
    Files,
    /// To the journal of systemd.
    Journald,
    /// To a syslog server.
    Syslog {
        /// `unixgram:///path`, `unix:///path`, or `udp://`, `tcp://` or `tcp+tls://` with `host:port`. Empty means the node's own server.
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
    /// The authorities that may have signed the server's certificate. `None` means those that the node trusts.
    pub ca_cert: Option<String>,
    /// The client's certificate and its key.
    pub identity: Option<(String, String)>,
}

/// A log driver with its options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogPlan {
    /// Where the output goes.
    pub target: LogTarget,
    /// Size in bytes at which a file is rotated; 0 means never. `None` means the node's default.
    pub max_size: Option<u64>,
    /// Largest number of files. `None` means the node's default.
    pub max_files: Option<u32>,
    /// Template of the tag. `None` means the container's short identifier for journald and syslog, and no tag else.
    pub tag: Option<String>,
    /// Names of the labels that are logged with each line.
    pub labels: Vec<String>,
    /// Names of the environment variables that are logged with each line.
    pub env: Vec<String>,
}

/// Why a log driver cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogRefusal {
    /// Docker's text for a driver that it does not have.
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
    /// An option has a value that cannot be used.
    #[error("invalid log opt '{option}': {reason}")]
    Value {
        /// The option.
        option: String,
        /// What is wrong with its value.
        reason: String,
    },
}

/// The options of each driver.
const DRIVERS: [(&str, &[&str]); 5] = [
    ("journald", &["tag", "labels", "env"]),
    (
        "json-file",
        &["max-size", "max-file", "tag", "labels", "env"],
    ),
    ("local", &["max-size", "max-file", "tag", "labels", "env"]),
    (NO_LOG, &[]),
    (
        "syslog",
        &[
            "tag",
            "labels",
            "env",
            "syslog-address",
            "syslog-facility",
            "syslog-format",
            TLS_CA_CERT,
            TLS_CERT,
            TLS_KEY,
        ],
    ),
];

const TLS_CA_CERT: &str = "syslog-tls-ca-cert";
const TLS_CERT: &str = "syslog-tls-cert";
const TLS_KEY: &str = "syslog-tls-key";

/// The driver that writes nothing.
const NO_LOG: &str = "none";

/// The names of the drivers that write a log.
pub fn drivers() -> impl Iterator<Item = &'static str> {
    let names = DRIVERS.iter().map(|(name, _options)| *name);
    names.filter(|name| *name != NO_LOG)
}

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
            "" => "json-file",
            name => name,
        };
        let known = DRIVERS.iter().find(|(known, _options)| *known == name);
        let (_name, options) = known.ok_or_else(|| LogRefusal::Driver(name.to_owned()))?;
        let mut given = driver.options.keys();
        if let Some(option) = given.find(|option| !options.contains(&option.as_str())) {
            return Err(LogRefusal::Option {
                driver: name.to_owned(),
                option: option.clone(),
            });
        }
        let option = |name: &str| driver.options.get(name).filter(|value| !value.is_empty());
        let list = |name: &str| {
            let names = option(name).into_iter().flat_map(|value| value.split(','));
            names.map(ToOwned::to_owned).collect()
        };
        let local = name == "local";
        let max_size = option("max-size")
            .map(|value| max_size(value))
            .transpose()?;
        let max_files = option("max-file")
            .map(|value| max_files(value))
            .transpose()?;
        let tag = option("tag").cloned();
        if let Some(tag) = &tag {
            render(tag, &TagFields::default())?;
        }
        Ok(Self {
            target: target(name, &option)?,
            max_size: max_size.or_else(|| local.then_some(LOCAL_MAX_SIZE)),
            max_files: max_files.or_else(|| local.then_some(LOCAL_MAX_FILES)),
            tag,
            labels: list("labels"),
            env: list("env"),
        })
    }

    /// The labels and variables of a container that are logged with each of its lines. `env` has the form `NAME=value`.
    pub fn attributes(&self, labels: &Labels, env: &[String]) -> BTreeMap<String, String> {
        let wanted = self.labels.iter();
        let mut found: BTreeMap<String, String> = wanted
            .filter_map(|name| labels.get_key_value(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let variables = env.iter().filter_map(|entry| entry.split_once('='));
        let variables = variables.filter(|(name, _value)| self.env.iter().any(|env| env == name));
        found.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        found
    }

    /// The tag of a container's lines; `None` if they have none.
    pub fn tag(&self, fields: &TagFields<'_>) -> Option<String> {
        let template = match (&self.tag, &self.target) {
            (Some(template), _) => template.as_str(),
            (None, LogTarget::Journald | LogTarget::Syslog { .. }) => "{{.ID}}",
            (None, LogTarget::Files | LogTarget::Discard) => return None,
        };
        // The template was checked when the plan was made.
        render(template, fields).ok()
    }
}

/// What the template of a tag can name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TagFields<'f> {
    /// The container's identifier.
    pub id: &'f str,
    /// The container's name.
    pub name: &'f str,
    /// The image as the user named it.
    pub image: &'f str,
}

/// Fills in a template such as `{{.ImageName}}/{{.Name}}`.
fn render(template: &str, fields: &TagFields<'_>) -> Result<String, LogRefusal> {
    let refuse = |reason: String| LogRefusal::Value {
        option: "tag".to_owned(),
        reason,
    };
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        text += before;
        let (field, after) = after
            .split_once("}}")
            .ok_or_else(|| refuse(format!("'{template}' has no closing braces")))?;
        text += match field.trim() {
            ".ID" => fields.id.get(..12).unwrap_or(fields.id),
            ".FullID" => fields.id,
            ".Name" => fields.name,
            ".ImageName" => fields.image,
            ".DaemonName" => "docker",
            other => {
                return Err(refuse(format!(
                    "'{other}' is not one of .ID, .FullID, .Name, .ImageName and .DaemonName"
                )));
            }
        };
        rest = after;
    }
    Ok(text + rest)
}

/// Gives the value of an option, unless it is missing or empty.
type Options<'a, 'v> = &'a dyn Fn(&str) -> Option<&'v String>;

fn target(name: &str, option: Options<'_, '_>) -> Result<LogTarget, LogRefusal> {
    Ok(match name {
        "journald" => LogTarget::Journald,
        NO_LOG => LogTarget::Discard,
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
    let refuse = |option: &str, reason: &str| LogRefusal::Value {
        option: option.to_owned(),
        reason: reason.to_owned(),
    };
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
    Ok(is_secure.then_some(SyslogTls { ca_cert, identity }))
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
        "tcp" | "tcp+tls" | "udp" => match with_port(rest) {
            Some(server) => Ok(format!("{scheme}://{server}")),
            None => Err(refuse(format!("'{rest}' is not a host with a port"))),
        },
        _ => Err(refuse(format!("unsupported scheme: '{scheme}'"))),
    }
}

/// `HOST:PORT` of a name or an address, with or without a port.
fn with_port(server: &str) -> Option<String> {
    // Docker's default (RFC 5426 section 3.3).
    const PORT: &str = "514";
    let ipv6 = |host: &str| host.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok();
    let parts = server.rsplit_once(':').filter(|_| ipv6(server).is_none());
    let (host, port) = parts.unwrap_or((server, PORT));
    let port: u16 = port.parse().ok()?;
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
fn max_size(text: &str) -> Result<u64, LogRefusal> {
    if text == "-1" {
        return Ok(0);
    }
    let bytes = size::parse(text).map_err(|reason| LogRefusal::Value {
        option: "max-size".to_owned(),
        reason,
    })?;
    let positive = u64::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    positive.ok_or_else(|| LogRefusal::Value {
        option: "max-size".to_owned(),
        reason: "max-size must be a positive number".to_owned(),
    })
}

fn max_files(text: &str) -> Result<u32, LogRefusal> {
    let number = text.parse::<u32>().ok().filter(|number| *number > 0);
    number.ok_or_else(|| LogRefusal::Value {
        option: "max-file".to_owned(),
        reason: "max-file cannot be less than 1".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    fn driver(name: &str, options: &[(&str, &str)]) -> LogDriver {
        let options = options.iter();
        LogDriver {
            name: name.to_owned(),
            options: options
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        }
    }

    #[test]
    fn drivers_and_options_that_cannot_be_honoured_are_refused_by_name() {
        for (name, options, expected) in [
            (
                "fluentd",
                &[][..],
                "logger: no log driver named 'fluentd' is registered",
            ),
            (
                "json-file",
                &[("compress", "true")],
                "unknown log opt 'compress' for json-file log driver",
            ),
            (
                "",
                &[("labels-regex", "a")],
                "unknown log opt 'labels-regex' for json-file log driver",
            ),
            (
                "journald",
                &[("max-size", "1m")],
                "unknown log opt 'max-size' for journald log driver",
            ),
            (
                "none",
                &[("tag", "a")],
                "unknown log opt 'tag' for none log driver",
            ),
            (
                "json-file",
                &[("max-size", "big")],
                "invalid log opt 'max-size': invalid size: 'big'",
            ),
            (
                "local",
                &[("max-file", "0")],
                "invalid log opt 'max-file': max-file cannot be less than 1",
            ),
            (
                "syslog",
                &[("syslog-address", "sctp://192.0.2.1:514")],
                "invalid log opt 'syslog-address': unsupported scheme: 'sctp'",
            ),
            (
                "syslog",
                &[("syslog-address", "tcp://logs:many")],
                "invalid log opt 'syslog-address': 'logs:many' is not a host with a port",
            ),
            (
                "syslog",
                &[("syslog-facility", "24")],
                "invalid log opt 'syslog-facility': invalid syslog facility",
            ),
            (
                "json-file",
                &[("tag", "{{.Command}}")],
                "invalid log opt 'tag': '.Command' is not one of .ID, .FullID, .Name, .ImageName and .DaemonName",
            ),
        ] {
            let refused = LogPlan::of(Some(&driver(name, options))).unwrap_err();
            assert_eq!(refused.to_string(), expected);
        }
    }

    #[test]
    fn options_are_read() {
        let options = [
            ("max-size", "10m"),
            ("max-file", "2"),
            ("labels", "a,b"),
            ("env", "E"),
        ];
        let plan = LogPlan::of(Some(&driver("json-file", &options))).unwrap();
        assert_eq!((plan.max_size, plan.max_files), (Some(10 << 20), Some(2)));
        let labels = [("b", "1"), ("c", "2")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        let env = ["E=x=y".to_owned(), "F=z".to_owned()];
        let found = plan.attributes(&labels.into(), &env);
        let expected = [("E", "x=y"), ("b", "1")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        assert_eq!(found, expected.into());

        let local = LogPlan::of(Some(&driver("local", &[]))).unwrap();
        assert_eq!((local.max_size, local.max_files), (Some(20 << 20), Some(5)));
        let unlimited = driver("json-file", &[("max-size", "-1")]);
        assert_eq!(LogPlan::of(Some(&unlimited)).unwrap().max_size, Some(0));
        assert_eq!(LogPlan::of(None), Ok(LogPlan::default()));
    }

    #[test]
    fn syslog_servers_are_named_by_address_and_facility() {
        for (address, facility, expected) in [
            ("", "", ("", 3)),
            ("udp://192.0.2.1", "local7", ("udp://192.0.2.1:514", 23)),
            ("udp://192.0.2.1:99", "0", ("udp://192.0.2.1:99", 0)),
            ("tcp://logs.example", "", ("tcp://logs.example:514", 3)),
            ("tcp://[::1]:99", "", ("tcp://[::1]:99", 3)),
            ("udp://[::1]", "", ("udp://[::1]:514", 3)),
            ("udp://::1", "", ("udp://[::1]:514", 3)),
            ("unix:///run/log", "", ("unix:///run/log", 3)),
            ("unixgram:///dev/log", "mail", ("unixgram:///dev/log", 2)),
        ] {
            let options = [("syslog-address", address), ("syslog-facility", facility)];
            let plan = LogPlan::of(Some(&driver("syslog", &options))).unwrap();
            let target = LogTarget::Syslog {
                address: expected.0.to_owned(),
                facility: expected.1,
                format: SyslogFormat::Unix,
                tls: None,
            };
            assert_eq!(plan.target, target);
        }
    }

    #[test]
    fn options_of_tls_that_would_have_no_effect_are_refused() {
        let secure = ("syslog-address", "tcp+tls://logs");
        for (options, expected) in [
            (
                [("syslog-address", "tcp://logs"), (TLS_CA_CERT, "/ca")],
                "it needs a syslog-address with tcp+tls://",
            ),
            ([secure, (TLS_CA_CERT, "ca")], "the path is not absolute"),
            ([secure, (TLS_CERT, "/cert")], "it needs syslog-tls-key"),
            ([secure, (TLS_KEY, "/key")], "it needs syslog-tls-cert"),
            (
                [secure, ("syslog-format", "json")],
                "rfc5424 and rfc5424micro",
            ),
        ] {
            let refused = LogPlan::of(Some(&driver("syslog", &options))).unwrap_err();
            assert!(refused.to_string().ends_with(expected), "{refused}");
        }
    }

    #[test]
    fn tags_are_templates() {
        let fields = TagFields {
            id: "0123456789abcdef",
            name: "web.1.t",
            image: "nginx:1",
        };
        for (name, tag, expected) in [
            ("json-file", "", None),
            ("journald", "", Some("0123456789ab")),
            ("syslog", "web", Some("web")),
            (
                "local",
                "{{.ImageName}}/{{ .Name }}!",
                Some("nginx:1/web.1.t!"),
            ),
            ("json-file", "{{.FullID}}", Some("0123456789abcdef")),
        ] {
            let plan = LogPlan::of(Some(&driver(name, &[("tag", tag)]))).unwrap();
            assert_eq!(plan.tag(&fields).as_deref(), expected, "{name} {tag}");
        }
    }
}

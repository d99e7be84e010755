//! Flags with the grammar of Docker's command line (pflag): long and short forms, clusters of short
//! flags, `--flag=value`, and the texts of its errors. Each command has a list of its flags. A flag
//! that Docker has and that has no effect in this swarm is there with the reason, and help texts
//! leave it out. It is refused if Docker would act on it, and otherwise named in a warning.

mod field;
mod parse;
mod usage;

use swarm_go::byte_size;
use swarm_model::types::FileKind;

use crate::values::{
    attachment, check, container, cpus, duration, file, go, mount, publish, shell, ulimit,
};
pub(crate) use field::Field;
pub(crate) use parse::{FlagError, Matches, parse};
pub(crate) use usage::usage;

/// The type of a flag's value. It decides the type name in the help text, and how the value is
/// checked when the flag is parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    Text,
    /// Any text; kept in lower case.
    Lower,
    Int,
    Uint,
    /// A number of 16 bits.
    Uint16,
    /// A number of 32 bits.
    Uint32,
    Float,
    /// Go's duration.
    Duration,
    /// A duration that may not be negative.
    PositiveDuration,
    /// A number of CPUs.
    Decimal,
    /// A size in bytes.
    Bytes,
    /// A number of user-defined resources, repeatable.
    Resource,
    /// A size in bytes, or -1 for no limit.
    Swap,
    /// Shell words.
    Words,
    /// Any text, repeatable.
    List,
    /// `key[=value]`, repeatable.
    Label,
    /// `NAME[=value]`, repeatable; without a value it is taken from this process's environment.
    Env,
    /// `key=value`, repeatable, kept as a map.
    Map,
    /// Comma separated texts, repeatable.
    Strings,
    /// `name=value`, repeatable.
    Filter,
    /// An IP address, repeatable.
    Ip,
    /// A domain that resolvers append, repeatable.
    Domain,
    /// `name:address` for a container's `/etc/hosts`, repeatable; kept as `address name`.
    Host,
    /// `spread=descriptor`, repeatable; the descriptor is kept.
    Preference,
    Ulimit,
    /// A published port.
    Port,
    Mount,
    /// A network of a service.
    Network,
    /// A network of a standalone container.
    Endpoint,
    /// The name of a standard stream, repeatable.
    Stream,
    Gpus,
    /// `path:weight`, repeatable.
    DeviceWeight,
    /// `path:size`, repeatable.
    DeviceBytes,
    /// `path:number`, repeatable.
    DeviceOperations,
    /// An image reference, repeatable.
    Image,
    /// A secret or config that a container sees as a file, repeatable.
    File(FileKind),
    /// `host[:port]` of a listener.
    NodeAddr,
    /// An address range, repeatable.
    Cidr,
    /// A file that holds PEM.
    PemFile,
}

impl Kind {
    /// The type's name in help texts; none for booleans.
    pub(crate) const fn type_name(self) -> &'static str {
        match self {
            Self::Bool => "",
            Self::Text | Self::Lower => "string",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Uint16 => "uint16",
            Self::Uint32 => "uint32",
            Self::Float => "float",
            Self::Duration | Self::PositiveDuration => "duration",
            Self::Decimal => "decimal",
            Self::Bytes | Self::Swap => "bytes",
            Self::Words => "command",
            Self::List
            | Self::Label
            | Self::Env
            | Self::Ip
            | Self::Domain
            | Self::Host
            | Self::Resource
            | Self::Stream
            | Self::DeviceWeight
            | Self::DeviceBytes
            | Self::DeviceOperations
            | Self::Image => "list",
            Self::Gpus => "gpu-request",
            Self::Map => "map",
            Self::Strings => "strings",
            Self::Filter => "filter",
            Self::Preference => "pref",
            Self::Ulimit => "ulimit",
            Self::Port => "port",
            Self::Mount => "mount",
            Self::Network | Self::Endpoint => "network",
            Self::File(kind) => kind.name(),
            Self::NodeAddr => "node-addr",
            Self::Cidr => "ipNetSlice",
            Self::PemFile => "pem-file",
        }
    }

    /// Checks one value and returns it in the form that is kept.
    pub(crate) fn check(self, value: &str) -> Result<String, String> {
        let kept = || value.to_owned();
        match self {
            Self::Bool => go::parse_bool(value).map(|on| on.to_string()),
            Self::Text | Self::List | Self::Map | Self::Strings => Ok(kept()),
            Self::Lower => Ok(value.to_lowercase()),
            Self::Int | Self::Duration | Self::Decimal | Self::Bytes | Self::Swap => {
                self.number(value).map(|_| kept())
            }
            Self::Uint => go::parse_uint(value, 64).map(|_| kept()),
            Self::Uint16 => go::parse_uint(value, 16).map(|_| kept()),
            Self::Uint32 => go::parse_uint(value, 32).map(|_| kept()),
            Self::Float => go::parse_float(value).map(|_| kept()),
            Self::PositiveDuration => check::positive_duration(value),
            Self::Words => shell::split(value).map(|_| kept()),
            Self::Label => check::label(value),
            Self::Env => check::env(value),
            Self::Filter => check::filter(value),
            Self::Ip => check::ip(value),
            Self::Domain => check::domain(value),
            Self::Host => check::host(value),
            Self::Resource => check::resource(value),
            Self::Preference => check::preference(value),
            Self::Ulimit => ulimit::parse(value).map(|_| kept()),
            Self::Port => publish::ranges(value).map(|_| kept()),
            Self::Mount => mount::parse(value).map(|_| kept()),
            Self::Network => attachment::parse(value).map(|_| kept()),
            Self::Endpoint => attachment::endpoint(value).map(|_| kept()),
            Self::Stream => container::stream(value),
            Self::Gpus => container::gpus(value).map(|_| kept()),
            Self::DeviceWeight => container::device_weight(value).map(|_| kept()),
            Self::DeviceBytes => container::device_bytes(value).map(|_| kept()),
            Self::DeviceOperations => container::device_operations(value).map(|_| kept()),
            Self::Image => check::image(value),
            Self::File(kind) => file::parse(kind, value).map(|_| kept()),
            Self::NodeAddr => check::node_addr(value),
            Self::Cidr => check::cidr(value),
            Self::PemFile => check::pem_file(value).map_err(|problem| problem.to_string()),
        }
    }

    /// The number that a value stands for: nanoseconds, billionths of a CPU, bytes, or itself.
    pub(crate) fn number(self, value: &str) -> Result<i64, String> {
        if matches!(self, Self::Duration | Self::PositiveDuration) {
            duration::parse(value)
        } else if self == Self::Decimal {
            cpus::parse(value)
        } else if self == Self::Bytes || (self == Self::Swap && value != "-1") {
            byte_size::parse(value)
        } else {
            go::parse_int(value)
        }
    }
}

/// A flag of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flag {
    pub name: &'static str,
    pub short: Option<char>,
    /// A second long name, which help texts leave out.
    pub alias: Option<&'static str>,
    pub kind: Kind,
    /// The value when the flag is not given; empty for none.
    pub default: &'static str,
    pub help: &'static str,
    /// Why the flag is refused.
    pub refusal: Option<&'static str>,
    /// Why the flag is accepted with a warning.
    pub no_effect: Option<&'static str>,
}

/// A flag with its name, the type of its value, and its help text.
pub(crate) const fn flag(name: &'static str, kind: Kind, help: &'static str) -> Flag {
    Flag {
        name,
        short: None,
        alias: None,
        kind,
        default: "",
        help,
        refusal: None,
        no_effect: None,
    }
}

impl Flag {
    /// Adds a one-letter form.
    pub(crate) const fn short(self, short: char) -> Self {
        Self {
            short: Some(short),
            ..self
        }
    }

    /// Adds a second long name.
    pub(crate) const fn alias(self, alias: &'static str) -> Self {
        Self {
            alias: Some(alias),
            ..self
        }
    }

    /// Adds a default value.
    pub(crate) const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    /// Marks a flag that Docker has and that is refused, because it can have no effect in this
    /// swarm. If it has a default, that value is accepted.
    pub(crate) const fn refused(self, reason: &'static str) -> Self {
        Self {
            refusal: Some(reason),
            ..self
        }
    }

    /// Marks a flag that has no meaning in this swarm, and whose absence harms nobody. If it has a
    /// default, that value gets no warning.
    pub(crate) const fn without_effect(self, reason: &'static str) -> Self {
        Self {
            no_effect: Some(reason),
            ..self
        }
    }

    pub(crate) const fn has_effect(&self) -> bool {
        self.refusal.is_none() && self.no_effect.is_none()
    }

    /// The flag as error texts name it.
    pub(crate) fn display(&self) -> String {
        self.short.map_or_else(
            || format!("--{}", self.name),
            |short| format!("-{short}, --{}", self.name),
        )
    }
}

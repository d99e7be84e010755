//! Every field that a stack file can have, with its shape and what a swarm does with it.

mod scalars;
pub(super) mod short;

use Shape::{Any, Fields, Ignored, List, Meaningless, Named, Refused, Required, Short};
pub(super) use scalars::Scalar;

use super::node::{Node, Problem};

/// Gives a value its long form, or returns any other as it is. Adds warnings to the list.
pub(super) type Expand = fn(&Node, &mut Vec<String>) -> Result<Node, Problem>;

#[derive(Debug)]
pub(super) enum Shape {
    Any,
    Scalar(Scalar),
    List(&'static Self),
    /// A mapping whose names the user chooses.
    Named(&'static Self),
    /// A mapping with these fields, and any that begin with `x-`.
    Fields(&'static [(&'static str, Self)]),
    /// A value that has a short form too. The text names both forms.
    Short(&'static str, Expand, &'static Self),
    Required(&'static Self),
    /// A field that is named in a warning, with the reason if it is deprecated.
    Ignored(&'static Self, &'static str),
    /// A field that has no effect on Linux without SELinux.
    Meaningless(&'static Self),
    /// A field that is an error, with advice.
    Refused(&'static str),
}

const TEXT: Shape = Shape::Scalar(Scalar::Text);
const BOOL: Shape = Shape::Scalar(Scalar::Bool);
const COUNT: Shape = Shape::Scalar(Scalar::Count);
const INTEGER: Shape = Shape::Scalar(Scalar::Integer);
const MODE: Shape = Shape::Scalar(Scalar::Mode);
const DURATION: Shape = Shape::Scalar(Scalar::Duration);
const BYTES: Shape = Shape::Scalar(Scalar::Bytes);
const CPUS: Shape = Shape::Scalar(Scalar::Cpus);
const TEXTS: Shape = List(&TEXT);
const OPTIONS: Shape = Named(&TEXT);

const TEXT_OR_LIST: &str = "a string or a list";
const TEXT_OR_MAP: &str = "a string or a mapping";
const LIST_OR_MAP: &str = "a list or a mapping";

const ONE_OR_MORE: Shape = Short(TEXT_OR_LIST, short::list, &TEXTS);
const COMMAND: Shape = Short(TEXT_OR_LIST, short::words, &TEXTS);
const PAIRS: Shape = Short(LIST_OR_MAP, short::pairs, &OPTIONS);

const fn word(words: &'static [&'static str]) -> Shape {
    Shape::Scalar(Scalar::Word(words))
}

const fn ignored(shape: &'static Shape) -> Shape {
    Ignored(shape, "")
}

const UNSUPPORTED: Shape = Refused("");
const LIMITS: Shape = Refused("set resource limits using deploy.resources");
const PLUGIN: Shape = Refused("only volume plugins can be used");

/// The field with which a file asks for [`TRANSLATABLE`] ones. Docker's client skips it.
pub(super) const TRANSLATE: &str = "x-swarm-translate";
/// The ignored fields of a service that can become labels.
pub(super) const TRANSLATABLE: &[&str] = &["depends_on", "devices", "privileged"];

pub(super) const FILE: Shape = Fields(&[
    ("configs", Named(&STORED)),
    ("include", List(&INCLUDE)),
    ("models", UNSUPPORTED),
    // The command line names the stack.
    ("name", Meaningless(&TEXT)),
    ("networks", Named(&NETWORK)),
    ("secrets", Named(&STORED)),
    ("services", Named(&SERVICE)),
    ("version", Meaningless(&TEXT)),
    ("volumes", Named(&VOLUME)),
    (TRANSLATE, Meaningless(&List(&word(TRANSLATABLE)))),
]);

const INCLUDE: Shape = Short(
    TEXT_OR_MAP,
    short::path,
    &Fields(&[
        ("env_file", ONE_OR_MORE),
        ("path", Required(&ONE_OR_MORE)),
        ("project_directory", TEXT),
    ]),
);

const NO_NAME: &str = "Setting the container name is not supported.";
const NO_EXPOSE: &str = "Exposing ports is unnecessary - services on the same network can access each other's containers on any port.";
const OWN_VOLUME: &str =
    "define the volume under the top-level `volumes`, and name it in the `volumes` of each service";

pub(super) const SERVICE: Shape = Fields(&[
    ("annotations", UNSUPPORTED),
    ("attach", ignored(&BOOL)),
    ("blkio_config", UNSUPPORTED),
    ("build", ignored(&BUILD)),
    ("cap_add", TEXTS),
    ("cap_drop", TEXTS),
    ("cgroup", ignored(&TEXT)),
    ("cgroup_parent", ignored(&TEXT)),
    ("cgroupns_mode", ignored(&TEXT)),
    ("command", COMMAND),
    ("configs", List(&REFERENCE)),
    ("container_name", Ignored(&TEXT, NO_NAME)),
    ("cpu_count", ignored(&TEXT)),
    ("cpu_percent", ignored(&TEXT)),
    ("cpu_period", LIMITS),
    ("cpu_quota", LIMITS),
    ("cpu_rt_period", LIMITS),
    ("cpu_rt_runtime", LIMITS),
    ("cpu_shares", LIMITS),
    ("cpus", LIMITS),
    ("cpuset", LIMITS),
    ("credential_spec", UNSUPPORTED),
    ("depends_on", ignored(&DEPENDENCIES)),
    ("deploy", DEPLOY),
    ("develop", ignored(&Named(&Any))),
    ("device_cgroup_rules", UNSUPPORTED),
    ("devices", ignored(&List(&DEVICE))),
    ("dns", ONE_OR_MORE),
    ("dns_opt", ONE_OR_MORE),
    ("dns_search", ONE_OR_MORE),
    ("domainname", ignored(&TEXT)),
    ("entrypoint", COMMAND),
    ("env_file", ENV_FILES),
    ("environment", PAIRS),
    ("expose", Ignored(&TEXTS, NO_EXPOSE)),
    ("extends", EXTENDS),
    ("external_links", ignored(&TEXTS)),
    ("extra_hosts", HOSTS),
    ("gpus", UNSUPPORTED),
    ("group_add", TEXTS),
    ("healthcheck", HEALTHCHECK),
    ("hostname", TEXT),
    ("image", TEXT),
    ("init", BOOL),
    ("ipc", ignored(&TEXT)),
    ("isolation", ignored(&TEXT)),
    ("label_file", UNSUPPORTED),
    ("labels", PAIRS),
    ("links", ignored(&TEXTS)),
    ("logging", Fields(&[("driver", TEXT), ("options", OPTIONS)])),
    ("mac_address", ignored(&TEXT)),
    ("mem_limit", LIMITS),
    ("mem_reservation", LIMITS),
    ("mem_swappiness", LIMITS),
    ("memswap_limit", LIMITS),
    ("models", UNSUPPORTED),
    ("network_mode", TEXT),
    ("networks", ATTACHMENTS),
    ("oom_kill_disable", UNSUPPORTED),
    ("oom_score_adj", INTEGER),
    ("pid", ignored(&TEXT)),
    ("pids_limit", LIMITS),
    ("platform", ignored(&TEXT)),
    ("ports", List(&PORT)),
    ("post_start", UNSUPPORTED),
    ("pre_start", UNSUPPORTED),
    ("pre_stop", UNSUPPORTED),
    ("privileged", ignored(&BOOL)),
    ("profiles", TEXTS),
    ("provider", UNSUPPORTED),
    ("pull_policy", ignored(&TEXT)),
    ("pull_refresh_after", ignored(&TEXT)),
    ("read_only", BOOL),
    ("restart", TEXT),
    ("runtime", UNSUPPORTED),
    (
        "scale",
        Refused("set the number of tasks using deploy.replicas"),
    ),
    ("secrets", List(&REFERENCE)),
    ("security_opt", TEXTS),
    ("shm_size", ignored(&TEXT)),
    ("stdin_open", BOOL),
    ("stop_grace_period", DURATION),
    ("stop_signal", TEXT),
    ("storage_opt", UNSUPPORTED),
    ("sysctls", PAIRS),
    ("tmpfs", ONE_OR_MORE),
    ("tty", BOOL),
    ("ulimits", Named(&ULIMIT)),
    ("use_api_socket", UNSUPPORTED),
    ("user", TEXT),
    ("userns_mode", ignored(&TEXT)),
    ("uts", UNSUPPORTED),
    ("volume_driver", Refused(OWN_VOLUME)),
    ("volumes", List(&MOUNT)),
    ("volumes_from", Refused(OWN_VOLUME)),
    ("working_dir", TEXT),
]);

const BUILD: Shape = Short(TEXT_OR_MAP, short::context, &Named(&Any));

const DEVICE: Shape = Short(TEXT_OR_MAP, short::device, &Any);

const DEPENDENCIES: Shape = Short(
    LIST_OR_MAP,
    short::names,
    &Named(&Fields(&[
        ("condition", TEXT),
        ("required", BOOL),
        ("restart", BOOL),
    ])),
);

const ENV_FILE: Shape = Fields(&[
    ("format", word(&["raw"])),
    ("path", Required(&TEXT)),
    ("required", BOOL),
]);

const ENV_FILES: Shape = Short(
    TEXT_OR_LIST,
    short::list,
    &List(&Short(TEXT_OR_MAP, short::path, &ENV_FILE)),
);

const EXTENDS: Shape = Short(
    TEXT_OR_MAP,
    short::service,
    &Fields(&[("file", TEXT), ("service", Required(&TEXT))]),
);

const HOSTS: Shape = Short(LIST_OR_MAP, short::hosts, &Named(&ONE_OR_MORE));

const HEALTHCHECK: Shape = Fields(&[
    ("disable", BOOL),
    ("interval", DURATION),
    ("retries", COUNT),
    ("start_interval", DURATION),
    ("start_period", DURATION),
    ("test", Short(TEXT_OR_LIST, short::shell_command, &TEXTS)),
    ("timeout", DURATION),
]);

/// The swarm chooses addresses and interfaces.
const ATTACHMENTS: Shape = Short(
    LIST_OR_MAP,
    short::names,
    &Named(&Fields(&[
        ("aliases", TEXTS),
        ("driver_opts", OPTIONS),
        ("gw_priority", ignored(&INTEGER)),
        ("interface_name", ignored(&TEXT)),
        ("ipv4_address", ignored(&TEXT)),
        ("ipv6_address", ignored(&TEXT)),
        ("link_local_ips", ignored(&TEXTS)),
        ("mac_address", ignored(&TEXT)),
        ("priority", ignored(&INTEGER)),
    ])),
);

const PORT: Shape = Short(
    TEXT_OR_MAP,
    short::port,
    &Fields(&[
        ("app_protocol", ignored(&TEXT)),
        ("host_ip", TEXT),
        ("mode", word(&["ingress", "host"])),
        ("name", TEXT),
        ("protocol", word(&["tcp", "udp", "sctp"])),
        ("published", Shape::Scalar(Scalar::Port)),
        ("target", Required(&Shape::Scalar(Scalar::Port))),
    ]),
);

const REFERENCE: Shape = Short(
    TEXT_OR_MAP,
    short::source,
    &Fields(&[
        ("gid", TEXT),
        ("mode", MODE),
        ("source", Required(&TEXT)),
        ("target", TEXT),
        ("uid", TEXT),
    ]),
);

const ULIMIT: Shape = Short(
    "a number or a mapping",
    short::ulimit,
    &Fields(&[("hard", Required(&INTEGER)), ("soft", Required(&INTEGER))]),
);

const MOUNT: Shape = Short(
    TEXT_OR_MAP,
    short::mount,
    &Fields(&[
        ("bind", BIND),
        ("cluster", UNSUPPORTED),
        ("consistency", Meaningless(&TEXT)),
        ("image", UNSUPPORTED),
        ("read_only", BOOL),
        ("source", TEXT),
        ("target", Required(&TEXT)),
        ("tmpfs", Fields(&[("mode", MODE), ("size", BYTES)])),
        ("type", TEXT),
        (
            "volume",
            Fields(&[("labels", PAIRS), ("nocopy", BOOL), ("subpath", TEXT)]),
        ),
    ]),
);

pub(super) const PROPAGATIONS: &[&str] = &[
    "private", "rprivate", "shared", "rshared", "slave", "rslave",
];

const BIND: Shape = Fields(&[
    ("create_host_path", BOOL),
    ("propagation", word(PROPAGATIONS)),
    (
        "recursive",
        word(&["enabled", "disabled", "writable", "readonly"]),
    ),
    ("selinux", Meaningless(&TEXT)),
]);

const DEPLOY: Shape = Fields(&[
    ("endpoint_mode", word(&["vip", "dnsrr"])),
    ("labels", PAIRS),
    (
        "mode",
        word(&["replicated", "global", "replicated-job", "global-job"]),
    ),
    ("placement", PLACEMENT),
    ("replicas", COUNT),
    (
        "resources",
        Fields(&[("limits", LIMITED), ("reservations", RESERVED)]),
    ),
    ("restart_policy", RESTART),
    ("rollback_config", UPDATE),
    ("update_config", UPDATE),
]);

const PLACEMENT: Shape = Fields(&[
    ("constraints", TEXTS),
    ("max_replicas_per_node", COUNT),
    ("preferences", List(&Fields(&[("spread", Required(&TEXT))]))),
]);

const MEMORY: Shape = Shape::Scalar(Scalar::Memory);

const LIMITED: Shape = Fields(&[
    ("cpus", CPUS),
    ("generic_resources", ignored(&GENERIC)),
    ("memory", MEMORY),
    ("pids", INTEGER),
]);

const RESERVED: Shape = Fields(&[
    ("cpus", CPUS),
    ("devices", UNSUPPORTED),
    ("generic_resources", GENERIC),
    ("memory", MEMORY),
    ("pids", ignored(&INTEGER)),
]);

const GENERIC: Shape = List(&Fields(&[(
    "discrete_resource_spec",
    Required(&Fields(&[("kind", TEXT), ("value", INTEGER)])),
)]));

const RESTART: Shape = Fields(&[
    ("condition", word(&["none", "on-failure", "any"])),
    ("delay", DURATION),
    ("max_attempts", COUNT),
    ("window", DURATION),
]);

const UPDATE: Shape = Fields(&[
    ("delay", DURATION),
    ("failure_action", word(&["pause", "continue", "rollback"])),
    ("max_failure_ratio", Shape::Scalar(Scalar::Ratio)),
    ("monitor", DURATION),
    ("order", word(&["stop-first", "start-first"])),
    ("parallelism", COUNT),
]);

const NETWORK: Shape = Short(
    "a mapping",
    short::external,
    &Fields(&[
        ("attachable", BOOL),
        ("driver", TEXT),
        ("driver_opts", OPTIONS),
        ("enable_ipv4", BOOL),
        ("enable_ipv6", BOOL),
        ("external", BOOL),
        ("internal", BOOL),
        ("ipam", IPAM),
        ("labels", PAIRS),
        ("name", TEXT),
    ]),
);

const IPAM: Shape = Fields(&[
    (
        "config",
        List(&Fields(&[
            ("aux_addresses", OPTIONS),
            ("gateway", TEXT),
            ("ip_range", TEXT),
            ("subnet", TEXT),
        ])),
    ),
    ("driver", TEXT),
    ("options", OPTIONS),
]);

const VOLUME: Shape = Short(
    "a mapping",
    short::external,
    &Fields(&[
        ("driver", TEXT),
        ("driver_opts", OPTIONS),
        ("external", BOOL),
        ("labels", PAIRS),
        ("name", TEXT),
        ("spec", PLUGIN),
    ]),
);

/// A secret or config.
const STORED: Shape = Short(
    "a mapping",
    short::external,
    &Fields(&[
        ("content", TEXT),
        ("driver", TEXT),
        ("driver_opts", OPTIONS),
        ("environment", TEXT),
        ("external", BOOL),
        ("file", TEXT),
        ("labels", PAIRS),
        ("name", TEXT),
        ("template_driver", word(&["golang"])),
    ]),
);

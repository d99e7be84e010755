//! `swarm`: creating, joining and leaving a swarm, its tokens and its certificate authority.

mod ca;
pub(super) mod init;
mod join;
mod token;
mod unlock;
mod update;

use swarm_api::swarm::cluster::{CaConfig, ClusterSpec, Swarm};
use swarm_model::{exposure, labels::volume, network_options::ENCRYPTED_BY_DEFAULT};

use super::{Arguments, Command, handler, leaf, no_flags};
use crate::app::App;
use crate::error::CliError;
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "ca",
        "Display and rotate the root CA",
        "[OPTIONS]",
        Arguments::None,
        (ca::flags, handler!(ca::run)),
    ),
    leaf(
        "init",
        "Initialize a swarm",
        "[OPTIONS]",
        Arguments::None,
        (init::flags, handler!(init::run)),
    ),
    leaf(
        "join",
        "Join a swarm as a node and/or manager",
        "[OPTIONS] HOST:PORT",
        Arguments::Exactly(1),
        (join::flags, handler!(join::run)),
    ),
    leaf(
        "join-token",
        "Manage join tokens",
        "[OPTIONS] (worker|manager)",
        Arguments::Exactly(1),
        (token::flags, handler!(token::run)),
    ),
    leaf(
        "leave",
        "Leave the swarm",
        "[OPTIONS]",
        Arguments::None,
        (join::leave_flags, handler!(join::leave)),
    ),
    leaf(
        "unlock",
        "Unlock swarm",
        "",
        Arguments::None,
        (no_flags, handler!(unlock::run)),
    ),
    leaf(
        "unlock-key",
        "Manage the unlock key",
        "[OPTIONS]",
        Arguments::None,
        (unlock::key_flags, handler!(unlock::key)),
    ),
    leaf(
        "update",
        "Update the swarm",
        "[OPTIONS]",
        Arguments::None,
        (update::flags, handler!(update::run)),
    ),
];

const AVAILABILITY_HELP: &str = "Availability of the node (\"active\", \"pause\", \"drain\")";

/// The flags of `init` and `join` for this node's addresses and availability.
pub(super) fn address_flags() -> Vec<Flag> {
    vec![
        flag(
            "listen-addr",
            Kind::NodeAddr,
            "Listen address (format: \"<ip|interface>[:port]\")",
        )
        .default("0.0.0.0:2377"),
        flag(
            "advertise-addr",
            Kind::Text,
            "Advertised address (format: \"<ip|interface>[:port]\")",
        ),
        flag(
            "data-path-addr",
            Kind::Text,
            "Address or interface to use for data path traffic (format: \"<ip|interface>\")",
        ),
        flag("availability", Kind::Text, AVAILABILITY_HELP).default("active"),
    ]
}

/// The flags about certificates.
fn ca_flags() -> Vec<Flag> {
    vec![
        flag(
            "cert-expiry",
            Kind::Duration,
            "Validity period for node certificates (ns|us|ms|s|m|h)",
        )
        .default("2160h0m0s"),
        flag(
            "external-ca",
            Kind::List,
            "Specifications of one or more certificate signing endpoints",
        )
        .refused("the managers sign all node certificates themselves"),
    ]
}

/// The flags about the cluster's settings that `init` and `update` share.
fn spec_flags() -> Vec<Flag> {
    let mut flags = vec![
        flag(
            "task-history-limit",
            Kind::Int,
            "Task history retention limit",
        )
        .default("5"),
        flag(
            "dispatcher-heartbeat",
            Kind::Duration,
            "Dispatcher heartbeat period (ns|us|ms|s|m|h)",
        )
        .default("5s"),
        flag(
            "max-snapshots",
            Kind::Uint,
            "Number of additional Raft snapshots to retain",
        ),
        flag(
            "snapshot-interval",
            Kind::Uint,
            "Number of log entries between Raft snapshots",
        )
        .default("10000"),
        flag(
            "encrypted-networks",
            Kind::Bool,
            "Encrypt new networks between nodes, unless they have the option encrypted=false",
        ),
        flag(
            "trusted-subnets",
            Kind::Text,
            "Subnets, with commas between them, within each of which nodes need not encrypt (or \"none\")",
        ),
        flag("tunnel-port", Kind::Uint16, "UDP port of WireGuard"),
        flag(
            "volume-policy",
            Kind::Text,
            "Policy for the volumes of services without the label swarm.volume.policy (\"auto\", \"keep\", \"move\", \"cache\", \"none\")",
        ),
    ];
    flags.extend(ca_flags());
    flags
}

/// The availability that was asked for; empty when the flag was not given.
pub(super) fn availability(matches: &Matches) -> Result<String, CliError> {
    let Some(given) = matches.given_text("availability") else {
        return Ok(String::new());
    };
    let lower = given.to_lowercase();
    if matches!(lower.as_str(), "active" | "pause" | "drain") {
        return Ok(lower);
    }
    Err(CliError::refused(format!(
        "invalid availability {given:?}, only active, pause and drain are supported"
    )))
}

/// The cluster, for changing its specification.
async fn fetch(app: &App) -> Result<Swarm, CliError> {
    app.client.get_to_change("/swarm", &[]).await
}

/// Sets the fields of a cluster's specification that flags were given for.
fn merge_spec(spec: &mut ClusterSpec, matches: &Matches) {
    if let Some(limit) = matches.number("task-history-limit") {
        spec.orchestration.task_history_retention_limit = Some(limit);
    }
    if let Some(period) = matches.number("dispatcher-heartbeat") {
        spec.dispatcher.heartbeat_period = period;
    }
    if let Some(kept) = matches.uint("max-snapshots") {
        spec.raft.keep_old_snapshots = Some(kept);
    }
    if let Some(entries) = matches.uint("snapshot-interval") {
        spec.raft.snapshot_interval = entries;
    }
    if matches.changed("autolock") {
        spec.encryption_config.auto_lock_managers = matches.on("autolock");
    }
    if matches.changed("encrypted-networks") {
        let value = matches.on("encrypted-networks").to_string();
        let labels = spec.labels.get_or_insert_default();
        labels.insert(ENCRYPTED_BY_DEFAULT.to_owned(), value);
    }
    let subnets = matches.given_text("trusted-subnets");
    for (label, value) in [
        (
            volume::POLICY,
            matches.given_text("volume-policy").map(String::from),
        ),
        (
            exposure::TRUSTED,
            subnets.map(|text| if text == "none" { "" } else { text }.into()),
        ),
        (
            exposure::TUNNEL_PORT,
            matches.uint("tunnel-port").map(|port| port.to_string()),
        ),
    ] {
        if let Some(value) = value {
            let labels = spec.labels.get_or_insert_default();
            labels.insert(label.to_owned(), value);
        }
    }
    merge_ca(&mut spec.ca_config, matches);
}

/// The part of [`merge_spec`] about certificates.
fn merge_ca(config: &mut CaConfig, matches: &Matches) {
    if let Some(expiry) = matches.number("cert-expiry") {
        config.node_cert_expiry = expiry;
    }
}

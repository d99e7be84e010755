//! The label with which a service is rebalanced automatically, and the specifications whose tasks
//! never move.

use alloc::{format, string::String};

use super::node_wait;
use crate::{
    devices::HostAccess,
    types::{Labels, MountKind, NodeNetwork, PublishMode, ServiceSpec},
};

/// The label of a service.
pub const LABEL: &str = "swarm.rebalance";
const AUTO: &str = "auto";

/// Whether the service is rebalanced without a request. An earlier release may have stored any
/// value.
pub fn is_auto(labels: &Labels) -> bool {
    labels.get(LABEL).is_some_and(|value| value == AUTO)
}

pub(super) fn check(labels: &Labels) -> Result<(), String> {
    match labels.get(LABEL) {
        Some(value) if value != AUTO => Err(format!("label {LABEL}: {value:?} is not \"{AUTO}\"")),
        Some(_) | None => Ok(()),
    }
}

/// Why no task of this specification is ever moved. The text quotes nothing of it.
pub fn obstacle(spec: &ServiceSpec) -> Option<&'static str> {
    // The data of a read-only mount may be missing on other nodes as well.
    let mount = (spec.task.container.mounts.iter()).find_map(|mount| match mount.kind {
        MountKind::Volume(_) => Some("its tasks mount a volume"),
        MountKind::Bind(_) => Some("its tasks have a bind mount"),
        MountKind::Tmpfs(_) => None,
    });
    // Such clients connect to one node, so no barrier could lead them to the new task.
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    // On another node, the same path is another disk or another piece of hardware.
    let access = HostAccess::of(&spec.task.container);
    if spec.mode.is_job() {
        Some("it is a job")
    } else if spec.mode.is_per_node() {
        Some("it is a global service")
    } else if node_wait::wait(&spec.annotations.labels) != Ok(None) {
        Some("its tasks wait for their nodes (swarm.node.wait)")
    } else if ports.any(|port| port.publish_mode == PublishMode::Host) {
        Some("its tasks publish a port in host mode")
    } else if spec.task.node_network == Some(NodeNetwork::Host) {
        Some("its tasks use the host's network")
    } else if access.privileged || !access.devices.is_empty() {
        Some("its tasks have access to devices of their nodes")
    } else {
        mount
    }
}

/// The warning about a service that has the label in vain.
pub(super) fn warning(spec: &ServiceSpec) -> Option<String> {
    let reason = obstacle(spec).filter(|_| is_auto(&spec.annotations.labels))?;
    Some(format!(
        "label {LABEL} has no effect on this service: {reason}"
    ))
}

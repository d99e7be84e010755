//! Limits for what agents report. Every manager stores it in the Raft log, so a faulty or
//! compromised worker must not be able to fill their disks, or to control an operator's terminal.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    limits::{sanitize, shorten_conditions},
    store::size_of,
    types::{Announcements, Drivers, HostFindings, NodeDescription, Task, TaskStatus},
};

/// Length of a container's identifier.
const CONTAINER_ID: usize = 64;
/// Most bytes of a hostname, a version or the name of a platform.
const NAME: usize = 255;
/// Most anonymous volumes of a database that its next task inherits.
const ANONYMOUS_VOLUMES: usize = 16;
/// Most warnings of a host.
const WARNINGS: usize = 16;
/// Most ports of a host's processes that are stored.
const HELD_PORTS: usize = 2048;
/// Most keys for encrypted networks. A node has two while it changes from one to the next.
const TUNNEL_KEYS: usize = 2;
/// Largest description of a host besides its warnings and ports, as an approximate number of bytes.
/// Most of it are the labels of the agent's configuration and the trusted root.
const DESCRIPTION: usize = 64 * 1024;

/// The status as it is stored.
pub(super) fn status(task: &Task, mut status: TaskStatus) -> TaskStatus {
    sanitize(&mut status.message);
    sanitize(&mut status.err);
    shorten_conditions(&mut status.conditions);
    if let Some(container) = &mut status.container {
        sanitize(&mut container.container_id);
        truncate(&mut container.container_id, CONTAINER_ID);
        sanitize(&mut container.image_volume_path);
        let volumes = core::mem::take(&mut container.anonymous_volumes).into_iter();
        let valid = volumes.filter(|(target, name)| is_anonymous_volume(target, name));
        container.anonymous_volumes = valid.take(ANONYMOUS_VOLUMES).collect();
    }
    status.host_ports.truncate(task.host_ports().count());
    status
}

/// Whether a reported volume may become a mount of later tasks. A user's volume has another name.
fn is_anonymous_volume(target: &str, name: &str) -> bool {
    let is_path =
        target.starts_with('/') && target.len() <= NAME && !target.contains(char::is_control);
    is_path && swarm_model::import::is_anonymous(name)
}

/// The description as it is stored. Too many labels are refused, because a part of them could be
/// missed by a constraint.
pub(super) fn description(given: &NodeDescription) -> Result<NodeDescription, ControlError> {
    let mut stored = given.clone();
    name(&mut stored.hostname);
    name(&mut stored.engine_version);
    name(&mut stored.vpn_subnet);
    name(&mut stored.platform.architecture);
    name(&mut stored.platform.os);
    stored.warnings.truncate(WARNINGS);
    for warning in &mut stored.warnings {
        sanitize(warning);
    }
    stored.held_ports.truncate(HELD_PORTS);
    stored.tunnel_keys.truncate(TUNNEL_KEYS);
    stored.ejections.truncate(swarm_model::types::Ejection::MAX);
    stored.announcements.truncate();
    stored.addresses.truncate(NodeDescription::MAX_ADDRESSES);
    stored.plugins.truncate();
    findings(&mut stored.findings);
    let rest = NodeDescription {
        plugins: Drivers::default(),
        findings: HostFindings::default(),
        warnings: Vec::new(),
        held_ports: Vec::new(),
        announcements: Announcements::default(),
        ..stored.clone()
    };
    let size = size_of(&rest);
    if size > DESCRIPTION {
        let text = format!(
            "the description of the host has about {size} bytes, at most {DESCRIPTION} are stored: does its agent have too many labels?"
        );
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    Ok(stored)
}

fn findings(found: &mut HostFindings) {
    shorten_conditions(&mut found.conditions);
    found.paths.truncate(HostFindings::MAX);
    found.silent_tunnels.truncate(HostFindings::MAX);
    found.cleartext_peers.truncate(HostFindings::MAX);
    found.dead_name_servers.truncate(HostFindings::MAX);
    found.denials.truncate(HostFindings::MAX);
    found.disks.truncate(HostFindings::MAX);
    found.ingress.truncate(HostFindings::MAX);
    found.routes.retain(|it| it.is_valid());
    found.routes.truncate(swarm_model::host_routes::MAX);
    for report in &mut found.ingress {
        sanitize(&mut report.rival);
        sanitize(&mut report.hook_error);
    }
    for denial in &mut found.denials {
        sanitize(&mut denial.source);
        sanitize(&mut denial.destination);
        sanitize(&mut denial.dns_name);
    }
    for disk in &mut found.disks {
        sanitize(&mut disk.path);
        sanitize(&mut disk.consumer);
    }
    found.unwritable.truncate(HostFindings::MAX);
    for disk in &mut found.unwritable {
        sanitize(&mut disk.path);
        sanitize(&mut disk.error);
    }
    found.logged.truncate(HostFindings::MAX);
    for fault in &mut found.logged {
        sanitize(&mut fault.text);
    }
    sanitize(&mut found.containerd_error);
    sanitize(&mut found.start_error);
}

/// A name is a cell of a table, and part of the commands that `status` advises.
fn name(text: &mut String) {
    truncate(text, NAME);
    *text = text.replace(
        |it: char| it.is_control() || ";&|$`<>'\"\\".contains(it),
        "_",
    );
}

/// Shortens a text to at most this many bytes.
fn truncate(text: &mut String, bytes: usize) {
    text.truncate(text.floor_char_boundary(bytes));
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        limits::MAX_ERROR_BYTES,
        types::{Condition, ContainerStatus, HeldPort, PortConfig},
    };

    use super::*;

    #[test]
    fn a_status_cannot_be_larger_than_its_task_needs() {
        let huge = TaskStatus {
            message: "m".repeat(1 << 20),
            err: "ü".repeat(1 << 20),
            container: Some(ContainerStatus {
                container_id: "c".repeat(1 << 20),
                ..ContainerStatus::default()
            }),
            conditions: alloc::vec![Condition::other("c".repeat(1 << 14)); 64],
            host_ports: alloc::vec![PortConfig::default(); 1 << 16],
            ..TaskStatus::default()
        };
        let stored = status(&Task::default(), huge);
        assert!(
            size_of(&stored) < 5 * MAX_ERROR_BYTES,
            "{}",
            size_of(&stored)
        );
        let usual = TaskStatus {
            err: "task: non-zero exit (1)".into(),
            ..TaskStatus::default()
        };
        assert_eq!(status(&Task::default(), usual.clone()), usual);
    }

    #[test]
    fn a_description_is_stored_up_to_a_size_or_refused() {
        let mut host = NodeDescription {
            warnings: alloc::vec!["w".repeat(1 << 16); 1000],
            held_ports: alloc::vec![HeldPort::default(); 1 << 16],
            plugins: Drivers {
                volume: alloc::vec!["p".repeat(64); 1 << 16],
                log: ["p".repeat(1 << 20)].into(),
                ..Drivers::default()
            },
            ..NodeDescription::default()
        };
        let stored = description(&host).unwrap();
        assert!(size_of(&stored) < 3 * DESCRIPTION, "{}", size_of(&stored));
        host.engine_labels = [("label".into(), "x".repeat(1 << 20))].into();
        let refused = description(&host).unwrap_err();
        assert!(refused.message.contains("too many labels"), "{refused}");
    }

    #[test]
    fn reported_texts_reach_no_terminal_and_no_shell() {
        let long = "h".repeat(1000);
        for (given, stored) in [
            ("db-1.example.com", "db-1.example.com"),
            ("büro_2", "büro_2"),
            ("a\u{1b}[2J\nb", "a_[2J_b"),
            ("a;$(id)", "a__(id)"),
            (long.as_str(), &long[..NAME]),
        ] {
            let host = NodeDescription {
                hostname: given.into(),
                ..NodeDescription::default()
            };
            assert_eq!(description(&host).unwrap().hostname, stored);
        }
        let failed = TaskStatus {
            err: "one\n\ttwo\u{1b}[2J".into(),
            ..TaskStatus::default()
        };
        assert_eq!(status(&Task::default(), failed).err, "one\n\ttwo [2J");
    }
}

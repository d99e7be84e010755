//! A node as text for people, in the form of Docker's `--pretty`.

use std::collections::BTreeMap;

use swarm_api::swarm::node::{ManagerStatus, Node, NodeDescription, NodeStatus, TlsInfo};
use swarm_model::types::is_cdi_name;

use crate::format::human;
use crate::format::text::capitalise;
use crate::format::time;

/// A node as a page of text.
pub(super) fn show(node: &Node) -> String {
    let mut lines = vec![format!("ID:\t\t\t{}", node.id)];
    if !node.spec.name.is_empty() {
        lines.push(format!("Name:\t\t\t{}", node.spec.name));
    }
    labels(&mut lines, "Labels:", &node.spec.labels);
    let joined = time::go(&node.created_at).to_lowercase();
    lines.push(format!(
        "Hostname:              \t{}\nJoined at:             \t{joined}",
        node.description.hostname
    ));
    status(&mut lines, &node.status, &node.spec.availability);
    if let Some(status) = &node.manager_status {
        manager(&mut lines, status);
    }
    description(&mut lines, &node.description);
    tls(&mut lines, &node.description.tls_info);
    lines.join("\n") + "\n"
}

fn labels(lines: &mut Vec<String>, heading: &str, labels: &BTreeMap<String, String>) {
    if !labels.is_empty() {
        lines.push(heading.to_owned());
    }
    for (key, value) in labels {
        let sign = if value.is_empty() { "" } else { "=" };
        lines.push(format!(" - {key}{sign}{value}"));
    }
}

fn status(lines: &mut Vec<String>, status: &NodeStatus, availability: &str) {
    lines.push(format!(
        "Status:\n State:\t\t\t{}",
        capitalise(&status.state)
    ));
    if !status.message.is_empty() {
        let message = capitalise(&status.message);
        lines.push(format!(" Message:              \t{message}"));
    }
    let availability = capitalise(availability);
    lines.push(format!(" Availability:         \t{availability}"));
    if !status.addr.is_empty() {
        lines.push(format!(" Address:\t\t{}", status.addr));
    }
}

fn manager(lines: &mut Vec<String>, status: &ManagerStatus) {
    let leader = if status.leader { "Yes" } else { "No" };
    lines.push(format!(
        "Manager Status:\n Address:\t\t{}\n Raft Status:\t\t{}\n Leader:\t\t{leader}",
        status.addr,
        capitalise(&status.reachability),
    ));
}

fn description(lines: &mut Vec<String>, description: &NodeDescription) {
    let (platform, engine) = (&description.platform, &description.engine);
    let cpus = description.resources.nano_cpus / 1_000_000_000;
    let memory = match description.resources.memory_bytes {
        0 => String::new(),
        bytes => human::bytes(bytes),
    };
    lines.push(format!(
        "Platform:\n Operating System:\t{}\n Architecture:\t\t{}\n\
         Resources:\n CPUs:\t\t\t{cpus}\n Memory:\t\t{memory}",
        platform.os, platform.architecture,
    ));
    devices(lines, description);
    let mut plugins: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for plugin in &engine.plugins {
        plugins.entry(&plugin.kind).or_default().push(&plugin.name);
    }
    if !plugins.is_empty() {
        lines.push("Plugins:".to_owned());
    }
    for (kind, names) in plugins {
        lines.push(format!(" {kind}:\t\t{}", names.join(", ")));
    }
    lines.push(format!("Engine Version:\t\t{}", engine.engine_version));
    labels(lines, "Engine Labels:", &engine.labels);
}

/// What the node offers to tasks. Docker has no such section.
fn devices(lines: &mut Vec<String>, description: &NodeDescription) {
    let offer = &description.devices;
    let generic = description.resources.generic_resources.iter();
    let exclusive = generic
        .filter_map(|it| it.named_resource_spec.as_ref())
        .filter(|it| is_cdi_name(&it.value))
        .map(|it| format!("{}={}", it.kind, it.value));
    let privileged = if offer.privileged { "Allowed" } else { "" };
    let rows = [
        ("Privileged", privileged.to_owned()),
        ("Shared", offer.allowed.join(", ")),
        ("Exclusive", exclusive.collect::<Vec<_>>().join(", ")),
        ("Missing", offer.missing.join(", ")),
    ];
    if rows.iter().any(|(_, value)| !value.is_empty()) {
        lines.push("Devices:".to_owned());
    }
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) {
        lines.push(format!(" {name}:\t\t{value}"));
    }
}

fn tls(lines: &mut Vec<String>, tls: &TlsInfo) {
    if !tls.trust_root.is_empty() {
        lines.push(format!(
            "TLS Info:\n TrustRoot:\n{}\n Issuer Subject:\t{}\n Issuer Public Key:\t{}",
            tls.trust_root, tls.cert_issuer_subject, tls.cert_issuer_public_key,
        ));
    }
}

//! Fields of services that a swarm does not honour. As in Docker, some are ignored and named, others are refused.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::long::scalar;

const IGNORED: &[&str] = &[
    "attach",
    "build",
    "cgroup",
    "cgroup_parent",
    "cgroupns_mode",
    "depends_on",
    "develop",
    "devices",
    "domainname",
    "external_links",
    "ipc",
    "links",
    "mac_address",
    "network_mode",
    "pid",
    "platform",
    "privileged",
    "pull_policy",
    "security_opt",
    "shm_size",
    "userns_mode",
];

/// What a service can say about its place on a network, beside aliases. The swarm chooses addresses.
const IGNORED_OF_NETWORKS: &[&str] = &[
    "gw_priority",
    "interface_name",
    "ipv4_address",
    "ipv6_address",
    "link_local_ips",
    "mac_address",
    "priority",
];

const DEPRECATED: &[(&str, &str)] = &[
    (
        "container_name",
        "Setting the container name is not supported.",
    ),
    (
        "expose",
        "Exposing ports is unnecessary - services on the same network can access each other's containers on any port.",
    ),
];

const LIMITS: &str = "Set resource limits using deploy.resources";
const REPLICAS: &str = "Set the number of tasks using deploy.replicas";

const REFUSED: &[(&str, &str)] = &[
    ("cpu_quota", LIMITS),
    ("cpu_shares", LIMITS),
    ("cpus", LIMITS),
    ("cpuset", LIMITS),
    ("mem_limit", LIMITS),
    ("mem_reservation", LIMITS),
    ("memswap_limit", LIMITS),
    ("pids_limit", LIMITS),
    ("scale", REPLICAS),
    (
        "volume_driver",
        "Instead of setting the volume driver on the service, define a volume using the top-level `volumes` option and specify the driver there.",
    ),
    (
        "volumes_from",
        "To share a volume between services, define it using the top-level `volumes` option and reference it from each service that shares it using the service-level `volumes` option.",
    ),
];

/// Removes the fields of services that are ignored, and returns the texts that name them.
pub(super) fn remove(document: &mut Value) -> Result<Vec<String>, String> {
    let services = document.get_mut("services").and_then(Value::as_object_mut);
    let mut services: Vec<_> = services
        .into_iter()
        .flat_map(|services| services.values_mut())
        .filter_map(Value::as_object_mut)
        .collect();
    let mut notes = below(&mut services);
    notes.extend(services.iter_mut().flat_map(|service| of_deploy(service)));
    let mut take = |field: &str| {
        let taken = services.iter_mut().map(|service| service.remove(field));
        taken.fold(false, |any, value| any | value.is_some())
    };
    let mut explained = |fields: &[(&str, &str)]| {
        let found = fields.iter().filter(|(field, _)| take(field));
        let texts: Vec<_> = found
            .map(|(field, why)| format!("{field}: {why}"))
            .collect();
        texts.join("\n\n")
    };
    let refused = explained(REFUSED);
    if !refused.is_empty() {
        return Err(format!(
            "Compose file contains unsupported options:\n\n{refused}\n"
        ));
    }
    let deprecated = explained(DEPRECATED);
    let ignored: Vec<&str> = IGNORED
        .iter()
        .copied()
        .filter(|field| take(field))
        .collect();
    if !ignored.is_empty() {
        let ignored = ignored.join(", ");
        notes.push(format!("Ignoring unsupported options: {ignored}\n"));
    }
    if !deprecated.is_empty() {
        notes.push(format!("Ignoring deprecated options:\n\n{deprecated}\n"));
    }
    Ok(notes)
}

/// Removes what is ignored of networks, ports and volumes, and returns the texts that name it.
fn below(services: &mut [&mut Map<String, Value>]) -> Vec<String> {
    let mut notes = Vec::new();
    for service in services {
        let networks = service.get_mut("networks").and_then(Value::as_object_mut);
        for (name, network) in networks.into_iter().flatten() {
            let Some(fields) = network.as_object_mut() else {
                continue;
            };
            let ignored = IGNORED_OF_NETWORKS.iter().copied();
            let ignored: Vec<_> = ignored
                .filter(|field| fields.remove(*field).is_some())
                .collect();
            if !ignored.is_empty() {
                let ignored = ignored.join(", ");
                notes.push(format!(
                    "Ignoring unsupported options of network {name}: {ignored}\n"
                ));
            }
        }
        for port in items(service, "ports") {
            let Some(address) = port.remove("host_ip") else {
                continue;
            };
            if address != "0.0.0.0" && address != "" {
                let (address, published) =
                    (scalar(&address), port.get("published").and_then(scalar));
                notes.push(format!(
                    "Ignoring the address {} of port {}: a published port answers on every address of every node\n",
                    address.unwrap_or_default(),
                    published.unwrap_or_default()
                ));
            }
        }
        for volume in items(service, "volumes") {
            let bind = volume.get_mut("bind").and_then(Value::as_object_mut);
            let create = bind.and_then(|bind| bind.remove("create_host_path"));
            if create.is_some_and(|create| create != false) {
                let source = volume.get("source").and_then(scalar).unwrap_or_default();
                notes.push(format!(
                    "Ignoring create_host_path: {source} must exist on every node that runs the service\n"
                ));
            }
        }
    }
    notes
}

/// Removes what is ignored of restarts and resources, and returns the texts that name it.
fn of_deploy(service: &mut Map<String, Value>) -> Vec<String> {
    let mut notes = Vec::new();
    let policy = service
        .get("deploy")
        .map(|deploy| &deploy["restart_policy"]);
    if policy.is_none_or(Value::is_null) && service.get("restart").is_some_and(|it| it == "no") {
        let note = "Ignoring restart: \"no\": tasks are restarted unless deploy.restart_policy.condition is none\n";
        notes.push(note.to_owned());
    }
    let mut ignored = Vec::new();
    for (kind, field) in [("limits", "generic_resources"), ("reservations", "pids")] {
        let deploy = service.get_mut("deploy");
        let amounts = deploy.and_then(|deploy| deploy.get_mut("resources")?.get_mut(kind));
        let removed = amounts.and_then(|amounts| amounts.as_object_mut()?.remove(field));
        ignored.extend(removed.map(|_| format!("{kind}.{field}")));
    }
    if !ignored.is_empty() {
        let ignored = ignored.join(", ");
        notes.push(format!(
            "Ignoring unsupported options of deploy.resources: {ignored}\n"
        ));
    }
    notes
}

fn items<'a>(
    service: &'a mut Map<String, Value>,
    field: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    let items = service.get_mut(field).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Removes services whose profiles are not among the `active` ones, and returns the texts that name them.
pub(super) fn remove_inactive(document: &mut Value, active: &str) -> Vec<String> {
    let active: BTreeSet<&str> = active.split(',').map(str::trim).collect();
    let mut notes = Vec::new();
    let Some(services) = document.get_mut("services").and_then(Value::as_object_mut) else {
        return notes;
    };
    services.retain(|name, service| {
        let fields = service.as_object_mut();
        let profiles = fields.and_then(|fields| fields.remove("profiles"));
        let profiles = profiles.as_ref().and_then(Value::as_array);
        let profiles: Vec<&str> = profiles
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        let wanted = profiles.is_empty() || profiles.iter().any(|name| active.contains(name));
        if !wanted {
            notes.push(format!(
                "Skipping service {name}: COMPOSE_PROFILES names none of its profiles ({})\n",
                profiles.join(", ")
            ));
        }
        wanted
    });
    notes
}

//! The executor's containers as the Engine API shows them.

use std::{collections::BTreeMap, fs, net::Ipv4Addr, path::PathBuf};

use serde_json::Value;
use swarm_agent_executor::{self as executor, Limit, Status};
use swarm_agent_net::Mac;
use swarm_api::{
    container::{Container, ContainerMount, ContainerNetwork, ContainerPaths, ContainerState},
    image::Image,
    json::parse_rfc3339,
    system::facts::{HostFacts, MissingLimits},
};
use swarm_core::{
    image::ImageReference,
    model::{Labels, Mount, MountKind, Network, NodeNetwork, PortConfig, Task},
    time::Timestamp,
};

use crate::worker::spec::{LOCAL_GATEWAY, LOCAL_PREFIX_LEN, uses_host_network};

/// Adds what the executor knows about the host.
pub(super) fn add_runtime(facts: &mut HostFacts, runtime: executor::Runtime) {
    let lacks = |limit| runtime.missing_limits.contains(&limit);
    facts.missing_limits = MissingLimits {
        memory: lacks(Limit::Memory),
        swap: lacks(Limit::Swap),
        cpu: lacks(Limit::Cpu),
        pids: lacks(Limit::Pids),
    };
    facts.containerd_version = runtime.version;
    facts.init_binary = runtime.init_binary.display().to_string();
    facts.apparmor = runtime.apparmor;
    facts.cgroup_namespace = runtime.cgroup_namespace;
    facts.warnings = runtime.warnings;
}

/// The ports of this node that lead to a container. On the node's own network there are none.
fn host_ports(task: Option<&Task>, state: &ContainerState) -> Vec<PortConfig> {
    let runs = matches!(state, ContainerState::Running { .. });
    let task = task.filter(|task| runs && !uses_host_network(task));
    let ports = task.into_iter().flat_map(Task::host_ports);
    ports.cloned().collect()
}

/// A container, with the networks of the task it belongs to.
pub(super) fn container(
    found: executor::Container,
    task: Option<&Task>,
    networks: &BTreeMap<String, Network>,
) -> Container {
    let (state, error) = state(&found.status);
    let mut spec = found.spec;
    found.effective.apply(&mut spec);
    spec.sysctls.extend(found.netns_sysctls);
    let host_ports = host_ports(task, &state);
    Container {
        id: found.id.to_string(),
        name: found.name,
        image: spec.image.clone(),
        image_id: found.image_id,
        command: found.command,
        created_at: found.created_at,
        state,
        error,
        health_plan: found.health_plan,
        health: found.health,
        labels: spec.labels.clone(),
        networks: task
            .map(|task| attachments(task, networks))
            .unwrap_or_default(),
        node_network: match task.and_then(|task| task.spec.node_network) {
            _ if found.host_network => NodeNetwork::Host,
            of_task => of_task.unwrap_or_default(),
        },
        mounts: spec.mounts.iter().map(mount).collect(),
        host_ports,
        log_path: found
            .log_path
            .map_or_else(String::new, |path| path.display().to_string()),
        resources: found.resources,
        runtime: found.isolation.runtime,
        apparmor_profile: found.isolation.apparmor_profile,
        cgroup_namespace: found.isolation.cgroup_namespace,
        log_driver: found.log_driver.unwrap_or_default(),
        entrypoint_words: found.effective.entrypoint_words,
        exposed_ports: found.effective.exposed_ports,
        image_volumes: found.effective.volumes,
        oom_killed: matches!(&found.status, Status::Exited { exit, .. } if exit.oom_killed),
        paths: paths(found.name_files, found.netns),
        spec,
    }
}

fn paths(name_files: [PathBuf; 3], netns: Option<PathBuf>) -> ContainerPaths {
    let text = |path: PathBuf| path.display().to_string();
    ContainerPaths {
        name_files: name_files.map(text),
        netns: netns.map(text).unwrap_or_default(),
        masked: &executor::MASKED_PATHS,
        read_only: &executor::READONLY_PATHS,
    }
}

/// The attachment of a running container that has an address of this node alone. Only the kernel can tell the address.
pub(super) fn on_bridge(container: &Container, network_id: String) -> Option<ContainerNetwork> {
    let ContainerState::Running { pid, .. } = container.state else {
        return None;
    };
    if !container.networks.is_empty() || container.node_network != NodeNetwork::Bridge {
        return None;
    }
    let routes = fs::read_to_string(format!("/proc/{pid}/net/fib_trie")).ok()?;
    let address = own_address(&routes)?;
    Some(ContainerNetwork {
        network: String::from("bridge"),
        network_id,
        address,
        prefix_len: LOCAL_PREFIX_LEN,
        gateway: Some(LOCAL_GATEWAY),
        mac_address: Mac::of(address).to_string(),
        aliases: Vec::new(),
    })
}

/// The first address in the kernel's routing table that belongs to an interface other than the loopback.
fn own_address(routes: &str) -> Option<Ipv4Addr> {
    let mut last = None;
    for line in routes.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse().ok();
        } else if line == "/32 host LOCAL"
            && let Some(address) = last.filter(|address: &Ipv4Addr| !address.is_loopback())
        {
            return Some(address);
        }
    }
    None
}

fn state(status: &Status) -> (ContainerState, String) {
    match status {
        Status::Created => (ContainerState::Created, String::new()),
        Status::Running { pid, started_at } => {
            let running = ContainerState::Running {
                pid: *pid,
                started_at: *started_at,
            };
            (running, String::new())
        }
        Status::Exited { started_at, exit } => {
            let exited = ContainerState::Exited {
                code: i32::try_from(exit.code).unwrap_or(-1),
                started_at: started_at.unwrap_or_default(),
                finished_at: exit.at,
            };
            (exited, exit.error.clone().unwrap_or_default())
        }
        Status::Lost { started_at } => {
            let lost = ContainerState::Exited {
                code: 255,
                started_at: *started_at,
                finished_at: *started_at,
            };
            (
                lost,
                String::from("the machine was restarted while the container ran"),
            )
        }
    }
}

fn attachments(task: &Task, networks: &BTreeMap<String, Network>) -> Vec<ContainerNetwork> {
    let of = |index: usize, attached: &swarm_core::model::Attachment| {
        let network = networks.get(attached.network.as_str());
        ContainerNetwork {
            network: network.map_or_else(
                || attached.network.to_string(),
                |network| network.spec.annotations.name.clone(),
            ),
            network_id: attached.network.to_string(),
            address: attached.address,
            prefix_len: attached.prefix_len,
            gateway: network
                .and_then(|network| network.allocation)
                .map(|allocation| allocation.gateway)
                .filter(|_| index == 0),
            mac_address: Mac::of(attached.address).to_string(),
            aliases: attached.aliases.clone(),
        }
    };
    task.attachments
        .iter()
        .enumerate()
        .map(|(index, attached)| of(index, attached))
        .collect()
}

fn mount(mount: &Mount) -> ContainerMount {
    let mut shown = ContainerMount {
        destination: mount.target.clone(),
        rw: !mount.read_only,
        ..ContainerMount::default()
    };
    match &mount.kind {
        MountKind::Bind(bind) => {
            "bind".clone_into(&mut shown.kind);
            shown.source.clone_from(&bind.source);
            let default = if bind.propagation.is_empty() {
                "rprivate"
            } else {
                ""
            };
            shown.propagation = [default, &bind.propagation].concat();
        }
        MountKind::Volume(volume) => {
            "volume".clone_into(&mut shown.kind);
            shown.name.clone_from(&volume.source);
            "local".clone_into(&mut shown.driver);
            "z".clone_into(&mut shown.mode);
        }
        MountKind::Tmpfs(_) => "tmpfs".clone_into(&mut shown.kind),
    }
    shown
}

/// An image of this node.
pub(super) fn image(found: executor::Image) -> Image {
    let reference = ImageReference::parse(&found.reference).ok();
    let tagged = reference.iter().filter(|name| name.digest().is_none());
    Image {
        tags: tagged.map(ImageReference::familiar).collect(),
        digests: reference
            .iter()
            .map(|name| format!("{}@{}", name.familiar_name(), found.manifest_digest))
            .collect(),
        id: found.config_digest,
        created_at: built_at(&found.document),
        size: found.size_bytes,
        labels: Labels::from_iter(found.labels),
        layers: found.layers,
        configuration: found.document,
    }
}

/// When an image was built. Some builders leave it out, so that equal content gives equal images.
fn built_at(configuration: &Value) -> Timestamp {
    let text = configuration.get("created").and_then(Value::as_str);
    text.and_then(parse_rfc3339).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_shows_what_isolates_containers_and_what_the_kernel_lacks() {
        use swarm_api::system::{
            facts::{Counts, SwarmInfo},
            info::Info,
        };

        let mut facts = HostFacts {
            default_runtime: String::from("crun"),
            ..HostFacts::default()
        };
        let runtime = executor::Runtime {
            apparmor: true,
            cgroup_namespace: true,
            missing_limits: [Limit::Swap].into(),
            warnings: vec![String::from("No swap limit support")],
            ..executor::Runtime::default()
        };
        add_runtime(&mut facts, runtime);
        let (swarm, counts) = (SwarmInfo::default(), Counts::new(&[], &[]));
        let info = Info::new(&facts, swarm, counts, Vec::new(), Timestamp::default());
        let options = "name=apparmor name=seccomp,profile=builtin name=cgroupns";
        assert_eq!(info.security_options.join(" "), options);
        assert_eq!((info.memory_limit, info.swap_limit), (true, false));
        assert_eq!(info.warnings.unwrap(), ["WARNING: No swap limit support"]);
        assert_eq!(info.default_runtime, "crun");
    }

    #[test]
    fn the_address_of_a_container_is_in_its_routing_table() {
        let routes = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 127.0.0.1\n        /32 host LOCAL\n     |-- 172.17.0.0\n        \
                      /16 link UNICAST\n     |-- 172.17.0.5\n        /32 host LOCAL\n";
        assert_eq!(own_address(routes), Some([172, 17, 0, 5].into()));
        assert_eq!(
            own_address("Main:\n     |-- 127.0.0.1\n        /32 host LOCAL\n"),
            None
        );
    }

    #[test]
    fn images_have_the_names_that_docker_shows() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let image = |reference: String| {
            image(executor::Image {
                reference,
                manifest_digest: digest.clone(),
                config_digest: String::new(),
                size_bytes: 0,
                labels: BTreeMap::new(),
                exposed_ports: Vec::new(),
                layers: Vec::new(),
                document: Value::Null,
            })
        };
        let tagged = image(String::from("docker.io/library/web:1"));
        assert_eq!(tagged.tags, ["web:1"]);
        assert_eq!(tagged.digests, [format!("web@{digest}")]);
        let pinned = image(format!("host:5000/a/web@{digest}"));
        assert_eq!(pinned.tags, [""; 0]);
        assert_eq!(pinned.digests, [format!("host:5000/a/web@{digest}")]);
    }
}

//! The executor's containers as the Engine API shows them.

use std::{collections::BTreeMap, path::PathBuf};

use swarm_agent_core::worker::uses_host_network;
use swarm_agent_executor::{self as executor, Status};
use swarm_agent_net::Mac;
use swarm_api::container::{
    Container, ContainerMount, ContainerNetwork, ContainerPaths, ContainerState, TASK_ID_LABEL,
};
use swarm_model::assignments::Assignments;
use swarm_model::sub_interface::Parent;
use swarm_model::types::{Mount, MountKind, NodeNetwork, PortConfig, Task, TaskState};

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
    assigned: &Assignments,
) -> Container {
    let (state, error) = state(&found.status);
    let mut spec = found.spec;
    found.effective.apply(&mut spec);
    spec.sysctls.extend(found.netns_sysctls);
    let host_ports = host_ports(task, &state);
    // The stored assignments lack a new task while the disk is full.
    let is_wanted = spec.labels.contains_key(TASK_ID_LABEL)
        && task.is_none_or(|it| it.desired_state < TaskState::Shutdown);
    let is_prepared = is_wanted && state == ContainerState::Created;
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
        networks: task.map_or_default(|task| attachments(task, assigned)),
        network_ids: BTreeMap::new(),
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
        host_access: found.host_access,
        entrypoint_words: found.effective.entrypoint_words,
        exposed_ports: found.effective.exposed_ports,
        image_volumes: found.effective.volumes,
        oom_killed: found.oom_killed,
        paths: paths(found.name_files, found.netns),
        is_prepared,
        standalone: None,
        spec,
    }
}

fn paths(name_files: [PathBuf; 3], netns: Option<PathBuf>) -> ContainerPaths {
    let text = |path: PathBuf| path.display().to_string();
    ContainerPaths {
        name_files: name_files.map(text),
        netns: netns.map_or_default(text),
        masked: &executor::MASKED_PATHS,
        read_only: &executor::READONLY_PATHS,
    }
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

fn attachments(task: &Task, assigned: &Assignments) -> Vec<ContainerNetwork> {
    let of = |index: usize, attached: &swarm_model::types::Attachment| {
        let network = assigned.network(&attached.network);
        let parent = network.and_then(|it| Parent::of(it.id.as_str(), &it.spec));
        let is_routed = parent.is_some_and(|it| it.mode.is_routed());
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
                .filter(|_| index == 0 && !is_routed),
            mac_address: if network
                .is_some_and(|it| it.spec.driver.shares_mac() || it.spec.driver.plugin().is_some())
            {
                String::new()
            } else {
                Mac::of(attached.address).to_string()
            },
            aliases: attached.aliases.clone(),
            ipv6: network.and_then(|it| attached.ipv6_link(it)),
            plugin_endpoint: None,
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
            volume.driver.name().clone_into(&mut shown.driver);
            "z".clone_into(&mut shown.mode);
        }
        MountKind::Tmpfs(_) => "tmpfs".clone_into(&mut shown.kind),
    }
    shown
}

//! Converts store objects to the items of an assignment set.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::net::Ipv4Addr;

use swarm_model::{
    assignments::{
        Assignment, EndpointInfo, FileInfo, Peer, ProtectedPort, ServiceInfo, VolumeInfo,
    },
    devices, exposure,
    id::{ID_LEN, NetworkId, NodeId, ServiceId},
    image_reference::ImageReference,
    labels::{
        in_force, in_force_for_agents, policy, policy_with_domains, traffic, volume::AUTO_LEVEL,
    },
    local_images,
    spec_templates::Context,
    store::{ObjectId, Store},
    types::{
        Annotations, Archive, Attachment, ConditionKind, ContainerSpec, EndpointMode, Meta,
        MovePhase, MoveRetry, Network, Node, NodeState, PortConfig, PublishMode, Service,
        StoredFile, Task, TaskSpec, TaskState, Volume, VolumeData, VolumePolicy,
    },
    volumes::{is_stateless, mounted, with_inherited_mounts},
};

/// Digits of a container's ID that Docker shows and resolves.
const SHORT_ID_LEN: usize = 12;
/// The most ports of a task that keep their target. Each takes an entry of a map that policies share.
const MAX_FORMER_TARGETS: usize = 64;

/// The tasks that a node has to know.
pub(super) fn tasks<'s>(store: &'s Store, node: &NodeId) -> impl Iterator<Item = &'s Task> {
    let all = store.tasks_of_node(node);
    all.filter(|task| task.status.state >= TaskState::Assigned)
}

/// A task as its node gets it. The mark of a canary is left out, because a promotion sends no task again.
pub(super) fn task(task: &Task) -> Assignment {
    Assignment::Task(Task {
        is_canary: false,
        ..with_inherited_mounts(task)
    })
}

/// The secrets and configs of the node's tasks. A task that has ended needs them no more.
pub(super) fn files<'s>(store: &'s Store, node: &NodeId) -> impl Iterator<Item = &'s StoredFile> {
    let live = store.tasks_of_node(node).filter(|task| is_live(task));
    let references = live.flat_map(|task| task.spec.container.files());
    references.filter_map(|(kind, reference)| store.file(kind, &reference.file))
}

/// A secret or config as a node gets it.
pub(super) fn file(file: &StoredFile) -> Assignment {
    Assignment::File(FileInfo {
        id: file.id.clone(),
        data: file.spec.data.clone(),
        is_template: file.spec.is_template,
        has_driver: file.spec.driver.is_some(),
    })
}

/// The volumes that a node has a part in, those that all nodes are asked for, and the shares that
/// its tasks must not create as directories.
pub(super) fn volumes<'s>(store: &'s Store, node: &'s NodeId) -> impl Iterator<Item = VolumeInfo> {
    let searched = store.volumes_of_node(&NodeId::default());
    let live = store.tasks_of_node(node).filter(|task| is_live(task));
    let shares = live
        .flat_map(mounted)
        .filter_map(|it| store.volume(&it.name));
    let shares = shares.filter(|it| it.data == VolumeData::Shared && it.policy().requires_home());
    let description = store.node(node).and_then(|node| node.description.as_ref());
    let knows_auto = description.is_some_and(|description| description.feature_level >= AUTO_LEVEL);

    store
        .volumes_of_node(node)
        .chain(searched)
        .chain(shares)
        .map(move |volume| {
            let mut volume = Volume {
                meta: Meta::default(),
                search: Vec::new(),
                retry: MoveRetry::default(),
                message: String::new(),
                backup: volume.is_backed_up().then(|| {
                    Box::new(Archive {
                        is_covered: true,
                        ..Archive::default()
                    })
                }),
                restored_at: None,
                awaits_restore: false,
                ..volume.clone()
            };
            // An agent of 0.6.0 cannot read `auto`. The leader keeps its tasks with their data.
            for user in volume.users.iter_mut().filter(|_| !knows_auto) {
                if user.policy == VolumePolicy::Auto {
                    user.policy = VolumePolicy::Prefer;
                }
            }
            if let Some(recheck) = &mut volume.recheck {
                recheck.nodes.retain(|asked| asked == node);
                recheck.later.clear();
            }
            let mut tasks = Vec::new();
            let is_automatic =
                (volume.standby.as_ref()).is_some_and(|standby| standby.is_automatic);
            let mut is_target = volume.cycle_to(node).is_some() && !is_automatic;
            if let Some(moving) = &mut volume.moving {
                moving.done_bytes = 0;
                is_target = moving.target == *node && moving.phase == MovePhase::Copying;
            }
            if is_target {
                let mounts = |task: &&Task| mounted(task).iter().any(|it| it.name == volume.name);
                let live = store.tasks_of_node(&volume.node).filter(|it| is_live(it));
                let running = live.filter(|task| task.status.state == TaskState::Running);
                for task in running.filter(mounts) {
                    tasks.push(with_current_credentials(store, task));
                    tasks.extend(with_next_image(store, task).filter(|_| volume.moving.is_some()));
                }
            }
            let tasks = tasks.into_iter().map(for_pull).collect();
            VolumeInfo { volume, tasks }
        })
}

/// The task for a node that only pulls its image: its name, its image and the credentials.
fn for_pull(task: Task) -> Task {
    Task {
        id: task.id,
        service: task.service,
        service_annotations: Annotations {
            name: task.service_annotations.name,
            ..Annotations::default()
        },
        slot: task.slot,
        node: task.node,
        spec: TaskSpec {
            container: ContainerSpec {
                image: task.spec.container.image,
                registry_auth: task.spec.container.registry_auth,
                ..ContainerSpec::default()
            },
            local_image: task.spec.local_image,
            ..TaskSpec::default()
        },
        ..Task::default()
    }
}

/// The task as its replacement would be, if an unfinished update gives that another image.
fn with_next_image(store: &Store, task: &Task) -> Option<Task> {
    let next = &store.service(&task.service)?.serving_spec().task;
    let is_same = next.container.image == task.spec.container.image
        && next.local_image == task.spec.local_image;
    (!is_same).then(|| Task {
        spec: next.clone(),
        ..task.clone()
    })
}

/// The task with its service's registry credentials, whose renewal replaces no task. The credentials
/// of an update to another registry must not reach the task's.
fn with_current_credentials(store: &Store, task: &Task) -> Task {
    let registry = |image: &str| Some(String::from(ImageReference::parse(image).ok()?.domain()));
    let mut task = task.clone();
    let own = &mut task.spec.container;
    if let Some(current) = store
        .service(&task.service)
        .map(|it| &it.spec.task.container)
        && !current.registry_auth.is_empty()
        && registry(&current.image) == registry(&own.image)
    {
        own.registry_auth.clone_from(&current.registry_auth);
    }
    task
}

/// The networks that the node's tasks, its standalone containers and the mesh use.
pub(super) fn networks_of(store: &Store, node: &NodeId) -> BTreeSet<NetworkId> {
    let live = store.tasks_of_node(node).filter(|task| is_live(task));
    let standalone = store.node(node).into_iter().flat_map(Node::attachments);
    let attachments = live.flat_map(|task| &task.attachments).chain(standalone);
    let ingress = store.ingress_network().map(|ingress| &ingress.id);
    let all = attachments.map(|attachment| &attachment.network);
    all.chain(ingress)
        .filter(|id| store.network(id).is_some_and(Network::is_allocated))
        .cloned()
        .collect()
}

/// The services of the node's tasks, whose labels have their policies and allow-lists.
pub(super) fn services_on(store: &Store, node: &NodeId) -> BTreeSet<ServiceId> {
    // A task that has ended stays, and so its end costs no delta.
    tasks(store, node)
        .map(|task| task.service.clone())
        .collect()
}

/// The network as nodes see it. The allocator's cursor, and with it the version, changes with each
/// address and means nothing to them, and so does the pool of an IPAM plugin.
pub(super) fn network(network: &Network) -> Assignment {
    let mut network = network.clone();
    network.meta = Meta {
        created_at: network.meta.created_at,
        ..Meta::default()
    };
    if let Some(allocation) = &mut network.allocation {
        allocation.next_host = 0;
    }
    network.plugins.pool = None;
    network.plugins.error.clear();
    Assignment::Network(network)
}

fn is_live(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
}

/// What other nodes need to know about an address and the object that has it.
pub(super) fn endpoint(
    store: &Store,
    network: &Network,
    address: Ipv4Addr,
    holder: &ObjectId,
) -> Option<EndpointInfo> {
    match holder {
        ObjectId::Task(id) => {
            let task = store.task(id).filter(|task| is_live(task))?;
            let node = store.node(&task.node);
            let node = node.filter(|node| is_up(node) || serves_unattended(task, node))?;
            let service = store
                .service(&task.service)
                .filter(|_| network.spec.ingress);
            Some(EndpointInfo {
                former_targets: service.map_or_default(|service| former_targets(service, task)),
                ..task_endpoint(task, node, network, address)
            })
        }
        ObjectId::Node(id) => {
            let node = store.node(id).filter(|node| is_up(node))?;
            Some(node_endpoint(node, network, address))
        }
        ObjectId::Cluster(_)
        | ObjectId::Service(_)
        | ObjectId::Network(_)
        | ObjectId::File(..)
        | ObjectId::Volume(_)
        | ObjectId::Bans(_)
        | ObjectId::User(_)
        | ObjectId::Release(_)
        | ObjectId::Revision(_) => None,
    }
}

fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

/// Whether a task with data keeps its traffic without an agent, because no replacement runs. The
/// others get none: their node no longer learns of new endpoints.
fn serves_unattended(task: &Task, node: &Node) -> bool {
    let has_data = !is_stateless(&task.spec.container) || !task.inherited_volumes.is_empty();
    node.runs_unattended()
        && task.is_wanted()
        && task.status.state == TaskState::Running
        && task.slot != 0
        && has_data
}

fn is_reachable(store: &Store, node: &Node) -> bool {
    let mut tasks = store.tasks_of_node(&node.id);
    is_up(node) || tasks.any(|task| serves_unattended(task, node))
}

/// The node's own address, or that of one of its standalone containers.
fn node_endpoint(node: &Node, network: &Network, address: Ipv4Addr) -> EndpointInfo {
    let mut endpoint = EndpointInfo {
        network: network.id.clone(),
        address,
        node: node.id.clone(),
        ..EndpointInfo::default()
    };
    let mut containers = node.containers_on(&network.id);
    if let Some((container, attachment)) = containers.find(|(_, it)| it.address == address) {
        let task = container.id.get(..ID_LEN).and_then(|id| id.parse().ok());
        endpoint.task = Some(task.unwrap_or_default());
        endpoint.names = [&container.names[..], &attachment.aliases].concat();
        endpoint.serving = true;
        endpoint.ipv6 = attachment.ipv6.map(|it| it.address);
        endpoint.has_net_admin = container.has_net_admin;
    }
    endpoint
}

fn task_endpoint(task: &Task, node: &Node, network: &Network, address: Ipv4Addr) -> EndpointInfo {
    let mut names = own_names(task, node);
    let serving = task.status.state == TaskState::Running;
    let container = task.status.container.as_ref();
    let unhealthy = container.is_some_and(|container| container.unhealthy);
    let is_gone = task.status.has(ConditionKind::ProcessGone);
    let draining = task.draining || !task.is_wanted() || unhealthy || is_gone;
    let health_unknown = serving && !draining && task.status.has(ConditionKind::HealthUnknown);
    let mode = task.endpoint.as_ref().map(|endpoint| endpoint.spec.mode);
    if mode == Some(EndpointMode::DnsRoundRobin) && serving && !draining {
        // For the aliases that an update has taken from the service.
        let mut attachments = task.attachments.iter();
        let here = attachments.find(|found| found.network == network.id);
        names.extend(
            here.into_iter()
                .flat_map(|found| found.aliases.iter().cloned()),
        );
    }
    let discoverable = task.status.state == TaskState::Starting
        && !draining
        && container.is_some_and(|container| container.no_health_check);
    EndpointInfo {
        network: network.id.clone(),
        address,
        node: task.node.clone(),
        task: Some(task.id.clone()),
        service: Some(task.service.clone()),
        names,
        serving,
        draining: draining || health_unknown,
        health_unknown,
        stopping: serving && draining && !unhealthy && !is_gone,
        weight: traffic::weight(&node.spec.annotations.labels).unwrap_or(1),
        discoverable,
        ipv6: None, // that of its host number
        has_net_admin: devices::has_net_admin(&task.spec.container),
        former_targets: Vec::new(),
    }
}

/// The task's ports in the routing mesh that its service now leads to another target.
fn former_targets(service: &Service, task: &Task) -> Vec<PortConfig> {
    let endpoints = service.endpoint.as_ref().zip(task.endpoint.as_ref());
    let Some((current, own)) = endpoints.filter(|(current, own)| current.ports != own.ports) else {
        return Vec::new();
    };

    let is_meshed = |port: &&PortConfig| port.publish_mode == PublishMode::Ingress;
    let current = current.ports.iter().filter(is_meshed);
    let targets: BTreeMap<_, _> = current
        .map(|port| (port.published(), port.target_port))
        .collect();
    let has_moved = |port: &&PortConfig| {
        let target = targets.get(&port.published());
        target.is_some_and(|target| *target != port.target_port)
    };
    let own = own.ports.iter().filter(is_meshed);
    own.filter(has_moved)
        .take(MAX_FORMER_TARGETS)
        .cloned()
        .collect()
}

/// The container's name, its hostname and its short ID, which is the default hostname.
fn own_names(task: &Task, node: &Node) -> Vec<String> {
    let context = node.description.as_ref().map(|node| Context { task, node });
    let hostname = context.and_then(|context| context.hostname().ok());
    // The ID is known from Ready on, which would cost every node of the network another delta.
    let container = task.status.container.as_ref();
    let container = container.filter(|_| task.status.state >= TaskState::Starting);
    let short_id = container.and_then(|container| container.container_id.get(..SHORT_ID_LEN));
    let names = [
        Some(task.container_name()),
        hostname.filter(|name| !name.is_empty()),
        short_id.map(String::from),
    ];
    names.into_iter().flatten().collect()
}

/// A service as a node sees it that carries these networks.
pub(super) fn service(service: &Service, carried: impl Fn(&NetworkId) -> bool) -> ServiceInfo {
    let endpoint = service.endpoint.clone().unwrap_or_default();
    let mut virtual_ips: Vec<Attachment> = endpoint.virtual_ips;
    let mut dnsrr_networks = service.serving_spec().task.networks.clone();
    if endpoint.spec.mode == EndpointMode::Vip {
        dnsrr_networks.retain(|config| {
            let mut vips = virtual_ips.iter();
            vips.any(|vip| vip.network == config.network && !vip.has_address())
        });
    }
    virtual_ips.retain(|attachment| attachment.has_address() && carried(&attachment.network));
    ServiceInfo {
        id: service.id.clone(),
        name: service.spec.annotations.name.clone(),
        mode: endpoint.spec.mode,
        virtual_ips,
        ports: endpoint.ports,
        labels: in_force_for_agents(service),
        policy_with_domains: policy_with_domains(service),
        label_digests: policy::digests(&service.spec.annotations.labels),
        per_packet: traffic::is_per_packet(&service.spec.annotations.labels),
        stack: service.spec.annotations.stack().into(),
        dnsrr_networks,
        local_images: local_images::needed_by(service).cloned().collect(),
        sleep: service.sleep.clone(),
        removed: false,
        former: Vec::new(),
    }
}

fn publishes(service: &Service, mode: PublishMode) -> bool {
    let mut ports = service.endpoint.iter().flat_map(|found| &found.ports);
    ports.any(|port| port.publish_mode == mode)
}

/// Whether every node needs the service: it publishes ports through the mesh, nodes judge what they
/// send to its ports, or any node may have the last copy of its image.
pub(super) fn is_published(service: &Service) -> bool {
    publishes(service, PublishMode::Ingress)
        || has_protected_ports(service)
        || local_images::needed_by(service).next().is_some()
}

/// Whether the service has `mode=host` ports and a policy for them.
pub(super) fn has_protected_ports(service: &Service) -> bool {
    publishes(service, PublishMode::Host) && {
        let protected = policy::Protected {
            labels: &in_force(service),
            ..(&service.spec.annotations).into()
        };
        policy::Policy::incoming(Some(protected), None).is_some()
    }
}

fn protected_ports(store: &Store, node: &NodeId) -> Vec<ProtectedPort> {
    let is_protected = |task: &&Task| {
        task.host_ports().next().is_some()
            && is_live(task)
            && (store.service(&task.service)).is_some_and(has_protected_ports)
    };
    let tasks = store.tasks_of_node(node).filter(is_protected);
    let ports = tasks.flat_map(|task| {
        task.host_ports().map(|port| ProtectedPort {
            service: task.service.clone(),
            port: port.clone(),
        })
    });
    ports.collect()
}

/// A node as the others see it; `None` if packets cannot be sent to it.
pub(super) fn peer(store: &Store, node: &Node) -> Option<Peer> {
    this_node(store, node).filter(|_| is_reachable(store, node))
}

/// The same for the node itself. It needs that also while it counts as down, to know what to encrypt.
pub(super) fn this_node(store: &Store, node: &Node) -> Option<Peer> {
    let description = node.description.as_ref();
    let settings = exposure::Settings::of(store);
    Some(Peer {
        node: node.id.clone(),
        hostname: description.map_or_default(|found| found.hostname.clone()),
        data_path_addr: node.status.data_path_addr?,
        feature_level: description.map_or_default(|found| found.feature_level),
        tunnel_keys: description.map_or_default(|found| found.tunnel_keys.clone()),
        tunnel_port: settings.tunnel_port,
        exposure: settings.exposure(node),
        announcements: description.map_or_default(|found| found.announcements.clone()),
        addresses: description.map_or_default(|found| found.addresses.clone()),
        protected_ports: protected_ports(store, &node.id),
    })
}

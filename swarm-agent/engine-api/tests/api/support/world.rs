//! What the fakes share: the objects of a small cluster, with the names and addresses of the
//! captured one.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use swarm_api::{
    container::{Container, ContainerNetwork, ContainerState, TASK_ID_LABEL},
    logs::LogLine,
    system::{
        events::Event,
        facts::{Membership, MembershipState},
    },
    volume::NodeVolume,
};
use swarm_model::{
    id::{NetworkId, NodeId, Random, ServiceId, TaskId},
    store::{Store, Transaction},
    time::Timestamp,
    types::{
        Annotations, Attachment, Availability, Cluster, ClusterSpec, ContainerStatus, Endpoint,
        FeatureLevel, Labels, ManagerStatus, Meta, Network, NetworkAllocation, NetworkSpec, Node,
        NodeDescription, NodeSpec, NodeState, NodeStatus, NodeTls, Platform, Reachability,
        Resources, Role, RootCa, Service, ServiceMode, Subnet, Task, TaskState, TaskStatus,
        Version,
    },
};

pub(crate) const MANAGER: &str = "mkofyoqjyt1uf1y80h4ebumep";
pub(crate) const WORKER: &str = "i1qd51qbu1z18vv80hdrngym7";
pub(crate) const INGRESS: &str = "i0bnuuq8tb37unp32mbxupwgu";
pub(crate) const WORKER_TOKEN: &str =
    "SWMTKN-1-1evo6dkhiee8qojaypiapnmhhabkknonx2gplf8dt71ira8i0p-7b3f1adt12x969emcm6z0n5bu";
pub(crate) const MANAGER_TOKEN: &str =
    "SWMTKN-1-1evo6dkhiee8qojaypiapnmhhabkknonx2gplf8dt71ira8i0p-5f0kig8of1ytj15ubq0wg18cs";

#[derive(Default)]
pub(crate) struct World(Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) membership: Membership,
    pub(crate) index: u64,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) unlock_key: Option<swarm_model::autolock::SecretKey>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) services: BTreeMap<ServiceId, Service>,
    pub(crate) tasks: BTreeMap<TaskId, Task>,
    pub(crate) networks: BTreeMap<NetworkId, Network>,
    /// Secrets and configs.
    pub(crate) files: Store,
    pub(crate) log: Vec<LogLine>,
    pub(crate) volumes: Vec<NodeVolume>,
    /// What happened in the cluster.
    pub(crate) changes: Vec<Event>,
    /// What the host was asked to do, for assertions.
    pub(crate) asked: Vec<String>,
    /// How often containers were measured.
    pub(crate) samples: u64,
    /// The container engine does not respond.
    pub(crate) containers_fail: bool,
    /// What users may do, by the fingerprints of their certificates.
    pub(crate) grants: BTreeMap<String, swarm_model::requests::Grant>,
    pub(crate) users: Vec<swarm_model::types::User>,
    /// No user can be checked.
    pub(crate) is_leaderless: bool,
    made: u64,
}

pub(crate) fn now() -> Timestamp {
    let since_epoch = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap())
}

impl World {
    /// A host outside any swarm.
    pub(crate) fn fresh() -> Self {
        Self::default()
    }

    /// The manager of a swarm of two nodes.
    pub(crate) fn manager() -> Self {
        let world = Self::default();
        world.lock().become_manager();
        world
    }

    /// A worker of that swarm.
    pub(crate) fn worker() -> Self {
        let world = Self::default();
        world.lock().membership = Membership {
            state: MembershipState::Active,
            node_id: WORKER.parse().unwrap(),
            node_addr: Some("10.99.0.13".parse().unwrap()),
            managers: vec![(MANAGER.parse().unwrap(), "10.99.0.12:2377".parse().unwrap())],
            ..Membership::default()
        };
        world
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

fn node(id: &str, hostname: &str, address: &str, role: Role) -> Node {
    Node {
        id: id.parse().unwrap(),
        meta: Meta::default(),
        spec: NodeSpec {
            annotations: Annotations::default(),
            role,
            availability: Availability::Active,
        },
        description: Some(NodeDescription {
            hostname: hostname.to_owned(),
            platform: Platform {
                architecture: "x86_64".to_owned(),
                os: "linux".to_owned(),
            },
            resources: Resources {
                nano_cpus: 2_000_000_000,
                memory_bytes: 25_276_510_208,
            },
            engine_version: "0.1.0".to_owned(),
            feature_level: swarm_model::feature_level::CURRENT,
            engine_labels: Labels::new(),
            warnings: Vec::new(),
            tls: tls(),
            ..NodeDescription::default()
        }),
        status: NodeStatus {
            state: NodeState::Ready,
            addr: Some(address.parse().unwrap()),
            ..NodeStatus::default()
        },
        manager: (role == Role::Manager).then(|| ManagerStatus {
            raft_id: 1,
            addr: format!("{address}:2377").parse().unwrap(),
            leader: true,
            reachability: Reachability::Reachable,
        }),
        attachment: None,
        containers: Vec::new(),
    }
}

pub(crate) fn tls() -> NodeTls {
    NodeTls {
        trust_root: "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n".to_owned(),
        issuer_subject: vec![0x30, 0x13],
        issuer_public_key: vec![0x30, 0x59],
    }
}

/// Random bytes for identifiers.
pub(crate) struct OsRandom;

impl Random for OsRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        getrandom::fill(bytes).unwrap();
    }
}

impl State {
    /// Applies a change of secrets or configs.
    pub(crate) fn commit(&mut self, transaction: Transaction) {
        self.index += 1;
        self.files.apply(self.index, transaction).unwrap();
    }

    /// The next Raft index as an object's metadata.
    pub(crate) fn written(&mut self, earlier: Option<Meta>) -> Meta {
        self.index += 1;
        let now = now();
        Meta {
            version: Version(self.index),
            created_at: earlier.map_or(now, |meta| meta.created_at),
            updated_at: now,
            older_spec: None,
        }
    }

    /// A new identifier's text.
    pub(crate) fn new_id(&mut self) -> String {
        self.made += 1;
        // Spread over the first characters so that short forms differ.
        let digits = "0123456789abcdefghijklmnopqrstuvwxyz".as_bytes();
        let mut number = self.made.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut text = String::new();
        for position in 0..25 {
            text.push(char::from(digits[usize::try_from(number % 36).unwrap()]));
            number = number / 36 + self.made * (position + 7);
        }
        text
    }

    pub(crate) fn become_manager(&mut self) {
        self.membership = Membership {
            state: MembershipState::Active,
            node_id: MANAGER.parse().unwrap(),
            node_addr: Some("10.99.0.12".parse().unwrap()),
            control_available: true,
            manager: true,
            managers: vec![(MANAGER.parse().unwrap(), "10.99.0.12:2377".parse().unwrap())],
            ..Membership::default()
        };
        for mut node in [
            node(MANAGER, "refnode2", "10.99.0.12", Role::Manager),
            node(WORKER, "refnode3", "10.99.0.13", Role::Worker),
        ] {
            node.meta = self.written(None);
            self.nodes.insert(node.id.clone(), node);
        }
        let meta = self.written(None);
        self.cluster = Some(Cluster {
            id: "29bduu0g0mbf6xtrwr1kqvpla".parse().unwrap(),
            meta,
            spec: ClusterSpec::default(),
            root_ca: RootCa {
                cert_pem: tls().trust_root,
                key_pem: String::new(),
                cert_digest: String::new(),
                issuer: swarm_model::types::CertificateIssuer::default(),
                worker_secret: String::new(),
                manager_secret: String::new(),
                rotation: None,
            },
            lock: swarm_model::autolock::ManagerLock::default(),
            removed: swarm_model::types::RemovedNodes::default(),
            holders: Vec::new(),
            backups: None,
            removed_networks: Vec::new(),
            default_address_pools: Vec::new(),
            subnet_size: 24,
            data_path_port: 4789,
            tunnel_port: None,
            encrypts_since: None,
            next_vni: 4097,
            user_root: None,
            next_dynamic_port: 30000,
            feature_level: FeatureLevel::default(),
        });
        self.add_ingress();
    }

    pub(crate) fn add_ingress(&mut self) {
        let ingress = NetworkSpec {
            annotations: Annotations {
                name: "ingress".to_owned(),
                labels: Labels::new(),
            },
            driver: "overlay".into(),
            ingress: true,
            ..NetworkSpec::default()
        };
        self.add_network(INGRESS, ingress);
    }

    pub(crate) fn add_network(&mut self, id: &str, spec: NetworkSpec) -> NetworkId {
        let number = u8::try_from(self.networks.len()).unwrap();
        let network = Network {
            id: id.parse().unwrap(),
            meta: self.written(None),
            spec,
            allocation: Some(NetworkAllocation {
                vni: 4096 + u32::from(number),
                subnet: Subnet {
                    address: [10, 0, number, 0].into(),
                    prefix_len: 24,
                },
                gateway: [10, 0, number, 1].into(),
                next_host: 2,
                ipv6: None,
            }),
            ..Network::default()
        };
        let id = network.id.clone();
        self.networks.insert(id.clone(), network);
        id
    }

    /// Makes the tasks of a service what its specification says, at once.
    pub(crate) fn reconcile(&mut self, id: &ServiceId) {
        let service = self.services[id].clone();
        let replicas = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
            ServiceMode::Global | ServiceMode::GlobalJob => 1,
        };
        self.tasks.retain(|_, task| {
            task.service != *id
                || (task.slot <= replicas && task.spec_version == service.spec_version)
        });
        for slot in 1..=replicas {
            let exists = self
                .tasks
                .values()
                .any(|task| task.service == *id && task.slot == slot);
            if !exists {
                self.add_task(&service, slot);
            }
        }
    }

    fn add_task(&mut self, service: &Service, slot: u64) {
        let meta = self.written(None);
        let task = Task {
            id: self.new_id().parse().unwrap(),
            meta,
            spec: service.spec.task.clone(),
            spec_version: service.spec_version,
            service: service.id.clone(),
            service_annotations: service.spec.annotations.clone(),
            slot,
            node: MANAGER.parse().unwrap(),
            status: TaskStatus {
                timestamp: now(),
                state: TaskState::Running,
                message: "started".to_owned(),
                container: Some(ContainerStatus {
                    container_id: format!("{:0>64x}", self.made),
                    pid: 4711,
                    ..ContainerStatus::default()
                }),
                ..TaskStatus::default()
            },
            desired_state: service.spec.mode.goal(),
            attachments: vec![Attachment {
                network: INGRESS.parse().unwrap(),
                address: [10, 0, 0, 10 + u8::try_from(slot).unwrap()].into(),
                prefix_len: 24,
                aliases: Vec::new(),
                ipv6: None,
            }],
            endpoint: service.endpoint.clone(),
            job_iteration: service.job_status.map(|job| job.iteration),
            ..Task::default()
        };
        self.tasks.insert(task.id.clone(), task);
    }

    /// What the allocator would decide.
    pub(crate) fn endpoint(service: &Service) -> Endpoint {
        let spec = service.spec.endpoint.clone().unwrap_or_default();
        let virtual_ips = service.spec.task.networks.iter().map(|network| Attachment {
            network: network.network.clone(),
            address: [10, 0, 1, 2].into(),
            prefix_len: 24,
            aliases: Vec::new(),
            ipv6: None,
        });
        Endpoint {
            ports: spec.ports.clone(),
            virtual_ips: virtual_ips.collect(),
            spec,
        }
    }

    /// Containers of the tasks on this node.
    pub(crate) fn containers(&self) -> Vec<Container> {
        let of_task = |task: &Task| {
            let started_at = Timestamp(now().0 - 11_000_000_000);
            Container {
                id: task.status.container.as_ref().unwrap().container_id.clone(),
                name: format!(
                    "{}.{}.{}",
                    task.service_annotations.name, task.slot, task.id
                ),
                image: task.spec.container.image.clone(),
                image_id: "sha256:2414600c5d61".to_owned(),
                command: task.spec.container.args.clone(),
                created_at: started_at,
                state: ContainerState::Running {
                    pid: 4711,
                    started_at,
                },
                labels: Labels::from([(TASK_ID_LABEL.to_owned(), task.id.to_string())]),
                networks: task
                    .attachments
                    .iter()
                    .map(|attachment| ContainerNetwork {
                        network: "ingress".to_owned(),
                        network_id: attachment.network.to_string(),
                        address: attachment.address,
                        prefix_len: attachment.prefix_len,
                        gateway: None,
                        mac_address: "02:42:0a:00:00:0b".to_owned(),
                        aliases: Vec::new(),
                        ipv6: None,
                        plugin_endpoint: None,
                    })
                    .collect(),
                ..Container::default()
            }
        };
        self.tasks.values().map(of_task).collect()
    }
}

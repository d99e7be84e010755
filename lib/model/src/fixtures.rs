//! Builders and a seeded random source, for the tests of this crate and of both cores.

#![allow(dead_code, reason = "each crate uses a part")]

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    id::{NetworkId, NodeId, Random},
    time::Timestamp,
    types::{
        Annotations, Availability, EndpointSpec, FileSpec, Meta, NetworkAttachmentConfig,
        NetworkSpec, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, Platform, PortConfig,
        Protocol, PublishMode, Resources, Role, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus,
    },
};

/// SplitMix64: the same numbers in every run.
#[derive(Debug)]
pub(crate) struct SeededRandom(u64);

impl SeededRandom {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

impl Random for SeededRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        for byte in bytes {
            *byte = self.next().to_le_bytes()[0];
        }
    }
}

/// An identifier that reads like `name000...`.
pub(crate) fn id<T: core::str::FromStr>(name: &str) -> T
where
    T::Err: core::fmt::Debug,
{
    format!("{name:0<25}").parse().unwrap()
}

/// A ready node with that name.
pub(crate) fn node(name: &str) -> Node {
    Node {
        id: id::<NodeId>(name),
        meta: Meta::default(),
        spec: NodeSpec {
            annotations: Annotations::default(),
            role: Role::Worker,
            availability: Availability::Active,
        },
        description: Some(NodeDescription {
            hostname: name.to_string(),
            platform: Platform {
                architecture: String::from("x86_64"),
                os: String::from("linux"),
            },
            resources: Resources {
                nano_cpus: 4_000_000_000,
                memory_bytes: 8 << 30,
            },
            feature_level: swarm_model::feature_level::CURRENT,
            ..NodeDescription::default()
        }),
        status: NodeStatus {
            state: NodeState::Ready,
            ..NodeStatus::default()
        },
        manager: None,
        attachment: None,
        containers: Vec::new(),
    }
}

/// A replicated service.
pub(crate) fn service_spec(name: &str, replicas: u64) -> ServiceSpec {
    ServiceSpec::replicated(name, "nginx:1", replicas)
}

/// Seconds since the epoch of the test.
pub(crate) fn at(seconds: u64) -> Timestamp {
    Timestamp(0) + Duration::from_secs(1_000_000 + seconds)
}

/// A published port of the mesh.
pub(crate) fn port(published: u16, target: u16) -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target_port: target,
        published_port: published,
        publish_mode: PublishMode::Ingress,
    }
}

pub(crate) fn network_spec(name: &str) -> NetworkSpec {
    NetworkSpec {
        annotations: Annotations {
            name: name.to_string(),
            ..Annotations::default()
        },
        driver: "overlay".into(),
        ..NetworkSpec::default()
    }
}

/// A secret or config whose content is its name.
pub(crate) fn file_spec(name: &str) -> FileSpec {
    FileSpec {
        annotations: Annotations {
            name: name.to_string(),
            ..Annotations::default()
        },
        data: name.as_bytes().to_vec().into(),
        is_template: false,
        driver: None,
    }
}

pub(crate) fn attach(network: &NetworkId) -> NetworkAttachmentConfig {
    NetworkAttachmentConfig {
        network: network.clone(),
        ..NetworkAttachmentConfig::default()
    }
}

pub(crate) fn publish(ports: &[PortConfig]) -> EndpointSpec {
    EndpointSpec {
        ports: ports.to_vec(),
        ..EndpointSpec::default()
    }
}

/// A running task of slot 1.
pub(crate) fn task(name: &str) -> Task {
    Task {
        id: id(name),
        meta: Meta::default(),
        spec: TaskSpec::default(),
        spec_version: 1,
        service: id("service"),
        service_annotations: Annotations::default(),
        slot: 1,
        node: id("n1"),
        status: TaskStatus {
            state: TaskState::Running,
            ..TaskStatus::default()
        },
        desired_state: TaskState::Running,
        attachments: Vec::new(),
        endpoint: None,
        draining: false,
        start_after: Timestamp::default(),
        started: None,
        early_ends: 0,
        serves: false,
        job_iteration: None,
        log_driver: None,
        generic_resources: Vec::new(),
        missing_data: Vec::new(),
        volume_warning: String::new(),
        rebalanced: false,
        excused: false,
        is_canary: false,
        inherited_volumes: Vec::new(),
    }
}

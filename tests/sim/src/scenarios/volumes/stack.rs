//! The services with volumes. No service has two replicas with the same volume.

use std::time::Duration;

use swarm_model::{
    labels::volume::{MAX_DOWNTIME, POLICY, WRITERS},
    types::{Mount, MountKind, RestartPolicy, ServiceSpec, UpdateConfig, UpdateOrder, VolumeMount},
};

use crate::{env::Env, invariants::one_writable_copy::CONSENTING};

/// A service with volumes.
#[derive(Debug)]
pub(super) struct Stateful {
    /// With the dash, no name is the beginning of another object's identifier.
    pub(super) name: &'static str,
    policy: &'static str,
    volumes: &'static [&'static str],
    pub(super) replicas: u64,
}

/// A volume that moves without others.
pub(super) const ALONE: &str = "db";
/// The volumes that one service mounts together.
pub(super) const TOGETHER: [&str; 2] = ["files", "archive"];

pub(super) const SERVICES: [Stateful; 4] = [
    Stateful {
        name: "v-db",
        policy: "move",
        volumes: &[ALONE],
        replicas: 1,
    },
    Stateful {
        name: "v-shards",
        policy: "move",
        volumes: &["shard-{{.Task.Slot}}"],
        replicas: 2,
    },
    Stateful {
        name: "v-app",
        policy: "keep",
        volumes: &["files"],
        replicas: 1,
    },
    Stateful {
        name: "v-archiver",
        policy: "move",
        volumes: &TOGETHER,
        replicas: 1,
    },
];

impl Stateful {
    /// A specification with a random image, order of updates and limit of downtime.
    pub(super) fn spec(&self, env: &Env, replicas: u64) -> ServiceSpec {
        let image = format!("postgres:{}", env.below(3));
        let mut spec = ServiceSpec::replicated(self.name, &image, replicas);
        let labels = &mut spec.annotations.labels;
        labels.insert(POLICY.to_owned(), self.policy.to_owned());
        if CONSENTING.contains(&self.name) {
            labels.insert(WRITERS.to_owned(), "many".to_owned());
        }
        if env.chance(200) {
            labels.insert(MAX_DOWNTIME.to_owned(), "2s".to_owned());
        }
        let mounts = self.volumes.iter().enumerate().map(|(index, name)| Mount {
            target: format!("/data{index}"),
            read_only: false,
            kind: MountKind::Volume(VolumeMount {
                source: (*name).to_owned(),
                ..VolumeMount::default()
            }),
        });
        spec.task.container.mounts = mounts.collect();
        spec.task.restart = Some(RestartPolicy {
            delay: Duration::from_millis(300),
            ..RestartPolicy::default()
        });
        spec.update = Some(UpdateConfig {
            order: if env.chance(500) {
                UpdateOrder::StartFirst
            } else {
                UpdateOrder::StopFirst
            },
            ..UpdateConfig::default()
        });
        spec
    }
}

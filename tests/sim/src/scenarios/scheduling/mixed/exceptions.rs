//! The services whose mounts the default policy holds at no home. Each run has some of them.

use swarm_model::{
    labels::volume::POLICY,
    types::{BindMount, Mount, MountKind, ServiceSpec, UpdateConfig, UpdateOrder},
};

use super::super::operator::{label, mount, replicas};
use crate::invariants::promises::{
    data::PROXY,
    opt_out::{CACHE, NONE},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exception {
    Proxy,
    Logs,
    /// Two replicas with one name for their volumes.
    Replicas,
    PolicyNone,
    PolicyCache,
    /// A known database with a bind mount.
    BindMount,
}

impl Exception {
    pub(super) const ALL: [Self; 6] = [
        Self::Proxy,
        Self::Logs,
        Self::Replicas,
        Self::PolicyNone,
        Self::PolicyCache,
        Self::BindMount,
    ];

    /// The name of the service, and of its volume.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Proxy => PROXY,
            Self::Logs => "x-logs",
            Self::Replicas => "x-replicas",
            Self::PolicyNone => NONE,
            Self::PolicyCache => CACHE,
            Self::BindMount => "x-bind",
        }
    }

    /// Updates are start-first, which is the harder order for a single writer.
    pub(super) fn spec(self, release: u64) -> ServiceSpec {
        let name = self.name();
        let mut spec = ServiceSpec::replicated(name, &format!("{name}:{release}"), 1);
        spec.update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        });

        let mut data = mount(name, false);
        match self {
            Self::Proxy => spec.task.container.args = vec!["traefik".to_owned()],
            Self::Logs => "/var/log/app".clone_into(&mut data.target),
            Self::Replicas => spec.mode = replicas(2),
            Self::PolicyNone => label(&mut spec, POLICY, "none"),
            Self::PolicyCache => label(&mut spec, POLICY, "cache"),
            Self::BindMount => {
                spec.task.container.args = vec!["postgres".to_owned()];
                data = bind_mount(data);
            }
        }
        spec.task.container.mounts.push(data);
        spec
    }
}

fn bind_mount(mount: Mount) -> Mount {
    let kind = MountKind::Bind(BindMount {
        source: "/srv/postgres".to_owned(),
        ..BindMount::default()
    });
    Mount { kind, ..mount }
}

//! The services of which each run has some: the exceptions from the default policy, and a database
//! without a mount.

use swarm_model::{
    labels::volume::POLICY,
    types::{BindMount, MountKind, ServiceSpec, UpdateConfig, UpdateOrder, VolumeMount},
};

use super::super::operator::{label, mount, replicas};
use crate::invariants::promises::{
    data::{PROXY, UNMOUNTED},
    opt_out::{CACHE, NONE},
    writers::SHARE,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Optional {
    Proxy,
    Logs,
    /// Two replicas with one name for their volumes.
    Replicas,
    PolicyNone,
    PolicyCache,
    /// A known database with a bind mount.
    BindMount,
    /// A known database on NFS.
    Share,
    /// A known database with its image's `VOLUME`.
    ImageVolume,
}

impl Optional {
    pub(super) const ALL: [Self; 8] = [
        Self::Proxy,
        Self::Logs,
        Self::Replicas,
        Self::PolicyNone,
        Self::PolicyCache,
        Self::BindMount,
        Self::Share,
        Self::ImageVolume,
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
            Self::Share => SHARE,
            Self::ImageVolume => UNMOUNTED,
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
            Self::BindMount => data.kind = bind_mount(),
            Self::Share => data.kind = share(),
            Self::ImageVolume => return spec,
        }
        if matches!(self, Self::BindMount | Self::Share) {
            spec.task.container.args = vec!["postgres".to_owned()];
        }
        spec.task.container.mounts.push(data);
        spec
    }
}

fn bind_mount() -> MountKind {
    MountKind::Bind(BindMount {
        source: "/srv/postgres".to_owned(),
        ..BindMount::default()
    })
}

fn share() -> MountKind {
    let options = [("type", "nfs"), ("device", ":/exports/postgres")];
    MountKind::Volume(VolumeMount {
        source: SHARE.to_owned(),
        options: options
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..VolumeMount::default()
    })
}

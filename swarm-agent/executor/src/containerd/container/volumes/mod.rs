//! A container's volumes: anonymous ones, those with driver options or a plugin, and their first
//! content. [`VolumeMounts`] has all operations on them.

mod anonymous;
pub(super) mod fill;
pub(in crate::containerd) mod host_mounts;
mod mounts;
mod plugin;

use std::sync::Arc;

use swarm_agent_volumes::VolumeStore;
use swarm_agent_volumes::plugin::PluginVolumes;
use swarm_executor_base::sys::keyed_lock::KeyedLock;

use self::mounts::Claims;
use super::interrupts::Interrupts;
use super::store::ContainerStore;
use crate::containerd::publisher::Publisher;
use crate::secrets_tmpfs::SecretsTmpfs;

/// Mounts the volumes of containers that start, and unmounts those that no container needs.
#[derive(Debug)]
pub(crate) struct VolumeMounts {
    containers: Arc<ContainerStore>,
    volumes: VolumeStore,
    plugin_volumes: PluginVolumes,
    /// A container's tmpfs also has the mount points of its subpaths and devices.
    secrets: SecretsTmpfs,
    /// Locks by volume: of those that are other file systems.
    locks: KeyedLock,
    claims: Claims,
    interrupts: Interrupts,
    events: Publisher,
}

impl VolumeMounts {
    pub(crate) fn new(
        containers: Arc<ContainerStore>,
        volumes: VolumeStore,
        plugin_volumes: PluginVolumes,
        secrets: SecretsTmpfs,
        interrupts: Interrupts,
        events: Publisher,
    ) -> Self {
        Self {
            containers,
            volumes,
            plugin_volumes,
            secrets,
            locks: KeyedLock::default(),
            claims: Claims::default(),
            interrupts,
            events,
        }
    }
}

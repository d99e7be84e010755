//! The volumes of plugins in the life of a container. Its creation makes them, and writes each one's
//! plugin into the mount. Its start has them mounted, and binds them in the container's tmpfs: the
//! runtime specification names that place, where nothing is if a plugin has failed.

mod file_systems;

use std::collections::{BTreeMap, BTreeSet};

use swarm_agent_volumes::plugin::{NewVolume, PluginVolumes};
use swarm_executor_base::sys::random::random_hex;
use swarm_model::{
    standalone::ANONYMOUS_VOLUME_LABEL,
    types::{ContainerSpec, MountKind, VolumeDriver, VolumeMount},
};

pub(in crate::containerd::container) use self::file_systems::Sources;
use crate::containerd::container::standalone::Completed;
use crate::containerd::container::volumes::VolumeMounts;
use crate::{Error, containerd::tolerate, executor::Event, spec::ContainerId};

/// The anonymous volumes of a new container. They are removed unless it comes about.
pub(in crate::containerd::container) struct NewVolumes(PluginVolumes, Vec<String>);

impl NewVolumes {
    pub(in crate::containerd::container) fn keep(mut self) {
        self.1.clear();
    }
}

impl Drop for NewVolumes {
    fn drop(&mut self) {
        self.0.remove_later(std::mem::take(&mut self.1));
    }
}

impl VolumeMounts {
    /// Makes the volumes of a new container that are plugins'.
    pub(in crate::containerd::container) async fn create_plugin_volumes(
        &self,
        id: &ContainerId,
        spec: &mut ContainerSpec,
        completed: &Completed,
    ) -> Result<NewVolumes, Error> {
        let mut new = NewVolumes(self.plugin_volumes.clone(), Vec::new());
        for mount in &mut spec.mounts {
            let MountKind::Volume(wanted) = &mut mount.kind else {
                continue;
            };
            let Some(plugin) = self.plugin_of(wanted, completed).await? else {
                continue;
            };
            // Those of a standalone container have names by now.
            let task = wanted.source.is_empty().then_some(id);
            if task.is_some() {
                wanted.source = [random_hex()?, random_hex()?].concat();
                (wanted.labels).insert(ANONYMOUS_VOLUME_LABEL.to_owned(), String::new());
            }
            let name = wanted.source.clone();
            let creating = self.plugin_volumes.create(NewVolume {
                plugin: &plugin,
                name: &name,
                labels: &wanted.labels,
                options: &wanted.options,
                task,
            });
            let (volume, is_new) = creating.await?;
            wanted.driver = volume.driver.clone();
            if task.is_some() || completed.volumes.contains(&name) {
                new.1.push(name.clone());
            }
            if is_new {
                let driver = volume.driver;
                self.events.publish(Event::VolumeCreated { name, driver });
            }
        }
        Ok(new)
    }

    async fn plugin_of(
        &self,
        wanted: &VolumeMount,
        completed: &Completed,
    ) -> Result<Option<String>, Error> {
        let name = &wanted.source;
        let is_anonymous = name.is_empty() || completed.volumes.contains(name);
        match &wanted.driver {
            VolumeDriver::Plugin(plugin) => Ok(Some(plugin.clone())),
            // Such options are the local driver's.
            VolumeDriver::Local if is_anonymous || !wanted.options.is_empty() => Ok(None),
            VolumeDriver::Local => self.plugin_volumes.plugin_of(name).await,
        }
    }

    /// Has each volume of a container that does not run mounted once, for `holder`. The caller
    /// holds the container's lock, and no lock of a volume.
    pub(in crate::containerd::container) async fn mount_plugin_volumes(
        &self,
        id: &ContainerId,
        holder: &str,
        spec: &ContainerSpec,
    ) -> Result<Sources, Error> {
        let mounts = spec.plugin_mounts();
        let wanted: BTreeSet<_> = mounts.map(|(plugin, it)| (plugin, &it.source)).collect();
        if wanted.is_empty() {
            return Ok(Sources::new());
        }
        let mut mounted = BTreeMap::new();
        // A start during which containerd was lost has left its mounts.
        self.unmount_own_volumes(id).await?;
        self.plugin_volumes.release(id.as_str()).await;
        for (plugin, name) in wanted {
            let source = tokio::select! {
                source = self.plugin_volumes.mount(holder, plugin, name) => source?,
                () = self.interrupts.interrupted(id) => return Err(Error::VolumePlugin {
                    action: "mount",
                    name: name.clone(),
                    reason: format!("the container was stopped before the plugin {plugin} replied"),
                    is_absent: false,
                }),
            };
            mounted.insert(name.clone(), source);
        }
        Box::pin(self.prepare_sources(id, spec, &mounted)).await
    }

    /// A warning for each volume that was made with other options than the container names.
    pub(super) fn ignored_plugin_options(&self, spec: &ContainerSpec) -> Vec<String> {
        let differs = |wanted: &VolumeMount| {
            let made = self.plugin_volumes.recorded(&wanted.source);
            !wanted.options.is_empty() && made.is_some_and(|it| it.options != wanted.options)
        };
        let mounts = spec.plugin_mounts().filter(|(_, wanted)| differs(wanted));
        let warnings = mounts.map(|(plugin, wanted)| {
            let name = &wanted.source;
            format!("volume {name} keeps its old options: the plugin {plugin} has it already; use another name")
        });
        warnings.collect()
    }

    /// Removes the anonymous volumes of a deleted task, as Docker does, unless another container
    /// has them.
    pub(in crate::containerd::container) async fn remove_task_volumes(&self, id: &ContainerId) {
        let mut unused = Vec::new();
        for name in self.plugin_volumes.of_task(id) {
            if self
                .containers
                .volume_users(&name)
                .await
                .is_ok_and(|it| it.is_empty())
            {
                unused.push(name);
            }
        }
        self.plugin_volumes.remove_later(unused);
    }

    /// At the agent's start, once the exits of containers are recorded. Waits for no plugin.
    pub(crate) async fn release_leftover_volumes(&self) -> Result<(), Error> {
        let containers = self.plugin_volumes.containers();
        if containers.is_empty() {
            return Ok(());
        }
        let tasks = self.containers.tasks_by_id().await?;
        let runs = |holder: &str| {
            tasks.contains_key(holder)
                || ContainerId::new(holder)
                    .is_ok_and(|id| self.containers.is_running_by_history(&id))
        };
        for id in containers.iter().filter(|id| !runs(id.as_str())) {
            tolerate("unmount a volume", self.unmount_own_volumes(id).await)?;
        }
        self.plugin_volumes.release_leftovers(runs);
        Ok(())
    }
}

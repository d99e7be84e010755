//! What containers and volumes use of the disk, and the removal of volumes.

use std::collections::BTreeMap;

use containerd_client::services::v1::snapshots::UsageRequest;

use crate::Error;
use crate::containerd::client::unless_missing;
use crate::containerd::container::volumes::host_mounts::unmount_device;
use crate::containerd::{Engine, joined};
use crate::executor::DiskUsage;
use crate::spec::ContainerId;

impl Engine {
    pub(crate) async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        let (users, name) = (self.containers.volume_users(name).await?, name.to_owned());
        // Of two volumes with one name, the local one is listed.
        let is_local = self.volumes.get(&name).is_ok_and(|found| found.is_some());
        let recorded = self.plugin_volumes.recorded(&name).filter(|_| !is_local);
        if let Some(volume) = recorded {
            if !users.is_empty() {
                return Err(Error::VolumeInUse { name, users });
            }
            let plugin = volume.driver.name();
            return self.plugin_volumes.remove(plugin, &name).await;
        }
        if let Some(volume) = self.volumes.get(&name)?.filter(|_| users.is_empty()) {
            unmount_device(volume).await?;
        }
        let volumes = self.volumes.clone();
        // Containers decided how much there is to remove.
        let removing = tokio::task::spawn_blocking(move || volumes.remove(&name, users));
        joined(removing).await
    }

    pub(crate) async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        let mut containers = BTreeMap::new();
        for stored in self.containers.stored_containers().await? {
            let Ok(id) = ContainerId::new(stored.id) else {
                continue;
            };
            let request = UsageRequest {
                snapshotter: stored.snapshotter,
                key: stored.snapshot_key,
            };
            let usage = self.api.snapshots().usage(self.api.request(request)).await;
            let usage = unless_missing(usage).map_err(self.api.failed("snapshot usage"))?;
            if let Some(usage) = usage {
                let size = u64::try_from(usage.into_inner().size).unwrap_or(0);
                containers.insert(id, size);
            }
        }
        let volumes = self.volumes.clone();
        let measured = tokio::task::spawn_blocking(move || {
            let all = volumes.list()?.into_iter();
            let own = all.filter(|volume| !volume.needs_mount());
            Ok(own
                .map(|volume| (volume.name.clone(), volume.size()))
                .collect())
        });
        Ok(DiskUsage {
            containers,
            volumes: joined(measured).await?,
        })
    }
}

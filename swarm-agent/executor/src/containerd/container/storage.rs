//! What containers and volumes use of the disk.

use std::collections::BTreeMap;

use containerd_client::services::v1::snapshots::UsageRequest;

use crate::Error;
use crate::containerd::client::unless_missing;
use crate::containerd::{Engine, joined};
use crate::executor::DiskUsage;
use crate::spec::ContainerId;

impl Engine {
    pub(crate) async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        let mut containers = BTreeMap::new();
        for stored in self.stored_containers().await? {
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

//! The control service's calls for the cluster object, its unlock key and its backup.

use futures::TryStreamExt as _;
use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    requests::ClusterChange,
    store::Store,
    types::Cluster,
};
use swarm_proto::wire;
use tonic::Response;

use super::{Items, Reader, Reply, Writer};
use crate::{
    backup,
    ca::{root_change, supplied_root},
    clock::{SystemRandom, now},
    daemon::api::refuse,
};

impl Reader {
    pub(super) async fn cluster(&self) -> Result<Cluster, ControlError> {
        self.read(cluster).await
    }

    pub(super) async fn unlock_key(&self) -> Reply<wire::UnlockKey> {
        let lock = self.cluster().await.map_err(refuse)?.lock;
        let key = lock.key.map(|key| key.bytes().to_vec());
        Ok(Response::new(wire::UnlockKey {
            unlock_key: key.unwrap_or_default(),
        }))
    }

    pub(super) async fn backup(
        &self,
        request: wire::BackupRequest,
    ) -> Reply<Items<wire::BackupPart>> {
        let key = backup::key_of(request.key).map_err(refuse)?;
        let store = self.read(|store| Ok(store.clone())); // the clone shares the objects
        let store = store.await.map_err(refuse)?;

        tracing::info!(index = store.index(), "sending a backup");
        let parts = backup::stream(store, key).map_ok(|data| wire::BackupPart { data });
        Ok(Response::new(Box::pin(parts.map_err(refuse))))
    }
}

impl Writer {
    pub(super) async fn update_cluster(
        &self,
        change: ClusterChange,
    ) -> Result<Cluster, ControlError> {
        let root = change.root.unwrap_or_default();
        let given = supplied_root(&root.cert_pem, &root.key_pem, now())
            .map_err(|error| ControlError::new(Code::InvalidArgument, error.to_string()))?;

        self.commit(|store, now| {
            let present = cluster(store)?;
            let update = control::ClusterUpdate {
                version: change.version,
                spec: change.spec.clone(),
                rotate: change.rotation,
                root: root_change(&present, change.spec.ca_force_rotate, given.as_ref())?,
            };
            control::update_cluster(store, update, now, &mut SystemRandom)
        })
        .await?;
        self.stored(|store| store.cluster().cloned())
    }

    pub(super) async fn change_data_path_port(&self, port: u16) -> Result<Cluster, ControlError> {
        self.commit(|store, now| control::change_data_path_port(store, port, now))
            .await?;
        self.stored(|store| store.cluster().cloned())
    }
}

fn cluster(store: &Store) -> Result<Cluster, ControlError> {
    store.cluster().cloned().ok_or_else(|| {
        ControlError::new(
            Code::Unavailable,
            "the cluster object is not replicated yet",
        )
    })
}

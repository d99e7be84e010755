//! A fake of [`Swarm`].

use async_trait::async_trait;
use axum::body::Bytes;
use futures::{StreamExt as _, stream};
use swarm_agent_engine_api::{
    Containers as _, ExecSession, FileStream, HostError, HostInit, HostJoin, HostRestore, Swarm,
};
use swarm_api::{
    HttpError,
    container::exec::ExecCreate,
    swarm::address::InterfaceAddress,
    system::facts::{Membership, MembershipState},
};
use swarm_model::{
    agent_call::NetworkTestReport,
    autolock::SecretKey,
    id::{NodeId, TaskId},
};
use tokio::sync::mpsc;

use super::{FakeHost, Result};
use crate::support::world::{MANAGER, WORKER_TOKEN, World};

#[async_trait]
impl Swarm for FakeHost {
    async fn membership(&self) -> Membership {
        self.0.lock().membership.clone()
    }

    async fn addresses(&self) -> Result<Vec<InterfaceAddress>> {
        Ok(vec![InterfaceAddress {
            interface: "eth0".to_owned(),
            address: "10.99.0.12".parse().unwrap(),
        }])
    }

    async fn init(&self, request: HostInit) -> Result<NodeId> {
        self.record(format!("init {} on {}", request.advertise, request.listen));
        self.0.lock().become_manager();
        Ok(MANAGER.parse().unwrap())
    }

    async fn join(&self, request: HostJoin) -> Result<()> {
        if request.token != WORKER_TOKEN {
            return Err(HttpError::new(500, "invalid join token").into());
        }
        self.record(format!("join {:?}", request.remotes));
        let worker = World::worker();
        self.0.lock().membership = worker.lock().membership.clone();
        Ok(())
    }

    async fn rejoin(&self, _request: HostJoin) -> Result<()> {
        Err(HostError::AlreadyMember)
    }

    async fn backup(&self, key: &SecretKey) -> Result<FileStream> {
        Ok(stream::iter([Ok(Bytes::from(key.to_human()))]).boxed())
    }

    async fn fetch_backup(
        &self,
        _store: swarm_model::backup_store::BackupStore,
        _at: Option<swarm_model::time::Timestamp>,
    ) -> Result<(FileStream, SecretKey)> {
        Err(HttpError::new(502, "the store has no backup yet").into())
    }

    async fn restore(
        &self,
        request: HostRestore,
        _backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId> {
        self.record(format!("restore {}", request.advertise));
        self.0.lock().become_manager();
        Ok(MANAGER.parse().unwrap())
    }

    async fn unlock(&self, key: &SecretKey) -> Result<()> {
        self.record("unlock".to_owned());
        let mut state = self.0.lock();
        if state.unlock_key.as_ref() != Some(key) {
            let text = "swarm could not be unlocked: invalid key provided";
            return Err(HttpError::new(401, text).into());
        }
        state.membership.state = MembershipState::Active;
        state.membership.control_available = true;
        Ok(())
    }

    async fn leave(&self) -> Result<()> {
        self.record("leave".to_owned());
        self.0.lock().membership = Membership::default();
        Ok(())
    }

    async fn test_network(&self) -> Result<NetworkTestReport> {
        Ok(NetworkTestReport::default())
    }

    fn check_mesh(&self) -> std::result::Result<(), String> {
        Ok(())
    }

    async fn test_node(&self) -> Result<NetworkTestReport> {
        Ok(NetworkTestReport::default())
    }

    async fn exec_in_task(
        &self,
        _node: &NodeId,
        task: &TaskId,
        request: ExecCreate,
    ) -> Result<ExecSession> {
        self.exec(task.as_str(), request).await
    }
}

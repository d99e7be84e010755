//! [`Swarm`]: passes init, join, leave, unlock, backup and restore on to the membership.

use std::sync::Arc;

use crate::{cluster::agent_calls::backups, restic::Monitor};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use swarm_agent_engine_api::{
    ExecSession, FileStream, HostError, HostInit, HostJoin, HostRestore, Swarm,
};
use swarm_agent_net::sandbox::is_overlay_interface;
use swarm_api::{
    HttpError,
    container::exec::ExecCreate,
    swarm::address::InterfaceAddress,
    system::facts::{Membership, MembershipState},
};
use swarm_model::{
    agent_call::NetworkTestReport,
    autolock::{InvalidUnlockKey, NOT_LOCKED, SecretKey},
    backup_store::BackupStore,
    error::Code,
    id::{NodeId, TaskId},
    time::Timestamp,
};
use swarm_proto::client::{AgentsClient, Phase};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_util::io::ReaderStream;

use super::{LocalHost, task_exec};
use crate::cluster::{manager_process::failure, membership::failed};

#[async_trait]
impl Swarm for LocalHost {
    async fn membership(&self) -> Membership {
        let mut membership = self.member.membership();
        if membership.manager {
            let options = &self.member.parts().options;
            match self.member.local().status().await {
                Ok(manager) => {
                    membership.control_available = manager.phase == Phase::Running;
                    if manager.phase == Phase::Locked {
                        membership.state = MembershipState::Locked;
                    }
                    membership.error = failure::of_running(options, manager);
                }
                Err(error) if membership.error.is_empty() => {
                    let reported = failure::of_ended(options);
                    membership.error = reported.unwrap_or_else(|| error.to_string());
                }
                // The supervisor knows why no manager runs.
                Err(_) => {}
            }
        }
        membership
    }

    async fn addresses(&self) -> Result<Vec<InterfaceAddress>, HostError> {
        let netlink = &self.member.parts().netlink;
        let links = netlink
            .links()
            .await
            .map_err(|error| failed("listing interfaces", &error))?;
        let found = netlink
            .addresses()
            .await
            .map_err(|error| failed("listing addresses", &error))?;
        Ok(found
            .into_iter()
            .filter_map(|address| {
                let link = links.iter().find(|link| link.index == address.ifindex)?;
                Some(InterfaceAddress {
                    interface: link.name.clone(),
                    address: address.address,
                })
            })
            .filter(|address| !is_overlay_interface(&address.interface))
            .collect())
    }

    async fn init(&self, request: HostInit) -> Result<NodeId, HostError> {
        let member = Arc::clone(&self.member);
        run_to_completion(async move { member.init(request).await }).await
    }

    async fn join(&self, request: HostJoin) -> Result<(), HostError> {
        let member = Arc::clone(&self.member);
        run_to_completion(async move { member.join(request).await }).await
    }

    async fn rejoin(&self, request: HostJoin) -> Result<(), HostError> {
        self.member.rejoin(&request).await
    }

    async fn backup(&self, key: &SecretKey) -> Result<FileStream, HostError> {
        let chunks = self.member.control().backup(key).await?;
        let chunks = chunks.map(|chunk| chunk.map(Bytes::from).map_err(std::io::Error::other));
        Ok(chunks.boxed())
    }

    async fn fetch_backup(
        &self,
        store: BackupStore,
        at: Option<Timestamp>,
    ) -> Result<(FileStream, SecretKey), HostError> {
        let (options, monitor) = (self.member.parts().options.clone(), Monitor::default());
        let _cancel = monitor.cancelled.clone().drop_guard();
        let fetched =
            spawn_blocking(move || backups::state::fetch(&options, store, at, monitor)).await;
        let (file, key) = fetched
            .map_err(anyhow::Error::from)
            .flatten()
            .map_err(|error| {
                HttpError::new(
                    502,
                    format!("cannot fetch the backup: {error:#}. Nothing was changed"),
                )
            })?;
        Ok((
            ReaderStream::new(tokio::fs::File::from_std(file)).boxed(),
            key,
        ))
    }

    async fn restore(
        &self,
        request: HostRestore,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId, HostError> {
        let member = Arc::clone(&self.member);
        run_to_completion(async move { member.restore(request, backup).await }).await
    }

    async fn unlock(&self, key: &SecretKey) -> Result<(), HostError> {
        let unlocked = self.member.unlock(key).await;
        unlocked.map_err(|error| {
            if error.code == Code::Unauthenticated {
                return HttpError::new(401, InvalidUnlockKey::Length.to_string()).into();
            }
            if error.code == Code::FailedPrecondition {
                return HttpError::new(409, NOT_LOCKED).into();
            }
            failed("unlocking", &error)
        })
    }

    async fn leave(&self) -> Result<(), HostError> {
        let host = self.clone();
        run_to_completion(async move {
            host.member.leave().await?;
            host.containers.leave_swarm().await;
            Ok(())
        })
        .await
    }

    async fn test_network(&self) -> Result<NetworkTestReport, HostError> {
        let agents = AgentsClient::new(self.member.parts().options.manager_channel());
        Ok(agents.test_network().await?)
    }

    fn check_mesh(&self) -> Result<(), String> {
        if self.member.is_shutting_down() {
            return Err("this node shuts down".to_owned());
        }
        let network = &self.member.parts().network;
        let is_cut_off = network.plane().findings().subscribe().borrow().is_cut_off;
        let assignments = network.assignments().borrow().clone();
        swarm_agent_core::ingress::check_mesh(&assignments, is_cut_off)
    }

    async fn test_node(&self) -> Result<NetworkTestReport, HostError> {
        let leader = self.member.phase.leader().ok_or(HostError::NotMember)?;
        Ok(leader.connect()?.test_node().await?)
    }

    async fn exec_in_task(
        &self,
        node: &NodeId,
        task: &TaskId,
        request: ExecCreate,
    ) -> Result<ExecSession, HostError> {
        let agents = AgentsClient::new(self.member.parts().options.manager_channel());
        task_exec::start(agents, node, task, request).await
    }
}

/// Finishes a change of the membership also if the client that asked for it goes away meanwhile.
/// The HTTP server then drops the request, and a change that is dropped half-way would leave half a
/// node.
async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, HostError>> + Send + 'static,
) -> Result<T, HostError> {
    let done = tokio::spawn(change).await;
    done.unwrap_or_else(|error| Err(failed("changing the membership", &error)))
}

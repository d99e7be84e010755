//! `swarm-manager restore`: this host's manager makes a cluster from a backup, and the host becomes
//! a new node of it.

use bytes::Bytes;
use futures::StreamExt as _;
use swarm_agent_engine_api::{HostError, HostRestore};
use swarm_api::HttpError;
use swarm_model::{error::Code, id::NodeId, types::Role};
use swarm_proto::{
    client::{NodeCertificate, RestoreRequest},
    tls::Csr,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    cluster::{
        membership::{Created, Member, failed, failed_text, phase::Phase},
        node::Node,
    },
    host::interfaces,
    state::{KnownManager, NodeState},
};

const WHAT: &str = "restoring the swarm";

impl Member {
    /// Makes a swarm from a backup. Returns when the node is ready. A failure leaves nothing.
    pub(crate) async fn restore(
        &self,
        request: HostRestore,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId, HostError> {
        let mut phase = self.phase.lock().await;
        if !matches!(*phase, Phase::Inactive) {
            return Err(HostError::AlreadyMember);
        }
        let leftover = self.parts().options.manager_state_dir();
        if self.parts().state.has_manager_state() {
            let reason = format!(
                "{} holds the state of a swarm, which may be newer than the backup; move it away",
                leftover.display()
            );
            return Err(failed_text(WHAT, &reason));
        }
        let node = match self.start_restored(request, backup).await {
            Ok(node) => node,
            Err(error) => {
                self.clear().await;
                return Err(error);
            }
        };
        let made = Created::first(&node);
        *phase = Phase::Active(Box::new(node));
        drop(phase);
        made.ready().await
    }

    async fn start_restored(
        &self,
        request: HostRestore,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<Node, HostError> {
        let data_path = request.data_path.unwrap_or_else(|| request.advertise.ip());
        let checked = interfaces::check(&self.parts().netlink, data_path, request.listen).await;
        let behind_nat = checked.map_err(|error| failed(WHAT, &error))?;
        self.clear().await; // an agent that was killed during a join may have left something
        let csr = self.write_key()?;
        let supervisor = self.start_manager().await?;
        let issued = match self.send_backup(&request, csr, backup).await {
            Ok(issued) => issued,
            Err(error) => {
                supervisor.stop().await;
                return Err(error);
            }
        };
        // Only the backup says which port that is.
        if let Err(error) = interfaces::check_port(issued.data_path_port) {
            supervisor.stop().await;
            return Err(failed(WHAT, &error));
        }
        let state = NodeState {
            node_id: issued.node_id.clone(),
            listen_addr: request.listen,
            advertise_addr: request.advertise,
            data_path_addr: data_path,
            behind_nat,
            data_path_port: issued.data_path_port,
            managers: vec![KnownManager {
                node_id: issued.node_id,
                addr: request.advertise,
            }],
        };
        self.activate(state, Some(supervisor)).await
    }

    /// Has the started manager make the cluster, and keeps the certificate that it issues.
    async fn send_backup(
        &self,
        request: &HostRestore,
        csr: Csr,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeCertificate, HostError> {
        self.await_manager().await?;
        let restore = RestoreRequest {
            key: request.key.clone(),
            csr_pem: csr.csr_pem,
            listen_addr: request.listen,
            advertise_addr: request.advertise,
            availability: request.availability,
            store_file: request.store_file.clone(),
        };
        let chunks = ReceiverStream::new(backup).map(Vec::from).boxed();
        let issued = match self.local().restore(restore, chunks).await {
            Err(error) if error.code == Code::InvalidArgument => {
                let text = format!("{}. Nothing was changed", error.message);
                return Err(HttpError::invalid(text).into());
            }
            restored => restored?,
        };
        let credentials = issued.clone().into_credentials(csr.key_pem);
        self.save_credentials(&credentials, Role::Manager)?;
        Ok(issued)
    }
}

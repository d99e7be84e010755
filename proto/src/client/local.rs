//! Calls of an agent to the manager that it started, over the manager's unix socket.

use std::net::{IpAddr, SocketAddr};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_model::{
    autolock::{KeyId, SecretKey},
    error::ControlError,
    id::NodeId,
    types::{Availability, ClusterSpec, FileData, Subnet},
};
use tonic::transport::Channel;

use super::{CALL_TIMEOUT, MEMBERSHIP_TIMEOUT, NodeCertificate, read, unreadable, within};
use crate::{Wire, status, tls::NodeKeys, wire};

/// The parameters of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct InitRequest {
    /// Certificate request, PEM. The agent keeps the private key in the certificate directory.
    pub csr_pem: String,
    /// The address that the manager listens on for other nodes.
    pub listen_addr: SocketAddr,
    /// The address at which other nodes reach this manager.
    pub advertise_addr: SocketAddr,
    /// Address of the node for VXLAN packets. `None` means the address in `advertise_addr`.
    pub data_path_addr: Option<IpAddr>,
    /// The host's name.
    pub hostname: String,
    /// Cluster settings.
    pub spec: ClusterSpec,
    /// Whether to use the objects in the state on disk, with this manager as the only member.
    pub force_new_cluster: bool,
    /// Pools that subnets of overlay networks are taken from. Empty means Docker's default.
    pub default_address_pools: Vec<Subnet>,
    /// Prefix length of the subnets taken from the pools.
    pub subnet_size: u8,
    /// UDP port of the data path.
    pub data_path_port: u16,
    /// Availability of the first node.
    pub availability: Availability,
}

/// The parameters of a cluster that is made from a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The key that the backup is sealed with.
    pub key: SecretKey,
    /// Certificate request, PEM. The agent keeps the private key in the certificate directory.
    pub csr_pem: String,
    /// The address that the manager listens on for other nodes.
    pub listen_addr: SocketAddr,
    /// The address at which other nodes reach this manager.
    pub advertise_addr: SocketAddr,
    /// Availability of the new node.
    pub availability: Availability,
    /// The file with the access to the off-site store that the backup is from.
    pub store_file: Option<FileData>,
}

/// The result of [`LocalClient::init`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct Initialized {
    /// The first node of the cluster.
    pub node_id: NodeId,
    /// The certificate chain with the node's certificate first, PEM.
    pub cert_chain_pem: String,
    /// The root certificate to trust, PEM.
    pub ca_pem: String,
}

/// The state of a manager process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub enum Phase {
    /// The manager is not in a cluster and waits for init or join.
    #[default]
    Idle,
    /// The manager is a member of a cluster.
    Running,
    /// The manager has a state on disk, but has not been given the key that unlocks it.
    Locked,
}

/// The status that a manager reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct ManagerState {
    /// The state of the process.
    pub phase: Phase,
    /// The manager's Raft number. 0 while it is idle.
    pub raft_id: u64,
    /// The manager's node. `None` while it is idle.
    pub node_id: Option<NodeId>,
    /// Whether this manager is the leader.
    pub leader: bool,
    /// Address of the leader, if there is one.
    pub leader_addr: Option<SocketAddr>,
    /// The last error, as text for users.
    pub error: Option<String>,
    /// The current Raft term.
    pub raft_term: u64,
    /// Index of the last entry in this manager's log.
    pub last_index: u64,
    /// Index of the last entry that this manager has applied.
    pub applied_index: u64,
    /// Index of the last entry in a snapshot.
    pub snapshot_index: u64,
    /// The synced writes of the log since the manager's start.
    pub syncs: u64,
    /// Their total duration.
    pub sync_time: std::time::Duration,
}

/// Client of `swarm.v1.Local`.
#[derive(Clone, Debug)]
pub struct LocalClient {
    inner: wire::local_client::LocalClient<Channel>,
}

impl LocalClient {
    /// Makes a client that uses a channel from [`crate::tls::unix`].
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::local_client::LocalClient::new(channel),
        }
    }

    /// Creates a cluster. The certificate directory must already contain `node.key`.
    pub async fn init(&self, request: &InitRequest) -> Result<Initialized, ControlError> {
        let mut rpc = self.inner.clone();
        read(within(MEMBERSHIP_TIMEOUT, rpc.init(request.to_wire())).await?)
    }

    /// Creates a cluster from a backup. The certificate directory must already contain `node.key`.
    /// The call has no time limit, because a backup has no size limit; the manager limits pauses.
    pub async fn restore(
        &self,
        request: RestoreRequest,
        backup: BoxStream<'static, Vec<u8>>,
    ) -> Result<NodeCertificate, ControlError> {
        let first = wire::RestorePart {
            request: Some(wire::RestoreRequest {
                key: request.key.bytes().to_vec(),
                csr_pem: request.csr_pem,
                listen_addr: request.listen_addr.to_wire(),
                advertise_addr: request.advertise_addr.to_wire(),
                availability: request.availability.to_wire(),
                store_file: request.store_file.unwrap_or_default().to_wire(),
            }),
            data: Vec::new(),
        };
        let rest = backup.map(|data| wire::RestorePart {
            request: None,
            data,
        });
        let mut rpc = self.inner.clone();
        // Unless it is boxed, rustc cannot prove that the call is `Send` (rust-lang/rust#102211).
        let call = rpc.restore(stream::iter([first]).chain(rest)).boxed();
        match call.await {
            Ok(reply) => read(reply.into_inner()),
            Err(refusal) => Err(status::from_status(&refusal)),
        }
    }

    /// Joins the managers at `remote_addrs`. The certificate files must be in place.
    pub async fn join(
        &self,
        remote_addrs: &[String],
        listen_addr: SocketAddr,
        advertise_addr: SocketAddr,
    ) -> Result<(), ControlError> {
        let request = wire::JoinClusterRequest {
            remote_addrs: remote_addrs.to_vec(),
            listen_addr: listen_addr.to_wire(),
            advertise_addr: advertise_addr.to_wire(),
        };
        let mut rpc = self.inner.clone();
        within(MEMBERSHIP_TIMEOUT, rpc.join(request)).await?;
        Ok(())
    }

    /// Succeeds if the manager at `remote_addr` has a leader that is no member of this one's cluster.
    pub async fn check_split(&self, remote_addr: &str) -> Result<(), ControlError> {
        let request = wire::CheckSplitRequest {
            remote_addr: remote_addr.to_owned(),
        };
        let mut rpc = self.inner.clone();
        within(CALL_TIMEOUT, rpc.check_split(request)).await?;
        Ok(())
    }

    /// Removes this manager from the cluster's managers. Fails without `force` if it is the last
    /// one or if the others would lose their majority.
    pub async fn leave(&self, force: bool) -> Result<(), ControlError> {
        let mut rpc = self.inner.clone();
        within(
            MEMBERSHIP_TIMEOUT,
            rpc.leave(wire::LeaveClusterRequest { force }),
        )
        .await?;
        Ok(())
    }

    /// Unlocks a locked manager.
    pub async fn unlock(&self, key: &SecretKey) -> Result<(), ControlError> {
        let mut rpc = self.inner.clone();
        let request = wire::UnlockRequest {
            unlock_key: key.bytes().to_vec(),
        };
        within(MEMBERSHIP_TIMEOUT, rpc.unlock(request)).await?;
        Ok(())
    }

    /// The keys that encrypt the node's private key on disk: the current ones, and new ones after
    /// each change.
    pub async fn watch_node_keys(
        &self,
    ) -> Result<BoxStream<'static, Result<NodeKeys, ControlError>>, ControlError> {
        let mut rpc = self.inner.clone();
        let all = within(CALL_TIMEOUT, rpc.watch_node_keys(wire::Empty {})).await?;
        Ok(all
            .map(|message| match message {
                Ok(message) => NodeKeys::from_wire(message).map_err(|error| unreadable(&error)),
                Err(refusal) => Err(status::from_status(&refusal)),
            })
            .boxed())
    }

    /// Reports which key the node's private key on disk is encrypted with now. `None` if it is in
    /// plain text.
    pub async fn node_key_sealed(&self, with: Option<KeyId>) -> Result<(), ControlError> {
        let mut rpc = self.inner.clone();
        let request = wire::NodeKeySealedRequest {
            sealed_with: with.map_or(0, |id| id.0),
        };
        within(CALL_TIMEOUT, rpc.node_key_sealed(request)).await?;
        Ok(())
    }

    /// Makes the manager read the certificate files again.
    pub async fn reload_certificates(&self) -> Result<(), ControlError> {
        let mut rpc = self.inner.clone();
        within(CALL_TIMEOUT, rpc.reload_certificates(wire::Empty {})).await?;
        Ok(())
    }

    /// Has the manager sign a certificate for its own node. Needs no leader.
    pub async fn renew_own_certificate(
        &self,
        csr_pem: &str,
    ) -> Result<NodeCertificate, ControlError> {
        let request = wire::RenewNodeCertificateRequest {
            csr_pem: csr_pem.to_owned(),
        };
        let mut rpc = self.inner.clone();
        read(within(MEMBERSHIP_TIMEOUT, rpc.renew_own_certificate(request)).await?)
    }

    /// Gets the manager's status.
    pub async fn status(&self) -> Result<ManagerState, ControlError> {
        let mut rpc = self.inner.clone();
        read(within(CALL_TIMEOUT, rpc.status(wire::Empty {})).await?)
    }
}

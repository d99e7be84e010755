//! The local service: the agent of this host has its manager create, join or leave a cluster, and
//! reads its state.

use std::{io, net::SocketAddr, pin::Pin, sync::Arc};

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use swarm_model::{
    autolock::{InvalidUnlockKey, KeyId, SecretKey},
    error::{Code, ControlError},
    types::Availability,
};
use swarm_proto::{
    Wire,
    client::{InitRequest, RestoreRequest},
    wire::{self, local_server::Local},
};
use tonic::{Request, Response, Status, Streaming};
use zeroize::Zeroizing;

use super::{malformed, refuse};
use crate::{
    backup::{self, Chunks},
    daemon::Manager,
};

/// The local service.
#[derive(Clone, Debug)]
pub(crate) struct LocalApi {
    manager: Arc<Manager>,
}

impl LocalApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
    }
}

#[tonic::async_trait]
impl Local for LocalApi {
    async fn init(
        &self,
        request: Request<wire::InitRequest>,
    ) -> Result<Response<wire::InitReply>, Status> {
        let request = InitRequest::from_wire(request.into_inner()).map_err(malformed)?;
        let made = self.manager.init(request).await.map_err(refuse)?;
        Ok(Response::new(made.to_wire()))
    }

    async fn restore(
        &self,
        request: Request<Streaming<wire::RestorePart>>,
    ) -> Result<Response<wire::NodeCertificate>, Status> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.and_then(|part| part.request);
        let first = first.ok_or_else(|| Status::invalid_argument("the request must come first"))?;
        let request = RestoreRequest {
            key: backup::key_of(first.key).map_err(refuse)?,
            csr_pem: first.csr_pem,
            listen_addr: SocketAddr::from_wire(first.listen_addr).map_err(malformed)?,
            advertise_addr: SocketAddr::from_wire(first.advertise_addr).map_err(malformed)?,
            availability: Availability::from_wire(first.availability).map_err(malformed)?,
            store_file: (!first.store_file.is_empty()).then(|| first.store_file.into()),
        };
        let data = parts.map_ok(|part| part.data).map_err(io::Error::other);
        let chunks: Chunks = data.fuse().boxed();
        let restored = self.manager.restore(request, chunks).await;
        Ok(Response::new(restored.map_err(refuse)?.to_wire()))
    }

    async fn join(
        &self,
        request: Request<wire::JoinClusterRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let request = request.into_inner();
        let listen = SocketAddr::from_wire(request.listen_addr).map_err(malformed)?;
        let advertise = SocketAddr::from_wire(request.advertise_addr).map_err(malformed)?;
        self.manager
            .join(&request.remote_addrs, listen, advertise)
            .await
            .map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn check_split(
        &self,
        request: Request<wire::CheckSplitRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let addr = request.into_inner().remote_addr;
        self.manager.check_split(&addr).await.map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn leave(
        &self,
        request: Request<wire::LeaveClusterRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let force = request.into_inner().force;
        self.manager.leave(force).await.map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn unlock(
        &self,
        request: Request<wire::UnlockRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let bytes = Zeroizing::new(request.into_inner().unlock_key);
        let key = SecretKey::from_slice(&bytes).ok_or_else(|| {
            refuse(ControlError::new(
                Code::Unauthenticated,
                InvalidUnlockKey::Length.to_string(),
            ))
        })?;
        self.manager.unlock(&key).await.map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    type WatchNodeKeysStream = Pin<Box<dyn Stream<Item = Result<wire::NodeKeys, Status>> + Send>>;

    async fn watch_node_keys(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Self::WatchNodeKeysStream>, Status> {
        Ok(Response::new(Box::pin(self.manager.watch_node_keys())))
    }

    async fn node_key_sealed(
        &self,
        request: Request<wire::NodeKeySealedRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let with = Some(KeyId(request.into_inner().sealed_with)).filter(|id| id.0 != 0);
        self.manager.node_keys.sealed(with);
        Ok(Response::new(wire::Empty {}))
    }

    async fn reload_certificates(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::Empty>, Status> {
        self.manager.reload_certificates().await.map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn renew_own_certificate(
        &self,
        request: Request<wire::RenewNodeCertificateRequest>,
    ) -> Result<Response<wire::NodeCertificate>, Status> {
        let csr_pem = request.into_inner().csr_pem;
        let issued = self.manager.renew_own_certificate(&csr_pem).await;
        Ok(Response::new(issued.map_err(refuse)?.to_wire()))
    }

    async fn status(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::ManagerState>, Status> {
        Ok(Response::new(self.manager.state().to_wire()))
    }
}

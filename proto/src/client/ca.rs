//! Getting and renewing a node's certificate.

use std::sync::Arc;

use swarm_model::{
    ca::{InvalidToken, JoinToken},
    error::{Code, ControlError, Reason},
    id::NodeId,
    requests::check_clock,
    time::Timestamp,
    types::{Availability, Role},
};
use tonic::transport::Channel;

use super::{CALL_TIMEOUT, MEMBERSHIP_TIMEOUT, read, within};
use crate::{
    Wire, now,
    tls::{self, Credentials, Csr, Identity, TlsError},
    wire,
};

/// The certificate authority's response to a request for a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct NodeCertificate {
    /// The node's identifier, which the authority has chosen.
    pub node_id: NodeId,
    /// The node's role according to the certificate.
    pub role: Role,
    /// The certificate chain with the node's certificate first, PEM.
    pub cert_chain_pem: String,
    /// The root certificate to trust, PEM.
    pub ca_pem: String,
    /// UDP port of the cluster's data path. It is set when the cluster is created and never
    /// changes.
    pub data_path_port: u16,
}

impl NodeCertificate {
    /// Combines the certificate with the private key that the request was made with.
    pub fn into_credentials(self, key_pem: String) -> Credentials {
        Credentials {
            key_pem,
            cert_chain_pem: self.cert_chain_pem,
            ca_pem: self.ca_pem,
        }
    }
}

/// Client of `swarm.v1.Ca`.
#[derive(Clone, Debug)]
pub struct CaClient {
    inner: wire::ca_client::CaClient<Channel>,
}

impl CaClient {
    /// Makes a client that uses a channel from [`crate::tls`].
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::ca_client::CaClient::new(channel),
        }
    }

    /// Gets the root certificate from an unauthenticated server. Its digest must be compared before
    /// it is trusted.
    pub async fn root_certificate(&self) -> Result<String, ControlError> {
        Ok(self.root().await?.cert_pem)
    }

    /// The clock of the server at `addr`. The server is not authenticated, because a wrong clock
    /// prevents that, so the reply is only good for a diagnosis.
    pub async fn clock_at(addr: &str) -> Option<Timestamp> {
        let root = Self::new(tls::unverified(addr).ok()?).root().await.ok()?;
        Some(Timestamp(root.now_ns)).filter(|time| !time.is_zero())
    }

    async fn root(&self) -> Result<wire::RootCertificate, ControlError> {
        let mut rpc = self.inner.clone();
        within(CALL_TIMEOUT, rpc.get_root_certificate(wire::Empty {})).await
    }

    /// Gets a certificate for a node that joins with a token.
    pub async fn issue(
        &self,
        csr_pem: &str,
        token: &str,
        availability: Availability,
    ) -> Result<NodeCertificate, ControlError> {
        let request = wire::IssueNodeCertificateRequest {
            csr_pem: csr_pem.to_owned(),
            token: token.to_owned(),
            availability: availability.to_wire(),
        };
        let mut rpc = self.inner.clone();
        read(within(MEMBERSHIP_TIMEOUT, rpc.issue_node_certificate(request)).await?)
    }

    /// Renews the certificate of the node that the channel's identity belongs to. The new
    /// certificate has the node's current role.
    pub async fn renew(&self, csr_pem: &str) -> Result<NodeCertificate, ControlError> {
        let request = wire::RenewNodeCertificateRequest {
            csr_pem: csr_pem.to_owned(),
        };
        let mut rpc = self.inner.clone();
        read(within(MEMBERSHIP_TIMEOUT, rpc.renew_node_certificate(request)).await?)
    }

    /// Joins a cluster for the first time. It gets the root certificate from the unauthenticated
    /// server at `addr` (`host:port`), compares its digest with the one in the token, connects
    /// again with only this root trusted, and requests a certificate. No secret is sent before the
    /// comparison.
    pub async fn join(
        addr: &str,
        token: &str,
        csr: &Csr,
        availability: Availability,
    ) -> Result<NodeCertificate, ControlError> {
        let parsed: JoinToken = token.parse().map_err(|error: InvalidToken| {
            ControlError::new(Code::InvalidArgument, error.to_string())
        })?;
        let root = Self::new(tls::unverified(addr).map_err(|error| unusable(&error))?)
            .root()
            .await?;
        let (ca_pem, theirs) = (root.cert_pem, Timestamp(root.now_ns));
        if tls::digest(&ca_pem) != parsed.digest {
            let expected = hex::encode(parsed.digest);
            let text = format!("remote CA does not match fingerprint. Expected: {expected}");
            let refusal = ControlError::new(Code::Unauthenticated, text);
            return Err(refusal.because(Reason::OtherAuthority));
        }
        if !theirs.is_zero() {
            check_clock(now(), theirs)?;
        }
        let trusted = tls::anonymous(addr, &ca_pem).map_err(|error| unusable(&error))?;
        Self::new(trusted)
            .issue(&csr.csr_pem, token, availability)
            .await
    }

    /// Renews the certificate over a new connection with the present identity.
    pub async fn renew_at(
        addr: &str,
        identity: &Arc<Identity>,
        csr: &Csr,
    ) -> Result<NodeCertificate, ControlError> {
        let channel = tls::any_manager(addr, identity).map_err(|error| unusable(&error))?;
        Self::new(channel).renew(&csr.csr_pem).await
    }
}

fn unusable(error: &TlsError) -> ControlError {
    ControlError::new(Code::Unauthenticated, error.to_string())
}

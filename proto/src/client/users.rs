//! The calls of the control service about users.

use std::time::Duration;

use swarm_model::{
    error::ControlError,
    requests::Grant,
    types::{User, UserSpec},
};

use super::{CALL_TIMEOUT, ControlClient, collect, read, within};
use crate::{Wire as _, wire};

/// The certificate of a user or of a TLS port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiCertificate {
    /// The certificate, PEM.
    pub cert_pem: String,
    /// The users' root, PEM.
    pub ca_pem: String,
}

impl ControlClient {
    /// Gets all users.
    pub async fn users(&self) -> Result<Vec<User>, ControlError> {
        collect(self.rpc().list_users(wire::Empty {})).await
    }

    /// Creates a user, and returns a certificate for the key of the request.
    pub async fn create_user(
        &self,
        spec: &UserSpec,
        csr_pem: String,
    ) -> Result<ApiCertificate, ControlError> {
        let (mut rpc, spec) = (self.rpc(), Some(spec.to_wire()));
        let created = rpc.create_user(self.signed(wire::CreateUserRequest { spec, csr_pem }));
        read(within(CALL_TIMEOUT, created).await?)
    }

    /// Lets a user expire after `lifetime` from now.
    pub async fn renew_user(&self, name: &str, lifetime: Duration) -> Result<(), ControlError> {
        let request = self.signed(wire::RenewUserRequest {
            name: name.to_owned(),
            lifetime_ns: u64::try_from(lifetime.as_nanos()).unwrap_or(u64::MAX),
        });
        let mut rpc = self.rpc();
        let renewed = within(CALL_TIMEOUT, rpc.renew_user(request)).await;
        renewed.map(drop)
    }

    /// Grants or revokes a user's right to change services that have root on their host.
    pub async fn update_user(
        &self,
        name: &str,
        allows_host_root: bool,
    ) -> Result<(), ControlError> {
        let request = self.signed(wire::UpdateUserRequest {
            name: name.to_owned(),
            allows_host_root,
        });
        let mut rpc = self.rpc();
        let updated = within(CALL_TIMEOUT, rpc.update_user(request)).await;
        updated.map(drop)
    }

    /// Removes a user.
    pub async fn remove_user(&self, name: &str) -> Result<(), ControlError> {
        let (mut rpc, text) = (self.rpc(), name.to_owned());
        let request = self.signed(wire::Reference { text });
        let removed = within(CALL_TIMEOUT, rpc.remove_user(request)).await;
        removed.map(drop)
    }

    /// Gets what the holder of a certificate may do now.
    pub async fn grant(&self, name: &str, fingerprint: &str) -> Result<Grant, ControlError> {
        let request = wire::GrantRequest {
            name: name.to_owned(),
            fingerprint: fingerprint.to_owned(),
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_grant(request)).await?)
    }

    /// Gets a certificate for a manager's TLS port.
    pub async fn server_certificate(
        &self,
        csr_pem: String,
    ) -> Result<ApiCertificate, ControlError> {
        let mut rpc = self.rpc();
        let signed = rpc.get_server_certificate(wire::ServerCertificateRequest { csr_pem });
        read(within(CALL_TIMEOUT, signed).await?)
    }
}

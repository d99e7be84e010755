//! The control service's calls for users, and the certificates that their root signs.

use std::time::Duration;

use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    id::FileId,
    requests::{ApiCertificate, Grant},
    store::{Store, Transaction},
    time::Timestamp,
    types::{FileSpec, User, UserSpec},
};

use super::{Reader, Writer};
use crate::{
    ca::{SignError, new_user_root, sign_server, sign_user},
    clock::now,
};

impl Reader {
    pub(super) async fn users(&self) -> Result<Vec<User>, ControlError> {
        self.read(|store| Ok(store.users().cloned().collect()))
            .await
    }

    pub(super) async fn grant(
        &self,
        name: String,
        fingerprint: String,
    ) -> Result<Grant, ControlError> {
        self.read(|store| control::authenticate(store, &name, &fingerprint, now()))
            .await
    }

    pub(super) async fn server_certificate(
        &self,
        csr_pem: String,
    ) -> Result<ApiCertificate, ControlError> {
        self.read(|store| sign_for_server(store, &csr_pem)).await
    }
}

impl Writer {
    pub(super) async fn create_user(
        &self,
        spec: UserSpec,
        csr_pem: String,
    ) -> Result<ApiCertificate, ControlError> {
        self.write(|store, now| sign_and_create(store, &spec, &csr_pem, now))
            .await
    }

    pub(super) async fn renew_user(
        &self,
        name: String,
        lifetime: Duration,
    ) -> Result<(), ControlError> {
        self.commit(|store, now| control::renew_user(store, &name, lifetime, now))
            .await
    }

    pub(super) async fn update_user(
        &self,
        name: String,
        allows_host_root: bool,
    ) -> Result<(), ControlError> {
        self.commit(|store, now| control::update_user(store, &name, allows_host_root, now))
            .await
    }

    pub(super) async fn compare_secret(
        &self,
        user: String,
        id: FileId,
        content: FileSpec,
    ) -> Result<(), ControlError> {
        self.write(|store, now| control::compare_secret(store, &user, (&id, &content.data), now))
            .await?
    }

    pub(super) async fn remove_user(&self, name: String) -> Result<(), ControlError> {
        self.commit(|store, now| control::remove_user(store, &name, now))
            .await
    }
}

fn sign_and_create(
    store: &Store,
    spec: &UserSpec,
    csr_pem: &str,
    now: Timestamp,
) -> Result<(ApiCertificate, Transaction), ControlError> {
    control::check_user(store, spec)?;
    let root = control::user_root(store).cloned();
    let root = root.map_or_else(new_user_root, Ok).map_err(unsigned)?;
    let (cert_pem, fingerprint) = sign_user(&root, csr_pem, spec).map_err(unsigned)?;
    let ca_pem = root.cert_pem.clone();
    let transaction = control::create_user(store, spec.clone(), (root, fingerprint), now)?;
    Ok((ApiCertificate { cert_pem, ca_pem }, transaction))
}

fn sign_for_server(store: &Store, csr_pem: &str) -> Result<ApiCertificate, ControlError> {
    let no_users = || ControlError::new(Code::FailedPrecondition, "the swarm has no users");
    let root = control::user_root(store).ok_or_else(no_users)?;
    let names = control::server_names(store).into_iter().collect();
    Ok(ApiCertificate {
        cert_pem: sign_server(root, csr_pem, names).map_err(unsigned)?,
        ca_pem: root.cert_pem.clone(),
    })
}

fn unsigned(error: SignError) -> ControlError {
    match error {
        SignError::Request(error) => {
            let text = format!("invalid certificate request: {error}");
            ControlError::new(Code::InvalidArgument, text)
        }
        SignError::Random(_) => ControlError::new(Code::Unknown, error.to_string()),
    }
}

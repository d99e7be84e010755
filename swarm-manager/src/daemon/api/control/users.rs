//! The control service's calls for users, and the certificates that their root signs.

use std::time::Duration;

use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    store::{Store, Transaction},
    time::Timestamp,
    types::UserSpec,
};
use swarm_proto::{Wire as _, client::ApiCertificate, convert::required, wire};
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::{
    ca::{SignError, new_user_root, sign_server, sign_user},
    clock::now,
    daemon::api::malformed,
};

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::User>> {
    api.list(|store, _| store.users().cloned().collect::<Vec<_>>())
        .await
}

pub(super) async fn create(
    api: &ControlApi,
    request: wire::CreateUserRequest,
) -> Reply<wire::ApiCertificate> {
    let wire::CreateUserRequest { spec, csr_pem } = request;
    let spec = required(spec, "spec").map_err(malformed)?;
    let written = api.write(|store, now| sign_and_create(store, &spec, &csr_pem, now));
    Ok(Response::new(written.await?.to_wire()))
}

pub(super) async fn renew(api: &ControlApi, request: wire::RenewUserRequest) -> Reply<wire::Empty> {
    let (name, lifetime) = (request.name, Duration::from_nanos(request.lifetime_ns));
    api.write(|store, now| Ok(((), control::renew_user(store, &name, lifetime, now)?)))
        .await?;
    Ok(Response::new(wire::Empty {}))
}

pub(super) async fn update(
    api: &ControlApi,
    request: wire::UpdateUserRequest,
) -> Reply<wire::Empty> {
    let (name, allows) = (request.name, request.allows_host_root);
    api.write(|store, now| Ok(((), control::update_user(store, &name, allows, now)?)))
        .await?;
    Ok(Response::new(wire::Empty {}))
}

pub(super) async fn remove(api: &ControlApi, request: wire::Reference) -> Reply<wire::Empty> {
    let name = request.text;
    api.write(|store, now| Ok(((), control::remove_user(store, &name, now)?)))
        .await?;
    Ok(Response::new(wire::Empty {}))
}

pub(super) async fn grant(api: &ControlApi, request: wire::GrantRequest) -> Reply<wire::Grant> {
    let wire::GrantRequest { name, fingerprint } = request;
    let grant = api.read(|store, _| control::authenticate(store, &name, &fingerprint, now()));
    Ok(Response::new(grant.await?.to_wire()))
}

pub(super) async fn server_certificate(
    api: &ControlApi,
    request: wire::ServerCertificateRequest,
) -> Reply<wire::ApiCertificate> {
    let csr_pem = request.csr_pem;
    let signed = api.read(|store, _| sign_for_server(store, &csr_pem));
    Ok(Response::new(signed.await?.to_wire()))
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

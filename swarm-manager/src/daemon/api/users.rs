//! The calls of the control service that sign with the users' root.

use swarm_core::{
    control::{self, Code, ControlError},
    model::UserSpec,
    store::{Store, Transaction},
    time::Timestamp,
};
use swarm_proto::client::ApiCertificate;

use crate::ca::{SignError, new_user_root, sign_server, sign_user};

pub(super) fn create(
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

pub(super) fn server_certificate(
    store: &Store,
    csr_pem: &str,
) -> Result<ApiCertificate, ControlError> {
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

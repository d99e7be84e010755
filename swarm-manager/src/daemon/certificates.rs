//! The node's certificate in the manager. The agent owns the files and notifies the manager when
//! they have changed.

use std::sync::Arc;

use rustls::pki_types::pem::{PemObject as _, SectionKind};
use swarm_model::error::{Code, ControlError};
use swarm_proto::tls::{CA_FILE, CERT_FILE, Credentials, Identity, KEY_FILE, NodeKeys};

use super::{DaemonError, Manager};

impl Manager {
    /// Reads the certificate files.
    pub(crate) fn credentials(&self, keys: &NodeKeys) -> Result<Credentials, DaemonError> {
        let dir = &self.settings.certificates;
        let unusable = |name, problem| DaemonError::NoCredentials {
            path: dir.join(name),
            problem,
        };
        let Some(found) = Credentials::load_with(dir, keys)? else {
            let mut names = [CA_FILE, CERT_FILE].into_iter();
            let missing = names.find(|name| !dir.join(name).exists());
            return Err(unusable(missing.unwrap_or(KEY_FILE), "is missing"));
        };
        let texts = [
            (KEY_FILE, &found.key_pem),
            (CERT_FILE, &found.cert_chain_pem),
            (CA_FILE, &found.ca_pem),
        ];
        let damaged = texts.iter().find(|(_, text)| !is_pem(text));
        match damaged.map(|(name, _)| *name) {
            Some(name) => Err(unusable(name, "is empty, truncated or not PEM")),
            None => Ok(found),
        }
    }

    /// Makes a TLS identity from the certificates.
    pub(crate) fn identity(&self, credentials: &Credentials) -> Result<Arc<Identity>, DaemonError> {
        Identity::new(credentials).map_err(|source| DaemonError::Tls {
            dir: self.settings.certificates.clone(),
            source,
        })
    }

    /// Reads the certificate files again and uses them. Waits for a start in progress, because that
    /// may have read the old files.
    pub(crate) async fn reload_certificates(&self) -> Result<(), ControlError> {
        let _alone = self.changing.lock().await;
        let refused =
            |error: DaemonError| ControlError::new(Code::FailedPrecondition, error.to_string());
        let running = self.running()?;
        let keys = running.raft.db().sealer().node_keys();
        let credentials = self.credentials(&keys).map_err(refused)?;
        running
            .identity
            .replace(&credentials)
            .map_err(|source| DaemonError::Tls {
                dir: self.settings.certificates.clone(),
                source,
            })
            .map_err(refused)?;
        tracing::info!("the new certificate files are in use");
        Ok(())
    }
}

/// Whether a text has at least one PEM section, and only complete ones.
fn is_pem(text: &str) -> bool {
    let sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes());
    let sections: Result<Vec<_>, _> = sections.collect();
    sections.is_ok_and(|sections| !sections.is_empty())
}

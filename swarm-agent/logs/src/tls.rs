//! The TLS configuration for a syslog server (RFC 5425).

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use swarm_executor_base::tls::Verifier;
use swarm_executor_base::tls::pem::{certificates, unusable};
use swarm_model::logs::driver::SyslogTls;

/// Reads the files that the options name. The error says which one cannot be used.
pub(super) fn config(files: &SyslogTls) -> io::Result<Arc<ClientConfig>> {
    let verifier = match files.ca_cert.as_ref().map(certificates).transpose()? {
        _ if files.skip_verify => Verifier::accepting_any(),
        Some(roots) => Verifier::trusting_only(roots),
        None => Verifier::trusting(Vec::new()),
    };
    let Some((cert, key)) = &files.identity else {
        return Ok(Arc::new(verifier.client().with_no_client_auth()));
    };
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, &error))?;
    let config = verifier
        .client()
        .with_client_auth_cert(certificates(cert)?, secret);
    Ok(Arc::new(config.map_err(|error| unusable(key, &error))?))
}

//! What a log shim takes over from the agent. containerd starts the shim, so it inherits none of
//! this.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use nix::sched::{CloneFlags, setns};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use swarm_executor_base::proxy::Proxies;
use swarm_executor_base::tls::{Verifier, pem};
use swarm_model::logs::driver::Collector;

const CA_FILE: &str = "SSL_CERT_FILE";

/// The agent's surroundings.
#[derive(Clone, Default, derive_more::Debug, Serialize, Deserialize)]
pub struct Environment {
    /// They include keys, and the passwords of proxies.
    #[debug(skip)]
    pub(super) variables: BTreeMap<String, String>,
    pub(super) home: Option<PathBuf>,
    pub(super) network_namespace: Option<PathBuf>,
}

impl Environment {
    /// What the client of a collector needs of this process's surroundings.
    pub fn for_collector(collector: &Collector) -> Self {
        let is_needed = |name: &str| {
            name == CA_FILE
                || name.to_ascii_uppercase().ends_with("_PROXY")
                || (name.starts_with("AWS_") && matches!(collector, Collector::CloudWatch(_)))
        };
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self {
            variables: variables.filter(|(name, _)| is_needed(name)).collect(),
            home: std::env::home_dir(),
            ..Self::for_plugin()
        }
    }

    /// A plugin may listen on a TCP port.
    pub fn for_plugin() -> Self {
        Self {
            network_namespace: Some(format!("/proc/{}/ns/net", std::process::id()).into()),
            ..Self::default()
        }
    }

    /// An empty variable counts as missing.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.variables.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }

    pub(super) fn proxies(&self) -> Proxies {
        Proxies::from_variables(|name| self.get(name).map(str::to_owned))
    }

    /// The authorities that the agent trusts beside the system's.
    pub(super) fn certificates(&self) -> io::Result<Vec<CertificateDer<'static>>> {
        self.get(CA_FILE)
            .map_or_else(|| Ok(Vec::new()), pem::certificates)
    }

    /// Trusts what the agent trusts.
    pub(super) fn tls(&self) -> io::Result<ClientConfig> {
        let verifier = Verifier::trusting(self.certificates()?);
        Ok(verifier.client().with_no_client_auth())
    }

    /// Moves this thread, and those that it starts, to the agent's network namespace, which need
    /// not be containerd's.
    pub(super) fn enter_network(&self) -> io::Result<()> {
        let Some(path) = &self.network_namespace else {
            return Ok(());
        };
        let namespace = File::open(path)?;
        if namespace.metadata()?.ino() != fs::metadata("/proc/thread-self/ns/net")?.ino() {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
        }
        Ok(())
    }
}

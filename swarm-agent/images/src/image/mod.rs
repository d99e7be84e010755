//! What this crate reads from an image: its configuration file, as far as a container needs it, and
//! the identifiers of unpacked layers. Pure.

pub mod archive;
pub mod compose;
pub mod lookup;
pub mod retention;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use swarm_model::time::Timestamp;
use swarm_model::types::Healthcheck;

/// An image in the local store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// Its complete name; empty for an untagged image.
    pub reference: String,
    /// The name that an untagged image has lost, if that is known.
    pub former_reference: String,
    /// Digest by which its registry knows it: that of the index, if it came from one.
    pub manifest_digest: String,
    /// Digests of its index and its manifest, as far as they are in the store.
    pub stored_digests: Vec<String>,
    /// Digest of the configuration: Docker's image ID.
    pub config_digest: String,
    /// For a committed image, the ID of its container's image.
    pub parent: String,
    /// It was pulled under this name: not built, loaded, imported, committed, tagged or copied.
    pub pullable: bool,
    /// It is not `pullable`, but its registry has had it under this name.
    pub pushed: bool,
    /// When it got this name or was last pushed; zero if it is `pullable`.
    pub tagged_at: Timestamp,
    pub size_bytes: u64,
    pub labels: BTreeMap<String, String>,
    pub exposed_ports: Vec<String>,
    /// Digests and sizes in bytes of the layers, the lowest first.
    pub layers: Vec<(String, u64)>,
    /// The whole configuration file.
    pub document: Value,
}

/// A reference to a blob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BlobInfo {
    pub media_type: String,
    pub digest: String,
    /// In bytes.
    pub size: u64,
}

/// The blobs of one platform's image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageBlobs {
    pub manifest: BlobInfo,
    pub config: BlobInfo,
    /// The lowest first.
    pub layers: Vec<BlobInfo>,
}

/// Where a pulled image came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullOutcome {
    /// The registry confirmed or sent it.
    Pulled(Image),
    /// A digest reference that was already complete here: the registry was not asked.
    Present(Image),
    /// The registry could not provide it, the copy from an earlier pull is used (as Docker nodes
    /// do).
    Kept {
        image: Image,
        failure: swarm_executor_base::PullFailure,
    },
}

impl PullOutcome {
    pub fn image(&self) -> &Image {
        match self {
            Self::Pulled(image) | Self::Present(image) | Self::Kept { image, .. } => image,
        }
    }
}

/// What happens to a layer of an image that is being pulled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullProgress {
    /// The complete reference that is pulled.
    pub image: String,
    /// Digest of the layer.
    pub layer: String,
    pub step: PullStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStep {
    /// The layer is here already.
    Present,
    Downloading {
        done_bytes: u64,
        total_bytes: u64,
    },
    Downloaded,
    /// The layer is unpacked.
    Complete,
}

/// The configuration file of an image (OCI and Docker schema 2 agree on these fields). Go writes
/// empty lists as `null`, hence the options.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct ImageConfig {
    #[serde(default)]
    config: Option<Settings>,
    rootfs: RootFs,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct RootFs {
    #[serde(default)]
    diff_ids: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Settings {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    volumes: Option<BTreeMap<String, Value>>,
    exposed_ports: Option<BTreeMap<String, Value>>,
    healthcheck: Option<ImageHealthcheck>,
    shell: Option<Vec<String>>,
}

/// The HEALTHCHECK of an image. Times are in nanoseconds.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ImageHealthcheck {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    start_interval: u64,
    retries: i64,
}

impl From<ImageHealthcheck> for Healthcheck {
    fn from(check: ImageHealthcheck) -> Self {
        Self {
            test: check.test.unwrap_or_default(),
            interval: Duration::from_nanos(check.interval),
            timeout: Duration::from_nanos(check.timeout),
            retries: check.retries,
            start_period: Duration::from_nanos(check.start_period),
            start_interval: Duration::from_nanos(check.start_interval),
        }
    }
}

/// The part of an image that shapes a container's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageDefaults {
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    pub env: Vec<String>,
    pub user: String,
    pub workdir: String,
    pub stop_signal: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub volumes: Vec<String>,
    pub exposed_ports: Vec<String>,
    pub healthcheck: Option<Healthcheck>,
    /// The shell of commands that are one line of text. Empty if the image names none.
    pub shell: Vec<String>,
}

impl ImageConfig {
    pub fn parse(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }

    pub fn diff_ids(&self) -> &[String] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }

    pub fn defaults(&self) -> ImageDefaults {
        let settings = self.config.clone().unwrap_or_default();
        ImageDefaults {
            entrypoint: settings.entrypoint.unwrap_or_default(),
            cmd: settings.cmd.unwrap_or_default(),
            env: settings.env.unwrap_or_default(),
            user: settings.user.unwrap_or_default(),
            workdir: settings.working_dir.unwrap_or_default(),
            stop_signal: settings.stop_signal.filter(|signal| !signal.is_empty()),
            labels: settings.labels.unwrap_or_default(),
            volumes: settings.volumes.unwrap_or_default().into_keys().collect(),
            exposed_ports: settings
                .exposed_ports
                .unwrap_or_default()
                .into_keys()
                .collect(),
            healthcheck: settings.healthcheck.map(Healthcheck::from),
            shell: settings.shell.unwrap_or_default(),
        }
    }
}

/// `sha256:` and the hexadecimal digest of `bytes`.
pub fn sha256_digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

/// Names of the unpacked states after each layer (OCI image specification, "Layer ChainID"):
/// c0 = d0, cn = sha256(c(n-1) + " " + dn).
pub fn chain_ids(diff_ids: &[String]) -> Vec<String> {
    let mut chain: Vec<String> = Vec::with_capacity(diff_ids.len());
    for diff_id in diff_ids {
        let next = match chain.last() {
            None => diff_id.clone(),
            Some(parent) => sha256_digest(format!("{parent} {diff_id}").as_bytes()),
        };
        chain.push(next);
    }
    chain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_tolerates_gos_nulls_and_missing_parts() {
        let full = ImageConfig::parse(
            br#"{"config":{"Entrypoint":["/e"],"Cmd":null,"Env":["A=1"],"User":"u","WorkingDir":"/w",
                "StopSignal":"SIGINT","Volumes":{"/data":{}},"ExposedPorts":{"80/tcp":{}},"Labels":null,
                "Healthcheck":{"Test":["CMD-SHELL","a"],"Interval":3000000000,"Retries":2},"Shell":["/bin/bash","-c"]},
                "rootfs":{"type":"layers","diff_ids":["sha256:a"]},"architecture":"amd64"}"#,
        )
        .unwrap();
        assert_eq!(full.diff_ids(), ["sha256:a"]);
        assert_eq!(
            full.defaults(),
            ImageDefaults {
                entrypoint: vec!["/e".into()],
                env: vec!["A=1".into()],
                user: "u".into(),
                workdir: "/w".into(),
                stop_signal: Some("SIGINT".into()),
                volumes: vec!["/data".into()],
                exposed_ports: vec!["80/tcp".into()],
                healthcheck: Some(Healthcheck {
                    test: vec!["CMD-SHELL".into(), "a".into()],
                    interval: Duration::from_secs(3),
                    retries: 2,
                    ..Healthcheck::default()
                }),
                shell: vec!["/bin/bash".into(), "-c".into()],
                ..ImageDefaults::default()
            }
        );
        let bare = ImageConfig::parse(br#"{"rootfs":{"diff_ids":null}}"#).unwrap();
        assert_eq!(
            (bare.defaults(), bare.diff_ids().len()),
            (ImageDefaults::default(), 0)
        );
        assert!(ImageConfig::parse(b"{}").is_err());
    }

    #[test]
    fn chain_ids_combine_the_layers_below() {
        let d = |c: &str| format!("sha256:{}", c.repeat(64));
        let chain = chain_ids(&[d("a"), d("b")]);
        assert_eq!(chain[0], d("a"));
        let joined = format!("{} {}", d("a"), d("b"));
        assert_eq!(chain[1], sha256_digest(joined.as_bytes()));
        assert!(chain_ids(&[]).is_empty());
    }
}

//! What a caller asks for. A container is described by `swarm-core`'s own specification; what that
//! means for the kernel is decided in `oci`, what it means for containerd in `containerd`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_core::model::{
    ContainerSpec, DEFAULT_STOP_GRACE_PERIOD, FileData, LogDriver, MountKind, ResourceRequirements,
};
use swarm_core::standalone::runtime::RuntimeOptions;

use crate::Error;
use crate::signal::{SIGTERM, parse_signal};

/// Longest identifier containerd accepts.
const MAX_ID_LENGTH: usize = 76;

/// A container's identifier: 64 hexadecimal digits when generated, any name containerd accepts
/// else.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ContainerId(String);

impl ContainerId {
    /// Checks containerd's rule: letters and digits, `.`, `_`, `-` between them, at most 76 bytes.
    pub fn new(id: impl Into<String>) -> Result<Self, Error> {
        let id = id.into();
        let edges = id.starts_with(|c: char| c.is_ascii_alphanumeric())
            && id.ends_with(|c: char| c.is_ascii_alphanumeric());
        let inner = id
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        if edges && inner && id.len() <= MAX_ID_LENGTH {
            Ok(Self(id))
        } else {
            Err(Error::InvalidContainerId { id })
        }
    }

    /// An identifier of Docker's form, from 32 random bytes.
    pub fn from_random(bytes: [u8; 32]) -> Self {
        Self(hex::encode(bytes))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first twelve characters: what tables show and what the default host name is.
    pub fn short(&self) -> &str {
        self.0.get(..12).unwrap_or(&self.0)
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A container to make: the spec as managers send it, and what only this node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSetup {
    /// The user's spec. `labels` are all labels of the container, the caller's own among them.
    pub spec: ContainerSpec,
    pub resources: ResourceRequirements,
    /// Docker's name (`web.1.<task id>`). It is only shown; containers are identified by their
    /// [`ContainerId`].
    pub name: String,
    /// Path of a prepared network namespace; `None`: a new one with nothing but `lo`.
    pub netns: Option<PathBuf>,
    /// The user's `net.*` sysctls that this namespace has got already. They are only shown.
    pub netns_sysctls: BTreeMap<String, String>,
    /// Whether that is the host's own namespace, whose settings no container changes.
    pub host_network: bool,
    /// Whole text of `/etc/hosts` and `/etc/resolv.conf`.
    pub hosts: String,
    pub resolv_conf: String,
    /// Secrets and configs. They are never stored with the container.
    #[serde(skip)]
    pub files: Vec<ContainerFile>,
    /// `None`: as the executor is configured. Containers of version 0.1.0 may have it.
    pub log: Option<LogRotation>,
    /// Where the output goes; `None`: as the executor is configured.
    pub log_driver: Option<LogDriver>,
    /// `None` for a task.
    pub standalone: Option<RuntimeOptions>,
}

/// A file that the container can read. Its content is only in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerFile {
    /// Absolute path in the container.
    pub target: String,
    pub data: FileData,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

pub fn stop_grace_period(spec: &ContainerSpec) -> Duration {
    spec.stop_grace_period.unwrap_or(DEFAULT_STOP_GRACE_PERIOD)
}

pub fn stop_signal(spec: &ContainerSpec, of_image: Option<&String>) -> Result<u32, Error> {
    let own = Some(&spec.stop_signal).filter(|name| !name.is_empty());
    own.or(of_image)
        .map_or(Ok(SIGTERM), |name| parse_signal(name))
}

pub fn uses_volume(spec: &ContainerSpec, name: &str) -> bool {
    let mut kinds = spec.mounts.iter().map(|mount| &mount.kind);
    kinds.any(|kind| matches!(kind, MountKind::Volume(volume) if volume.source == name))
}

/// When a container's log is rotated. Sizes are those on disk, where each line takes about 70 bytes
/// more than its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRotation {
    /// A file is rotated before it grows beyond this; `None`: never.
    pub max_size_bytes: Option<u64>,
    /// At least 1; the current file counts.
    pub max_files: u32,
}

impl Default for LogRotation {
    /// 30 MiB per container. Docker's json-file logs grow without bound by default.
    fn default() -> Self {
        Self {
            max_size_bytes: Some(10 << 20),
            max_files: 3,
        }
    }
}

/// A command to run in a running container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecSpec {
    pub command: Vec<String>,
    /// Added to the container's own environment.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    pub user: Option<String>,
    pub tty: bool,
    /// Open a standard input that [`crate::ExecStream`] can write to.
    pub stdin: bool,
    /// Height and width of its terminal at the start.
    pub console_size: Option<[u16; 2]>,
    /// With all capabilities.
    pub privileged: bool,
}

/// What a client wants of a container's streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttachSpec {
    /// First what is in the log.
    pub logs: bool,
    /// The output from now on.
    pub stream: bool,
    /// Its standard input too; only with `stream`.
    pub stdin: bool,
}

/// Whether the first client that ends its input closes the container's stdin. With a terminal
/// that would hang up.
pub(crate) fn closes_stdin(setup: &ContainerSetup) -> bool {
    let standalone = setup.standalone.as_ref();
    standalone.is_some_and(|options| options.stdin_once) && !setup.spec.tty
}

/// What to pull and as whom. Without credentials the registry is asked anonymously.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    pub image: String,
    pub auth: Option<RegistryCredentials>,
}

/// What a user shows a registry.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub enum RegistryCredentials {
    Password {
        username: String,
        #[debug(skip)]
        password: String,
    },
    /// What a registry has given at `docker login`. Its authorization server exchanges it for an
    /// access token.
    IdentityToken(#[debug(skip)] String),
    /// What the registry itself takes as a bearer token. Docker calls it `registrytoken`.
    AccessToken(#[debug(skip)] String),
}

impl RegistryCredentials {
    /// A user with a password. Docker's credential helpers give an identity token as the password
    /// of the user `<token>`.
    pub fn of_user(username: String, password: String) -> Self {
        if username == "<token>" {
            return Self::IdentityToken(password);
        }
        Self::Password { username, password }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_ids_follow_containerds_rule() {
        for good in ["a", "web.1.abc", "A-b_c.9", &"a".repeat(76)] {
            assert_eq!(ContainerId::new(good).unwrap().as_str(), good);
        }
        for bad in ["", "-a", "a-", "a/b", "a b", "../x", &"a".repeat(77)] {
            assert!(ContainerId::new(bad).is_err(), "{bad:?}");
        }
        let id = ContainerId::from_random([0xab; 32]);
        assert_eq!((id.as_str().len(), id.short()), (64, "abababababab"));
        assert_eq!(ContainerId::new("abc").unwrap().short(), "abc");
    }
}

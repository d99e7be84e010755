//! What can go wrong between a caller and the containers, with Docker's message where Docker has
//! some, because these texts end up in `service ps`. Facts are in the variants.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_model::image_reference::InvalidReference;
use swarm_model::logs::driver::LogRefusal;

use crate::ContainerId;

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A call has got no reply. It may have taken effect, or still do so.
    #[error(
        "{} containerd at {}: {reason}",
        if *timed_out { "timed out waiting for" } else { "cannot connect to" },
        socket.display()
    )]
    Unreachable {
        socket: PathBuf,
        reason: String,
        /// The connection stands, but containerd or a shim hangs.
        timed_out: bool,
    },
    #[error("containerd: {call}: {message}")]
    Containerd {
        call: &'static str,
        code: tonic::Code,
        message: String,
    },
    #[error("containerd: {call}: invalid response: {reason}")]
    BadResponse { call: &'static str, reason: String },
    #[error(
        "cannot use the snapshotter {name}: {reason}; name one of these with --snapshotter: {}",
        usable.join(", ")
    )]
    Snapshotter {
        name: String,
        reason: String,
        usable: Vec<String>,
    },
    #[error(
        "cannot load the AppArmor profile swarm-default: {reason}; to run tasks without it, start the agent with --apparmor disabled"
    )]
    AppArmor { reason: String },
    #[error("\"{id}\" is not a container identifier")]
    InvalidContainerId { id: String },
    #[error("No such container: {id}")]
    NoSuchContainer { id: ContainerId },
    #[error("Conflict. The container \"{id}\" already exists")]
    ContainerExists { id: ContainerId },
    #[error(
        "cannot remove container \"{id}\": container is running: stop the container before removing or force remove"
    )]
    StillRunning { id: ContainerId },
    #[error(
        "processes of container {id} were killed and do not end: the kernel waits for a device or a file system that does not respond"
    )]
    Unkillable { id: ContainerId },
    #[error("Container {id} is not running")]
    NotRunning { id: ContainerId },
    #[error("Container {id} is paused, unpause the container before exec")]
    Paused { id: ContainerId },
    #[error("container {id} is already paused")]
    AlreadyPaused { id: ContainerId },
    #[error("Container {id} is not paused")]
    NotPaused { id: ContainerId },
    #[error("container {id} has ended, a container is started once")]
    Ended { id: ContainerId },
    #[error(
        "the exit code of container {id} is not known: its process vanished with the machine or its shim"
    )]
    ExitUnknown { id: ContainerId },
    #[error(transparent)]
    InvalidReference(#[from] InvalidReference),
    #[error("{}", no_image(image, failure.as_ref()))]
    NoSuchImage {
        image: String,
        failure: Option<PullFailure>,
    },
    #[error("image {image} cannot be used: {reason}")]
    UnusableImage { image: String, reason: String },
    /// An archive, a name or a platform from which no image can be made.
    #[error("{0}")]
    InvalidImage(String),
    /// Of a request that is no pull.
    #[error(transparent)]
    Registry(PullFailure),
    #[error("no command specified")]
    NoCommand,
    #[error("{0}")]
    User(#[from] UserError),
    #[error("invalid mount config for type \"{kind}\": {reason}")]
    InvalidMount { kind: &'static str, reason: String },
    #[error("Duplicate mount point: {target}")]
    DuplicateMount { target: String },
    #[error("invalid CapAdd or CapDrop: unknown capability: \"{name}\"")]
    UnknownCapability { name: String },
    #[error("decoding seccomp profile failed: {reason}")]
    Seccomp { reason: String },
    /// A setting of a standalone container that this host cannot provide.
    #[error("{reason}")]
    InvalidSetting { reason: String },
    #[error("invalid ulimit type: {name}")]
    UnknownUlimit { name: String },
    #[error("Invalid signal: {name}")]
    UnknownSignal { name: String },
    #[error(transparent)]
    LogDriver(#[from] LogRefusal),
    #[error("failed to initialize logging driver: {reason}")]
    Logger { reason: String },
    #[error("configured logging driver does not support reading")]
    LogsNotKept,
    #[error("failed to create task for container: {message}")]
    Start { exit_code: u32, message: String },
    #[error("{message}")]
    Exec { exit_code: u32, message: String },
    #[error(
        "create {name}: \"{name}\" includes invalid characters for a local volume name, only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute path"
    )]
    InvalidVolumeName { name: String },
    #[error("create {name}: {reason}")]
    VolumeOptions { name: String, reason: String },
    #[error(
        "cannot mount volume {name}: its driver options were lost with {}; give them again with `docker volume create --opt ... {name}`",
        path.display()
    )]
    VolumeOptionsLost { name: String, path: PathBuf },
    #[error("failed to mount local volume: mount {device}:{}: {source}", target.display())]
    MountVolume {
        device: String,
        target: PathBuf,
        source: Arc<io::Error>,
    },
    #[error("{action} {name}: {reason}")]
    VolumePlugin {
        action: &'static str,
        name: String,
        /// Names the plugin.
        reason: String,
        /// The plugin is missing, disabled or not up.
        is_absent: bool,
    },
    #[error("driver '{driver}' already has volume '{name}': volume name must be unique")]
    VolumeOfOtherDriver { name: String, driver: String },
    #[error("get {name}: no such volume")]
    NoSuchVolume { name: String },
    #[error(
        "volume {name} is sealed on this node, because its data moves or has moved to another one: see `volume ls --all-nodes`"
    )]
    VolumeSealed { name: String },
    #[error("remove {name}: volume is in use - [{}]", users.join(", "))]
    VolumeInUse { name: String, users: Vec<String> },
    #[error("{action} {}: {source}", path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
}

impl Error {
    /// The exit code Docker gives a container or command that could not be started: 127 for a
    /// missing command, 126 for one that cannot be executed, else 128.
    pub fn exit_code(&self) -> Option<u32> {
        if let Self::Start { exit_code, .. } | Self::Exec { exit_code, .. } = self {
            Some(*exit_code)
        } else {
            None
        }
    }

    pub fn invalid_setting(reason: String) -> Self {
        Self::InvalidSetting { reason }
    }

    /// For `map_err` on file operations.
    pub fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File {
            action,
            path,
            source: Arc::new(source),
        }
    }
}

/// Docker says only "No such image: x"; the reason follows where it is not simply that.
fn no_image(image: &str, failure: Option<&PullFailure>) -> String {
    match failure {
        None | Some(PullFailure::NotFound) => format!("No such image: {image}"),
        Some(PullFailure::Store(reason)) => format!("cannot store image {image}: {reason}"),
        Some(other) => format!("No such image: {image} ({other})"),
    }
}

/// Why a pull did not bring an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullFailure {
    #[error("manifest unknown")]
    NotFound,
    #[error("registry {registry} is unreachable: {reason}")]
    Unreachable { registry: String, reason: String },
    /// It has failed in a way that may be transient: overload, a rate limit, a broken connection.
    #[error("registry {registry} is unavailable: {reason}")]
    Unavailable { registry: String, reason: String },
    /// `reason` is the registry's own for a 403, such as an expired token.
    #[error(
        "pull access denied, repository does not exist or may require 'docker login'{}",
        .reason.as_ref().map_or_default(|it| format!(": {it}"))
    )]
    Unauthorized {
        registry: String,
        reason: Option<String>,
    },
    #[error("no matching manifest for {wanted} in the manifest list entries")]
    NoPlatform { wanted: String },
    #[error("digest of {what} is {found}, expected {expected}")]
    DigestMismatch {
        what: &'static str,
        expected: String,
        found: String,
    },
    #[error("registry {registry}: {reason}")]
    Registry { registry: String, reason: String },
    #[error("{what} cannot be read: {reason}")]
    Malformed { what: &'static str, reason: String },
    /// A source of blobs other than a registry has failed.
    #[error("{0}")]
    Source(String),
    #[error("{0}")]
    Store(String),
}

/// What goes wrong in containerd during a pull.
impl From<Error> for PullFailure {
    fn from(error: Error) -> Self {
        Self::Store(error.to_string())
    }
}

/// The innermost error: "connection refused" rather than "transport error".
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

/// `--user` and `--group` that the image cannot satisfy; runc's and Docker's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    #[error("unable to find user {name}: no matching entries in passwd file")]
    NoSuchUser { name: String },
    #[error("unable to find group {name}: no matching entries in group file")]
    NoSuchGroup { name: String },
    #[error("uids and gids must be in range 0-2147483647")]
    OutOfRange { text: String },
    #[error(
        "cannot add group {gid}: the image has a group named {gid} with another ID; rename that group"
    )]
    AmbiguousGroup { gid: u32 },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_image_reads_like_dockers_text_and_keeps_other_reasons() {
        let plain = |failure| {
            Error::NoSuchImage {
                image: "nosuch:1".into(),
                failure,
            }
            .to_string()
        };
        assert_eq!(plain(None), "No such image: nosuch:1");
        assert_eq!(
            plain(Some(PullFailure::NotFound)),
            "No such image: nosuch:1"
        );
        let full = PullFailure::Store("no space left on device".into());
        assert_eq!(
            plain(Some(full)),
            "cannot store image nosuch:1: no space left on device"
        );
        let down = PullFailure::Unreachable {
            registry: "r:5000".into(),
            reason: "refused".into(),
        };
        assert_eq!(
            plain(Some(down)),
            "No such image: nosuch:1 (registry r:5000 is unreachable: refused)"
        );
    }
}

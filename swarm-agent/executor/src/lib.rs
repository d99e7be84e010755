//! Runs containers: images, containers, their logs and volumes. The crate knows nothing of
//! services, tasks or networks; the caller prepares the network namespace that a container is
//! started in.
//!
//! [`Executor`] is the boundary, and [`ContainerdExecutor`] implements it. The fakes are the crate
//! `swarm-fake-executor` in `fake/`. One contract suite (`tests/contract.rs`) runs over both.
//!
//! Images and registries, logs and volumes are the crates `swarm-agent-images`, `swarm-agent-logs`
//! and `swarm-agent-volumes`. What they share with this one, such as [`Error`], is in `base/`.
//! Callers find all that they need of them here.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `containerd` | the implementation |
//! | `name_files` | `/etc/hosts` and `/etc/resolv.conf`, with the container's edits |
//! | `container_dir`, `secrets_tmpfs` | a container's files on the host |
//! | `executor` | the trait |
//! | `oci` | the runtime spec |
//! | `archive`, `host` | `docker cp`; kernel features, devices |
//! | `signal`, `spec` | what callers pass in |

mod archive;
mod container_dir;
mod containerd;
mod executor;
mod freezes;
mod host;
mod name_files;
mod oci;
mod secrets_tmpfs;
mod signal;
mod spec;
mod task_volumes;

pub use swarm_agent_copier as copier;
pub use swarm_agent_images::registry::{
    InsecureRegistry, InvalidRegistry, Mirror, Registries, RegistryTimeouts, ResolvedImage,
    download, list_tags, log_in, resolve_image, search,
};
pub use swarm_agent_images::{
    BlobInfo, BlobSource, BlobStream, ByteStream, Image, ImageBlobs, ImageOperations,
    ImageRetention, ImageStore, NewImage, PullOutcome, PullProgress, PullStep, PushStep,
};
pub use swarm_agent_logs::shim::{LOG_SHIM_COMMAND, log_shim_main};
pub use swarm_agent_logs::{LogLine, LogLosses, LogQuery, LogSource, LogStream};
pub use swarm_agent_volumes::plugin::{NewVolume, PluginVolumes};
pub use swarm_agent_volumes::{Staging, Volume, VolumeDisk};
pub use swarm_executor_base::sys::{file_system::FileSystem, keyed_lock::KeyedLock};
pub use swarm_executor_base::{Error, PullFailure, UserError, proxy::Proxies};
pub use swarm_model::{image_reference::ImageReference, time::Timestamp};

pub use archive::{ContainerFiles, FileStat, UnpackOptions};
pub use containerd::plugins::{
    PluginMount, PluginPackage, PluginProcess, PluginRunner, RemotePlugin,
};
pub use containerd::{ContainerdConfig, ContainerdExecutor};
pub use executor::{
    Attachment, Change, ChangeKind, Container, DiskUsage, EffectiveConfig, Event, EventStream,
    ExecOutput, ExecStream, Executor, Exit, Isolation, ProbeCounts, Runtime, Status,
};
pub use freezes::Freezes;
pub use host::devices::missing as missing_devices;
pub use host::{Limit, apparmor::PROFILE as APPARMOR_PROFILE, cgroup_tree::cgroup_processes};
pub use oci::linux::{MASKED_PATHS, READONLY_PATHS};
pub use signal::{SIGKILL, SIGTERM, parse_signal};
pub use spec::{
    AttachSpec, ContainerFile, ContainerId, ContainerSetup, ExecSpec, LogRotation, PullRequest,
    RegistryCredentials,
};

/// The checks and defaults that every [`Executor`] applies, for implementations in other crates.
pub mod rules {
    pub use swarm_agent_images::image::sha256_digest;
    pub use swarm_agent_volumes::{check_name, check_options};

    pub use crate::{
        oci::mounts::validate as check_mount,
        spec::{stop_grace_period, stop_signal, uses_volume},
    };
}

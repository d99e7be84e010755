//! Runs containers: images, containers, their logs and volumes. The crate knows nothing of
//! services, tasks or networks; the caller prepares the network namespace that a container is
//! started in.
//!
//! [`Executor`] is the boundary, and [`ContainerdExecutor`] implements it. The fakes are the crate
//! `swarm-fake-executor` in `fake/`. One contract suite (`tests/contract.rs`) runs over both.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `containerd` | the implementation |
//! | `name_files` | `/etc/hosts` and `/etc/resolv.conf`, with the container's edits |
//! | `container_dir`, `secrets_tmpfs` | a container's files on the host |
//! | `executor`, `image_store`, `image_operations` | the traits |
//! | `oci`, `registry` | the runtime spec; the registry client |
//! | `archive`, `logs`, `volumes` | `docker cp`; log drivers; the `local` driver |
//! | `host`, `image`, `tls` | kernel features, devices; image configs and archives; certificates |
//! | `sys` | files, decompression, locks, time and random names |
//! | `error`, `signal`, `spec` | what callers pass in and get back |

mod archive;
mod container_dir;
mod containerd;
mod error;
mod executor;
mod host;
mod image;
mod image_operations;
mod image_store;
pub mod logs;
mod name_files;
mod oci;
mod registry;
mod secrets_tmpfs;
mod signal;
mod spec;
mod sys;
mod tls;
mod volumes;

pub use archive::{ContainerFiles, FileStat, UnpackOptions};
pub use containerd::{ContainerdConfig, ContainerdExecutor};
pub use error::{Error, PullFailure, UserError};
pub use executor::{
    Attachment, Change, ChangeKind, Container, DiskUsage, EffectiveConfig, Event, EventStream,
    ExecOutput, ExecStream, Executor, Exit, Isolation, ProbeCounts, Runtime, Status,
};
pub use host::{Limit, apparmor::PROFILE as APPARMOR_PROFILE, cgroup_tree::cgroup_processes};
pub use image::compose::NewImage;
pub use image::retention::ImageRetention;
pub use image::{BlobInfo, Image, ImageBlobs, PullOutcome, PullProgress, PullStep};
pub use image_operations::{ByteStream, ImageOperations, PushStep};
pub use image_store::{BlobSource, BlobStream, ImageStore};
pub use logs::shim::{LOG_SHIM_COMMAND, log_shim_main};
pub use logs::{LogLine, LogQuery, LogSource, LogStream};
pub use oci::linux::{MASKED_PATHS, READONLY_PATHS};
pub use registry::{
    InsecureRegistry, InvalidRegistry, Mirror, Proxies, Registries, RegistryTimeouts,
    ResolvedImage, download, list_tags, log_in, resolve_image, search,
};
pub use signal::{SIGKILL, SIGTERM, parse_signal};
pub use spec::{
    AttachSpec, ContainerFile, ContainerId, ContainerSetup, ExecSpec, LogRotation, PullRequest,
    RegistryCredentials,
};
pub use swarm_agent_copier as copier;
pub use swarm_core::{image_reference::ImageReference, time::Timestamp};
pub use volumes::{Volume, VolumeDisk};

/// The checks and defaults that every [`Executor`] applies, for implementations in other crates.
pub mod rules {
    pub use crate::{
        image::sha256_digest,
        oci::mounts::validate as check_mount,
        spec::{stop_grace_period, stop_signal, uses_volume},
        volumes::{check_name, check_options},
    };
}

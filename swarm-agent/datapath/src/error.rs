//! The errors of this crate: what this host lacks, or which step on which object failed.

use std::io;
use std::path::PathBuf;

use aya::EbpfError;
use aya::maps::MapError;
use aya::programs::ProgramError;
use aya_obj::ParseError;
use nix::libc;
use swarm_agent_core::host_check::KERNEL_WITH_BTF;

const NEWER_KERNEL: &str = "install Linux 6.1 or later, on Ubuntu 22.04 the HWE kernel: apt install linux-generic-hwe-22.04";
const OWN_KERNEL: &str = "use a virtual machine or the host itself";
const AS_ROOT: &str = "run the agent as root";

/// The data path could not be opened, changed or removed.
#[derive(Debug, thiserror::Error)]
pub enum DataPathError {
    /// The running kernel lacks features of eBPF.
    #[error("kernel {running} lacks {}; {NEWER_KERNEL}", missing.join(", "))]
    MissingFeatures {
        running: String,
        missing: Vec<&'static str>,
    },
    /// A trial load has failed.
    #[error("kernel {running} refuses the eBPF programs ({reason}); {NEWER_KERNEL}")]
    ProgramsRefused { running: String, reason: String },
    /// Capabilities count for eBPF only in the initial user namespace.
    #[error(
        "no eBPF program can be loaded in a user namespace, as in an unprivileged LXC container; {OWN_KERNEL}"
    )]
    UserNamespace,
    /// The programs need the offset of the checksum fields in the kernel's `sk_buff`.
    #[error(
        "the kernel's type information (CONFIG_DEBUG_INFO_BTF) is needed: {0}; {KERNEL_WITH_BTF}"
    )]
    NoKernelTypes(io::Error),
    /// The process may not load programs.
    #[error("missing capabilities: {}; {AS_ROOT}", missing.join(", "))]
    MissingCapabilities { missing: Vec<&'static str> },
    /// The BPF file system is not there and could not be mounted.
    #[error("{action} {}: {source}", path.display())]
    Bpffs {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Nothing is pinned by this version of the agent.
    #[error("no data path is pinned below {}: the agent of this version has not run", path.display())]
    NotPinned { path: PathBuf },
    /// The pinned data path is too old to be taken over.
    #[error(transparent)]
    TooOld(#[from] swarm_model::floor::TooOld),
    /// The embedded object cannot be parsed.
    #[error("the eBPF object is damaged: {0}")]
    Parse(#[from] ParseError),
    /// The kernel refused the object.
    #[error("load the eBPF object: {0}")]
    Load(#[from] EbpfError),
    /// The embedded object lacks a part.
    #[error("the eBPF object has no {kind} called {name}")]
    MissingPart {
        kind: &'static str,
        name: &'static str,
    },
    /// The kernel refused a program or an attachment.
    #[error("{action} {program}: {source}")]
    Program {
        action: &'static str,
        program: &'static str,
        source: ProgramError,
    },
    /// A link could not be pinned, replaced or removed.
    #[error("{action} link {}: {source}", path.display())]
    Link {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The interface to attach to does not exist.
    #[error("no interface has the index {ifindex}: {source}")]
    NoInterface { ifindex: u32, source: io::Error },
    /// The cgroup to attach to cannot be opened.
    #[error("open the cgroup {}: {source}", path.display())]
    Cgroup { path: PathBuf, source: io::Error },
    /// The programs serve one trace or capture at a time.
    #[error("another trace or capture runs on this node; end it first")]
    Watched,
    /// The messages of the programs cannot be read.
    #[error("read the log of the programs: {0}")]
    Log(#[from] aya_log::Error),
    /// A map could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl DataPathError {
    /// The operator's remedy with which the message ends. Empty unless the host lacks something.
    pub const fn advice(&self) -> &'static str {
        if let Self::MissingFeatures { .. } | Self::ProgramsRefused { .. } = self {
            NEWER_KERNEL
        } else if matches!(self, Self::UserNamespace) {
            OWN_KERNEL
        } else if let Self::NoKernelTypes(_) = self {
            KERNEL_WITH_BTF
        } else if let Self::MissingCapabilities { .. } = self {
            AS_ROOT
        } else {
            ""
        }
    }

    /// The message without [`Self::advice`].
    pub fn reason(&self) -> String {
        self.to_string()
            .trim_end_matches(&format!("; {}", self.advice()))
            .to_owned()
    }
}

/// A map could not be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{action} map {map}: {source}")]
pub struct StoreError {
    pub map: &'static str,
    pub action: &'static str,
    pub source: MapError,
}

impl StoreError {
    /// Whether the map has no room for another entry.
    pub fn is_full(&self) -> bool {
        let error = if let MapError::SyscallError(error) = &self.source {
            &error.io_error
        } else if let MapError::IoError(error) = &self.source {
            error
        } else {
            return false;
        };
        // Hash maps return the first one, longest-prefix maps the second.
        matches!(error.raw_os_error(), Some(libc::E2BIG | libc::ENOSPC))
    }
}

/// For `map_err`: names the map and the operation that failed.
pub(crate) fn failed(
    map: &'static str,
    action: &'static str,
) -> impl FnOnce(MapError) -> StoreError {
    move |source| StoreError {
        map,
        action,
        source,
    }
}

/// The same for a system call that aya does not make.
pub(crate) fn io_failed(
    map: &'static str,
    action: &'static str,
) -> impl FnOnce(io::Error) -> StoreError {
    move |error| failed(map, action)(MapError::IoError(error))
}

//! The errors of this crate. They contain the failed operation, its object and the kernel's error.

use std::io;
use std::path::PathBuf;

/// A failed operation on the host's networking.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// A file below the run directory or /proc could not be used.
    #[error("{action} {}: {source}", path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A system call on a namespace or socket failed.
    #[error("{action}: {source}")]
    System {
        action: &'static str,
        source: io::Error,
    },
    /// The kernel refused a netlink request, or its response could not be read.
    #[error("netlink: {action} {object}: {source}")]
    Netlink {
        action: &'static str,
        object: String,
        source: Box<rtnetlink::Error>,
    },
    /// The kernel accepted a request, but the object does not exist afterwards.
    #[error("{object} is missing right after it was created")]
    Vanished { object: String },
    /// An interface that the user has named does not exist.
    #[error("interface {name} does not exist")]
    NoLink { name: String },
    /// The host cannot have a macvlan or ipvlan interface on this parent.
    #[error("cannot {action} {parent}: {reason}")]
    SubInterface {
        action: &'static str,
        parent: String,
        reason: String,
    },
    /// The thread that entered a namespace panicked.
    #[error("the thread inside network namespace {name} panicked")]
    NamespaceThread { name: String },
    /// The name of a namespace would be outside its directory or conflict with its files.
    #[error("invalid network namespace name {name:?}: use letters, digits, '.', '_' and '-'")]
    NamespaceName { name: String },
    /// No interface of the host has the address.
    #[error("no interface of this host has the address {address}")]
    AddressNotLocal { address: std::net::IpAddr },
    /// The sysctl key is not below `net.`, so it would change the host and not only the task.
    #[error("sysctl {key:?} is not a network setting (net.*) and cannot be set per task")]
    SysctlNotNetwork { key: String },
}

impl NetError {
    /// The kernel's error number in the response to a netlink request, as a positive number.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Netlink { source, .. }
                if let rtnetlink::Error::NetlinkError(message) = &**source =>
            {
                Some(message.code.abs())
            }
            Self::File { source, .. } | Self::System { source, .. } => source.raw_os_error(),
            Self::Netlink { .. }
            | Self::Vanished { .. }
            | Self::NoLink { .. }
            | Self::SubInterface { .. }
            | Self::NamespaceThread { .. }
            | Self::NamespaceName { .. }
            | Self::AddressNotLocal { .. }
            | Self::SysctlNotNetwork { .. } => None,
        }
    }

    /// Whether the object of a netlink request did not exist.
    pub fn is_missing(&self) -> bool {
        use nix::libc::{EADDRNOTAVAIL, ENODEV, ENOENT, ESRCH};
        matches!(self.errno(), Some(ENODEV | ENOENT | ESRCH | EADDRNOTAVAIL))
    }

    /// Whether the object of a netlink request already existed.
    pub fn is_existing(&self) -> bool {
        self.errno() == Some(nix::libc::EEXIST)
    }
}

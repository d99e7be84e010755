//! What the processes of a container may do beyond their capabilities.

use serde::{Deserialize, Serialize};

use super::FileData;

/// Security settings of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Privileges {
    /// Whether no binary can give its process further privileges, for example by a set-user-ID bit.
    pub no_new_privileges: bool,
    /// Which system calls are allowed.
    pub seccomp: SeccompMode,
    /// The profile for [`SeccompMode::Custom`], in Docker's JSON format.
    pub seccomp_profile: FileData,
    /// Whether the user has turned AppArmor off for the container.
    pub apparmor_disabled: bool,
    /// Whether the user has turned the labels of SELinux off. Containers have none in any case.
    pub selinux_disabled: bool,
}

/// Which system calls a container may make.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeccompMode {
    /// Those of Docker's default profile.
    #[default]
    Default,
    /// All of them.
    Unconfined,
    /// Those of a profile of the user.
    Custom,
}

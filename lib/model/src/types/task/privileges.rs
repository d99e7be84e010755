//! What the processes of a container may do beyond their capabilities.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::types::FileData;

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
    /// The label that the user has asked for.
    pub selinux_label: SelinuxLabel,
}

/// The parts of an SELinux label, each of which may be empty. No container gets one, so a host with
/// SELinux refuses a container that asks for any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SelinuxLabel {
    /// The SELinux user.
    pub user: String,
    /// The role.
    pub role: String,
    /// The type.
    pub kind: String,
    /// The MLS level.
    pub level: String,
}

impl Privileges {
    /// Whether Docker would give the container a label of the user's on a host with SELinux.
    pub fn needs_selinux(&self) -> bool {
        !self.selinux_disabled && self.selinux_label != SelinuxLabel::default()
    }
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

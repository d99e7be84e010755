//! The parent interfaces of macvlan networks. One that has to be created is lost at a reboot, so
//! every container makes sure of it.

use swarm_agent_net::{
    NetError,
    netlink::macvlan::{MacVlanMode, Macvlan},
};
use swarm_core::macvlan::{self, Mode, Parent};

use super::{Network, NetworkError, lock};

impl Network {
    /// Creates the VLAN or dummy interface of a network if it is missing.
    pub(crate) async fn ensure_parent(&self, parent: &Parent) -> Result<(), NetworkError> {
        let (netlink, name) = (&self.netlink, parent.name.as_str());
        if netlink.link_by_name(name).await?.is_some() {
            return Ok(());
        }
        let (module, created) = if parent.is_dummy {
            ("dummy", netlink.ensure_dummy(name).await)
        } else {
            let (lower, id) = macvlan::vlan(name).map_err(NetworkError::Parent)?;
            ("8021q", netlink.ensure_vlan(name, lower, id).await)
        };
        created.map_err(|error| {
            let reason = if error.errno() == Some(libc::EOPNOTSUPP) {
                format!("the kernel has no module {module}, or the interface does not support it")
            } else {
                error.to_string()
            };
            NetworkError::Parent(format!(
                "cannot create the parent interface {name}: {reason}"
            ))
        })
    }

    /// Removes a parent that [`Self::ensure_parent`] has created, unless a container is on it.
    pub(crate) async fn release_parent(&self, name: &str) -> Result<(), NetError> {
        let is_used = (lock(&self.endpoints).values())
            .any(|known| known.parents.iter().any(|parent| parent == name));
        if is_used {
            return Ok(());
        }
        self.netlink.remove_parent(name).await
    }
}

/// The parent as a namespace needs it.
pub(super) fn of_sandbox(parent: &Parent) -> Macvlan {
    Macvlan {
        parent: parent.name.clone(),
        mode: match parent.mode {
            Mode::Bridge => MacVlanMode::Bridge,
            Mode::Private => MacVlanMode::Private,
            Mode::Vepa => MacVlanMode::Vepa,
            Mode::Passthru => MacVlanMode::Passthrough,
        },
    }
}

//! The parent interfaces of macvlan and ipvlan networks. One that has to be created is lost at a
//! reboot, so every container makes sure of it.

use swarm_agent_core::datapath::EndpointSpec;
use swarm_agent_net::{
    NetError,
    netlink::sub_interface::{self as net, IpVlanFlags, IpVlanMode, MacVlanMode, SubInterface},
};
use swarm_model::sub_interface::{self, IpvlanFlag, IpvlanMode, MacvlanMode, Mode, Parent};

use super::{Network, NetworkError};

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
            let (lower, id) = sub_interface::vlan(name).map_err(NetworkError::Parent)?;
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

    /// Records the parents of a container, unless its interfaces would change those of others.
    pub(super) fn claim_parents(&self, spec: &EndpointSpec) -> Result<(), NetworkError> {
        let interfaces = spec.interfaces.iter();
        let wanted: Vec<Parent> = interfaces.filter_map(|it| it.parent.clone()).collect();
        let mut endpoints = self.endpoints.lock();
        for parent in &wanted {
            let others = endpoints.iter().filter(|(owner, _)| **owner != spec.owner);
            let present = others.flat_map(|(_, known)| &known.parents).chain(&wanted);
            parent.check_among(present).map_err(NetworkError::Parent)?;
        }
        if let Some(known) = endpoints.get_mut(&spec.owner) {
            known.parents = wanted;
        }
        Ok(())
    }

    /// Removes a parent that [`Self::ensure_parent`] has created, unless a container is on it.
    pub(crate) async fn release_parent(&self, name: &str) -> Result<(), NetError> {
        let is_used = (self.endpoints.lock().values())
            .any(|known| known.parents.iter().any(|parent| parent.name == name));
        if is_used {
            return Ok(());
        }
        self.netlink.remove_parent(name).await
    }
}

/// The parent as a namespace needs it.
pub(super) fn of_sandbox(parent: &Parent) -> SubInterface {
    let mode = match parent.mode {
        Mode::Macvlan(mode) => net::Mode::Macvlan(match mode {
            MacvlanMode::Bridge => MacVlanMode::Bridge,
            MacvlanMode::Private => MacVlanMode::Private,
            MacvlanMode::Vepa => MacVlanMode::Vepa,
            MacvlanMode::Passthru => MacVlanMode::Passthrough,
        }),
        Mode::Ipvlan(mode, flag) => net::Mode::Ipvlan(
            match mode {
                IpvlanMode::L2 => IpVlanMode::L2,
                IpvlanMode::L3 => IpVlanMode::L3,
                IpvlanMode::L3s => IpVlanMode::L3S,
            },
            match flag {
                IpvlanFlag::Bridge => IpVlanFlags::empty(),
                IpvlanFlag::Private => IpVlanFlags::Private,
                IpvlanFlag::Vepa => IpVlanFlags::Vepa,
            },
        ),
    };
    SubInterface {
        parent: parent.name.clone(),
        mode,
    }
}

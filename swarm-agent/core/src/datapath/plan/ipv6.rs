//! The entries of `interfaces` for IPv6. They are copies of the finished ones for IPv4, so that
//! every flag holds for both families.

use swarm_abi::{
    Addr,
    maps::{InterfaceKey, InterfaceValue},
};
use swarm_model::types::is_placeholder;

use crate::datapath::{desired::DesiredMaps, facts::Owner, view::View};

/// Adds them, and removes the entries of interfaces without IPv4.
pub(super) fn add_entries(view: &View<'_>, maps: &mut DesiredMaps) {
    for interface in &view.facts.interfaces {
        let key = InterfaceKey::v4(interface.ifindex);
        let value = maps.interfaces.get(&key).copied();
        let value = value.filter(|it| it.addr == interface.address.into());
        let (Some(value), Some(link)) = (value, interface.ipv6) else {
            continue;
        };
        let addr = Addr::from(link.address);
        let twin = InterfaceValue {
            addr,
            gateway: link.gateway.into(),
            netmask: addr.netmask(link.subnet.prefix_len),
            snat_addr: interface.snat_addr(true),
            ..value
        };
        maps.interfaces
            .insert(InterfaceKey::new(key.ifindex, true), twin);
        if interface.owner == Owner::Host {
            maps.interfaces.insert(InterfaceKey::new(0, true), twin);
        }

        if is_placeholder(interface.address) {
            maps.interfaces.remove(&key);
        }
    }
}

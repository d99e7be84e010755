//! The ports of a host that standalone containers publish. The agent allocates them by itself.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr};

use swarm_model::{
    standalone::networking::{BoundPort, PortBinding},
    types::Protocol,
};

/// The published ports of a host, each with its addresses. `None` is every address.
#[derive(Clone, Debug, Default)]
pub struct TakenPorts(BTreeMap<(Protocol, u16), Vec<Option<IpAddr>>>);

impl TakenPorts {
    /// Adds a port.
    pub fn insert(&mut self, protocol: Protocol, port: u16, address: Option<IpAddr>) {
        self.0.entry((protocol, port)).or_default().push(address);
    }

    fn conflicts(&self, port: &BoundPort) -> bool {
        let others = self.0.get(&(port.protocol, port.host_port));
        let own = port.host_address;
        // One entry of the map stands for both families.
        let is_any = |address: Option<IpAddr>| address.is_none_or(|it| it.is_unspecified());
        (others.into_iter().flatten()).any(|other| is_any(*other) || is_any(own) || *other == own)
    }

    /// The free ports that a binding may get, in the order in which they are tried. Without a range
    /// of its own it gets an `ephemeral` one. That search begins after the port `last`, so that the
    /// clients of a stopped container do not reach the next one.
    pub fn candidates(
        &self,
        binding: PortBinding,
        ephemeral: (u16, u16),
        last: u16,
    ) -> impl Iterator<Item = BoundPort> {
        let (first, end) = binding.host_ports.unwrap_or(ephemeral);
        let last = if binding.host_ports.is_some() {
            0
        } else {
            last
        };
        let later = (first..=end).filter(move |port| *port > last);
        let earlier = (first..=end).take_while(move |port| *port <= last);
        let bound = move |host_port| BoundPort {
            target: binding.target,
            protocol: binding.protocol,
            host_address: binding.host_address,
            host_port,
        };
        (later.chain(earlier).map(bound))
            .filter(|port| port.host_port != 0 && !self.conflicts(port))
    }
}

/// The binding with the address that it has in effect. `default` is that of its network.
pub fn with_address(binding: PortBinding, default: Option<Ipv4Addr>) -> PortBinding {
    let default = default.filter(|it| !it.is_unspecified()).map(IpAddr::V4);
    PortBinding {
        host_address: binding.host_address.or(default),
        ..binding
    }
}

/// Refuses a binding that the data path cannot publish.
pub fn check(binding: &PortBinding) -> Result<(), String> {
    let target = binding.target;

    if binding.protocol == Protocol::Sctp {
        return Err(format!(
            "port {target}/sctp is not supported: only TCP and UDP ports are published"
        ));
    }
    Ok(())
}

/// Docker's message for a binding without a candidate.
pub fn exhausted(binding: &PortBinding) -> String {
    let address = (binding.host_address).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    match binding.host_ports {
        Some((first, last)) if first == last => {
            format!("Bind for {address}:{first} failed: port is already allocated")
        }
        Some(_) | None => format!("Bind for {address} failed: all ports are allocated"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_free_unless_it_is_taken_at_the_same_address_or_at_all() {
        let ip = |last| Some(IpAddr::from([127, 0, 0, last]));
        let mut taken = TakenPorts::default();
        taken.insert(Protocol::Tcp, 80, None);
        taken.insert(Protocol::Tcp, 81, ip(1));
        taken.insert(Protocol::Udp, 82, None);
        taken.insert(Protocol::Tcp, 503, None);
        let range = Some((80, 82));
        for (host_address, host_ports, expected) in [
            (None, range, &[82][..]),
            (ip(1), range, &[82]),
            (ip(2), range, &[81, 82]),
            (None, None, &[502, 500, 501]),
        ] {
            let binding = PortBinding {
                target: 8080,
                protocol: Protocol::Tcp,
                host_address,
                host_ports,
            };
            let free = taken.candidates(binding, (500, 503), 501);
            let free: Vec<u16> = free.map(|port| port.host_port).collect();
            assert_eq!(free, expected, "{binding:?}");
        }
    }
}

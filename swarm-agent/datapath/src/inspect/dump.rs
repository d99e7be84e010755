//! The contents of the maps as text, in the order of their keys, for `datapath show`.

use std::fmt;

use swarm_abi::allow_list::{AllowedClient, FIRST_RESERVED_LIST, ROUTED_SUBNETS, SUB_INTERFACES};
use swarm_abi::maps::{
    ENDPOINT_DRAINING, ENDPOINT_HOST, IPSEC_IN, IpsecEnds, NIC_UNTRUSTED, PublishedKey,
    PublishedValue, Traffic,
};
use swarm_agent_core::datapath::DesiredMaps;

/// Prints every map of a plan or of the kernel.
#[derive(Debug, Clone, Copy)]
pub struct Dump<'a>(pub &'a DesiredMaps);

impl fmt::Display for Dump<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoints(f)?;
        self.interfaces(f)?;
        self.services(f)?;
        self.published(f)?;
        self.address_ports(f)?;
        self.allowed(f)?;
        self.policies(f)?;
        self.members(f)?;
        self.node_ports(f)?;
        self.ipsec(f)?;
        self.nodes(f)
    }
}

impl Dump<'_> {
    fn endpoints(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "endpoints ({})", self.0.endpoints.len())?;
        for (key, value) in &self.0.endpoints {
            write!(f, "  {:>6} {:<16} ", key.vni, key.addr)?;
            let note = if value.flags & ENDPOINT_HOST != 0 {
                " (the node itself)"
            } else if value.flags & ENDPOINT_DRAINING != 0 {
                " (draining)"
            } else {
                ""
            };
            if value.node.is_none() {
                writeln!(f, "here, interface {}{note}", value.ifindex)?;
            } else {
                writeln!(f, "on {}{note}", value.node)?;
            }
        }
        Ok(())
    }

    fn interfaces(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Number 0 repeats the node's own.
        let interfaces = || self.0.interfaces.iter().filter(|(key, _)| key.ifindex != 0);
        writeln!(f, "interfaces ({})", interfaces().count())?;
        for (key, value) in interfaces() {
            let (vni, addr, gateway) = (value.vni, value.addr, value.gateway);
            writeln!(
                f,
                "  {:>6} {addr:<16} network {vni} gateway {gateway}",
                key.ifindex
            )?;
        }
        writeln!(f, "sources ({})", self.0.sources.len())?;
        for (key, value) in &self.0.sources {
            writeln!(
                f,
                "  {:>6} {:<16} network {}",
                key.ifindex, key.addr, value.vni
            )?;
        }
        Ok(())
    }

    fn services(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "services ({})", self.0.services.len())?;
        for (key, value) in &self.0.services {
            let (service, count) = (value.service, value.backend_count);
            writeln!(
                f,
                "  {:>6} {:<16} service {service} backends {count}",
                key.vni, key.addr
            )?;
        }
        writeln!(f, "shortcuts ({})", self.0.shortcuts.len())?;
        for (key, value) in &self.0.shortcuts {
            let (netns, vni) = (key.netns, value.vni);
            writeln!(f, "  namespace {netns:<10} {vni:>6} {}", value.client)?;
        }
        writeln!(f, "backends ({})", self.0.backends.len())?;
        for (key, value) in &self.0.backends {
            writeln!(f, "  {:>10} {:>6} {}", key.backend, value.vni, value.addr)?;
        }
        writeln!(f, "maglev ({})", self.0.maglev.len())?;
        for (service, table) in &self.0.maglev {
            let mut counts = std::collections::BTreeMap::<u32, usize>::new();
            for backend in table {
                *counts.entry(*backend).or_default() += 1;
            }
            let counts: Vec<_> = counts
                .iter()
                .map(|(backend, slots)| format!("{backend}: {slots}"))
                .collect();
            writeln!(f, "  {service:>10} {}", counts.join(", "))?;
        }
        Ok(())
    }

    fn published(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "published ({})", self.0.published.len())?;
        for (key, value, more) in self.port_ranges() {
            let range = |first_be: u16| match u16::from_be(first_be) {
                first if more == 0 => first.to_string(),
                first => format!("{first}-{}", first + more),
            };
            let (port, target) = (range(key.port_be), range(value.target_port_be));
            let protocol = protocol(key.proto);
            let (service, count) = (value.service, value.backend_count);
            write!(
                f,
                "  {port:>6}/{protocol:<4} port {target} of service {service} backends {count}"
            )?;
            match value.allow_list {
                0 => writeln!(f)?,
                list => writeln!(f, " allow-list {list}")?,
            }
        }
        Ok(())
    }

    fn address_ports(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "address ports ({})", self.0.address_ports.len())?;
        for (key, value) in &self.0.address_ports {
            let (addr, protocol, service) = (key.addr, protocol(key.proto), value.service);
            let [port, target] = [key.port_be, value.target_port_be].map(u16::from_be);
            writeln!(
                f,
                "  {addr}:{port}/{protocol} port {target} of service {service}"
            )?;
        }
        Ok(())
    }

    fn allowed(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "allowed ({})", self.0.allowed.len())?;
        for key in self.0.allowed.keys() {
            let (list, addr, bits) = (key.client.list, key.client.addr, key.subnet_prefix_len());
            let list = AllowedClient::list_of(list, addr);
            if list == ROUTED_SUBNETS {
                writeln!(f, "  {addr}/{bits} is routed by the host, for itself only")?;
            } else if list == SUB_INTERFACES {
                writeln!(f, "  {addr} is a container's, on a sub-interface")?;
            } else if let Some(ifindex) = list.checked_sub(FIRST_RESERVED_LIST) {
                writeln!(
                    f,
                    "  clients in {addr}/{bits}, a network of the task at interface {ifindex}, are seen as its gateway"
                )?;
            } else {
                writeln!(f, "  {list:>10} {addr}/{bits}")?;
            }
        }
        Ok(())
    }

    fn policies(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "policy rules ({})", self.0.policy_rules.len())?;
        for (key, value) in &self.0.policy_rules {
            let Traffic {
                policy,
                peer,
                proto,
                port_be,
                ..
            } = key.traffic;
            let first = u16::from_be(port_be);
            let last =
                first | u16::MAX.unbounded_shr(key.prefix_len.saturating_sub(Traffic::PROTO_BITS));
            let ports = match key.prefix_len {
                Traffic::PEER_BITS => "all".to_owned(),
                _ => format!("{first}-{last}/{}", protocol(proto)),
            };
            writeln!(f, "  {policy:>10} peer {peer} {ports} rule {}", value.rule)?;
        }
        writeln!(f, "policy ranges ({})", self.0.policy_ranges.len())?;
        for (key, value) in &self.0.policy_ranges {
            let (addr, bits) = (key.client.addr, key.subnet_prefix_len());
            let policy = AllowedClient::list_of(key.client.list, addr);
            writeln!(f, "  {policy:>10} {addr}/{bits} is peer {}", value.peer)?;
        }
        Ok(())
    }

    fn members(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "members ({})", self.0.members.len())?;
        for (key, value) in &self.0.members {
            if key.group.is_none() {
                writeln!(f, "  {:>6} here {}", key.vni, value.addr)?;
            } else {
                writeln!(f, "  {:>6} {} on {}", key.vni, key.group, value.addr)?;
            }
        }
        Ok(())
    }

    fn node_ports(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "nodes ({})", self.0.nodes.len())?;
        for (key, value) in &self.0.nodes {
            if key.at.addr.is_none() {
                write!(f, "  every address")?;
            } else {
                write!(f, "  {}", key.at.addr)?;
            }
            if value.policy != 0 {
                let (port, protocol) = (u16::from_be(key.at.port_be), protocol(key.at.proto));
                write!(f, " port {port}/{protocol} policy {}", value.policy)?;
            }
            writeln!(f)?;
        }
        Ok(())
    }

    fn ipsec(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "ipsec ({})", self.0.ipsec.len())?;
        for key in self.0.ipsec.keys() {
            let IpsecEnds {
                direction,
                local,
                remote,
            } = key.ends;
            let family_bits = if remote.is_v4() { 32 } else { 128 };
            let bits = (key.prefix_len + family_bits).saturating_sub(IpsecEnds::BITS);
            let way = if direction == IPSEC_IN { "from" } else { "to" };
            writeln!(f, "  {local} {way} {remote}/{bits}")?;
        }
        Ok(())
    }

    /// The published ports in numerical order: the first of each range, and how many follow it.
    fn port_ranges(self) -> Vec<(PublishedKey, PublishedValue, u16)> {
        let mut ports: Vec<_> = self.0.published.iter().collect();
        ports.sort_by_key(|(key, _)| (key.proto, u16::from_be(key.port_be)));
        let mut ranges: Vec<(PublishedKey, PublishedValue, u16)> = Vec::new();
        for (key, value) in ports {
            let step = |first_be, be| u16::from_be(be).checked_sub(u16::from_be(first_be));
            if let Some((first, leads_to, more)) = ranges.last_mut()
                && first.proto == key.proto
                && step(first.port_be, key.port_be) == Some(*more + 1)
                && step(leads_to.target_port_be, value.target_port_be) == Some(*more + 1)
                && *value
                    == (PublishedValue {
                        target_port_be: value.target_port_be,
                        ..*leads_to
                    })
            {
                *more += 1;
            } else {
                ranges.push((*key, *value, 0));
            }
        }
        ranges
    }

    fn nodes(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "sites ({})", self.0.sites.len())?;
        for (key, value) in &self.0.sites {
            writeln!(f, "  {:>10} has tasks on {}", key.service, value.node)?;
        }
        writeln!(f, "peers ({})", self.0.peers.len())?;
        for key in self.0.peers.keys() {
            writeln!(f, "  {}", key.node)?;
        }
        writeln!(f, "local addresses ({})", self.0.local_addresses.len())?;
        for (key, value) in &self.0.local_addresses {
            let place = match (value.is_ingress, value.ifindex) {
                (0, ifindex) => format!("interface {ifindex}"),
                (_, 0) => "ingress address".to_owned(),
                (_, ifindex) => format!("ingress address, held on interface {ifindex}"),
            };
            writeln!(f, "  {:<16} {place}", key.addr)?;
        }
        writeln!(f, "interfaces outside the overlay ({})", self.0.nics.len())?;
        for (key, value) in &self.0.nics {
            let apart = if value.flags & NIC_UNTRUSTED != 0 {
                ", VXLAN is accepted only from nodes that are routed through it"
            } else {
                ""
            };
            writeln!(f, "  {:>6} mtu {}{apart}", key.ifindex, value.mtu)?;
        }
        Ok(())
    }
}

fn protocol(number: u8) -> String {
    match number {
        6 => "tcp".to_owned(),
        17 => "udp".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_abi::Addr;
    use swarm_abi::allow_list::{AllowedKey, AllowedValue};
    use swarm_abi::maps::{EndpointKey, EndpointValue};

    use super::*;

    #[test]
    fn ports_and_addresses_read_as_people_write_them() {
        let mut maps = DesiredMaps::default();
        maps.endpoints.insert(
            EndpointKey {
                vni: 4097,
                addr: Addr::v4([10, 0, 1, 3]),
            },
            EndpointValue {
                node: Addr::v4([192, 0, 2, 7]),
                ..EndpointValue::default()
            },
        );
        maps.published.insert(
            PublishedKey {
                port_be: 8080_u16.to_be(),
                proto: 6,
                pad: 0,
            },
            PublishedValue {
                service: 5,
                target_port_be: 80_u16.to_be(),
                backend_count: 2,
                allow_list: 3,
                ..PublishedValue::default()
            },
        );
        for port_be in (49_152..=u16::MAX).map(u16::to_be) {
            let key = PublishedKey {
                port_be,
                proto: 17,
                pad: 0,
            };
            let value = PublishedValue {
                target_port_be: port_be,
                ..PublishedValue::default()
            };
            maps.published.insert(key, value);
        }
        let subnet = AllowedKey::subnet(3, Addr::v4([10, 0, 0, 0]), 8);
        maps.allowed.insert(subnet, AllowedValue::default());
        maps.maglev.insert(5, vec![7, 7, 9]);
        let text = Dump(&maps).to_string();
        for line in [
            "    4097 10.0.1.3         on 192.0.2.7\n",
            "    8080/tcp  port 80 of service 5 backends 2 allow-list 3\n",
            "  49152-65535/udp  port 49152-65535 of service 0 backends 0\n",
            "           3 10.0.0.0/8\n",
            "           5 7: 2, 9: 1\n",
        ] {
            assert!(text.contains(line), "{line:?} is missing in\n{text}");
        }
    }
}

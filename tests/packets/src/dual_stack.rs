//! Gives the world of [`crate::cluster`] IPv6, and its services identities and policies.

use anyhow::Result;
use swarm_abi::maps::{
    ENDPOINT_HOST, ENDPOINT_PROTECTED, EndpointKey, EndpointValue, INGRESS_VNI, InterfaceKey,
    InterfaceValue, LocalAddressKey, LocalAddressValue, NODE_JUDGES, NicKey, NicValue, NodeKey,
    NodePort, NodeValue, PEER_NODES, PeerKey, PeerValue, PublishedKey, PublishedValue, ServiceKey,
    ServiceValue, names,
};
use swarm_abi::{Addr, mac};

use crate::cluster::{NODES, OWN, OWN_ADDRESSES, TASKS};
use crate::ipv6;
use crate::maps::Maps;
use crate::policy::{Policies, SERVICE_OF, identity};
use crate::world::{self, Attachment, UNDERLAY, VNI};

/// What differs between such clusters.
#[derive(Clone, Debug, Default)]
pub struct DualStack {
    /// Whether VXLAN is carried by IPv6.
    pub is_underlay_v6: bool,
    pub policies: Policies,
    /// Whether the nodes look for the listeners of their own tasks. The namespace behind an interface
    /// has its number then.
    pub has_failover: bool,
}

impl DualStack {
    /// A node's address for VXLAN.
    pub fn node_addr(&self, node: usize) -> Addr {
        if self.is_underlay_v6 {
            ipv6::addr(NODES[node])
        } else {
            Addr::v4(NODES[node])
        }
    }

    /// Completes the maps of a node that [`crate::cluster::fill`] has filled.
    pub fn fill(&self, node: usize, maps: &mut impl Maps) -> Result<()> {
        self.policies.fill(maps)?;
        for (task, service) in TASKS.iter().zip(SERVICE_OF) {
            for &(vni, addr, ifindex) in task.attachments {
                let attachment = Attachment {
                    vni,
                    addr,
                    ifindex,
                    flags: 0,
                };
                self.attach(maps, [node, task.node], attachment, Some(service))?;
            }
        }
        for (owner, addr) in OWN_ADDRESSES.into_iter().enumerate() {
            self.attach(maps, [node, owner], world::host(addr, OWN), None)?;
        }
        for (vip, service, backend_count) in [
            (world::VIP, 7, 2),
            (world::VIP_EMPTY, 8, 0),
            (world::VIP_SELF, 10, 1),
        ] {
            let key = ServiceKey {
                vni: VNI,
                addr: ipv6::addr(vip),
                ..ServiceKey::default()
            };
            maps.put(
                names::SERVICES,
                key,
                ServiceValue {
                    service,
                    backend_count,
                    flags: 0,
                    party: world::party(VNI, vip),
                    policy: 0,
                },
            )?;
        }
        for proto in [6, 17] {
            let key = PublishedKey {
                port_be: world::PUBLISHED.to_be(),
                proto,
                pad: 0,
            };
            let value = PublishedValue {
                service: 9,
                target_port_be: world::TARGET.to_be(),
                backend_count: 2,
                policy: self.policies.numbers(1)[0],
                party: world::BACKEND_PARTY,
                ..PublishedValue::default()
            };
            maps.put(names::PUBLISHED, key, value)?;
        }
        self.nodes(maps)?;
        self.underlay(node, maps)
    }

    /// Both addresses of both nodes, and the published port.
    fn nodes(&self, maps: &mut impl Maps) -> Result<()> {
        let addresses = NODES
            .into_iter()
            .zip(world::NODE_PARTIES)
            .flat_map(|(it, party)| [(Addr::v4(it), party), (ipv6::addr(it), party)]);
        for (addr, party) in addresses {
            let at = NodePort {
                addr,
                ..NodePort::default()
            };
            let (prefix_len, flags) = (NodePort::ADDR_BITS, NODE_JUDGES);
            maps.put(
                names::NODES,
                NodeKey { prefix_len, at },
                NodeValue {
                    flags,
                    party,
                    ..NodeValue::default()
                },
            )?;
        }
        for proto in [6, 17] {
            let at = NodePort {
                port_be: world::PUBLISHED.to_be(),
                proto,
                ..NodePort::default()
            };
            let value = NodeValue {
                policy: self.policies.numbers(1)[0],
                target_port_be: world::TARGET.to_be(),
                ..NodeValue::default()
            };
            maps.put(
                names::NODES,
                NodeKey {
                    prefix_len: NodePort::BITS,
                    at,
                },
                value,
            )?;
        }
        Ok(())
    }

    fn underlay(&self, node: usize, maps: &mut impl Maps) -> Result<()> {
        let peer = PeerValue::default();
        maps.put(
            names::PEERS,
            PeerKey {
                node: self.node_addr(1 - node),
            },
            peer,
        )?;
        let (addr, addr6, ifindex) = (Addr::v4(NODES[node]), ipv6::addr(NODES[node]), UNDERLAY);
        maps.put(
            names::NICS,
            NicKey { ifindex },
            NicValue {
                addr,
                addr6,
                mtu: 1500,
                flags: 0,
            },
        )?;
        maps.put(
            names::LOCAL_ADDRESSES,
            LocalAddressKey { addr: addr6 },
            LocalAddressValue::on(ifindex),
        )
    }

    /// Writes the entries of an attachment on the node `owner` into the maps of `node`.
    fn attach(
        &self,
        maps: &mut impl Maps,
        [node, owner]: [usize; 2],
        attachment: Attachment,
        service: Option<usize>,
    ) -> Result<()> {
        let Attachment {
            vni,
            addr: name,
            ifindex,
            flags,
        } = attachment;
        let (is_here, identity) = (node == owner, service.map_or(PEER_NODES, identity));
        let [policy, egress_policy] = service.map_or([0; 2], |it| self.policies.numbers(it));
        for is_v6 in [false, true] {
            let of = |addr, is_v6| {
                if is_v6 {
                    ipv6::addr(addr)
                } else {
                    Addr::v4(addr)
                }
            };
            let addr = of(name, is_v6);
            let endpoint = EndpointValue {
                node: if is_here {
                    Addr::NONE
                } else {
                    self.node_addr(owner)
                },
                ifindex: if is_here { ifindex } else { 0 },
                flags: flags
                    | if is_here && policy | egress_policy != 0 {
                        ENDPOINT_PROTECTED
                    } else {
                        0
                    },
                mac: mac::of(name),
                pad: [0; 2],
                identity,
                other: of(name, !is_v6),
                party: world::party(vni, name),
            };
            maps.put(names::ENDPOINTS, EndpointKey { vni, addr }, endpoint)?;
            let interface = InterfaceValue {
                vni,
                flags,
                addr,
                gateway: of([name[0], name[1], name[2], 1], is_v6),
                netmask: addr.netmask(if is_v6 { 120 } else { 24 }),
                mac: endpoint.mac,
                ingress_ports: if vni == INGRESS_VNI && service.is_some() {
                    9
                } else {
                    0
                },
                name_be: u32::from_ne_bytes(name),
                identity,
                policy,
                egress_policy,
                netns_id: if self.has_failover { ifindex } else { u32::MAX },
                party: endpoint.party,
                ..InterfaceValue::default()
            };
            let indexes = [ifindex]
                .into_iter()
                .chain((flags & ENDPOINT_HOST != 0).then_some(0));
            for index in indexes.filter(|_| is_here) {
                maps.put(
                    names::INTERFACES,
                    InterfaceKey::new(index, is_v6),
                    interface,
                )?;
            }
        }
        Ok(())
    }
}

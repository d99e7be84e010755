//! The connections in the conntrack tables, with the names of their services and tasks.

use std::collections::{BTreeMap, BTreeSet};

use swarm_abi::{
    Addr,
    hdr::ipproto,
    maps::{FlowKey, INGRESS_VNI},
};
use swarm_agent_datapath::{
    DataPathError,
    inspect::connections::{self, Address, Kind, State},
    maps::tables::{LocalAddresses, Published},
};
use swarm_model::agent_call::{Connection, ConnectionState, PROBE_PORT};

use super::{Inspector, names::ServiceOn};

/// The services of published ports, by protocol and port.
pub(super) type Ports = BTreeMap<(u8, u16), ServiceOn>;

/// Connections, ordered by their destination.
#[derive(Debug, Default)]
pub(crate) struct Flows {
    pub(crate) rows: Vec<Connection>,
    /// The number of connections beyond the limit.
    pub(crate) omitted: u64,
}

impl Inspector {
    /// The first `limit` connections, to one service or to any destination.
    pub(crate) fn flows(
        &self,
        service: Option<&str>,
        limit: usize,
    ) -> Result<Flows, DataPathError> {
        let mut ports = self.ports()?;
        // The maps know no service for a port with `mode=host`.
        if let Some((name, own)) = service.and_then(|it| Some((it, self.names.published(it)?))) {
            for (_, on) in ports.iter_mut().filter(|(port, _)| own.contains(port)) {
                name.clone_into(&mut on.service);
            }
        }
        let (mut flows, policies) = (Flows::default(), self.names.policies());
        let answers = self.observer.answers()?;
        for entry in self.observer.connections()? {
            let on = self.service(&entry, &ports);
            if is_probe(&entry)
                || service.is_some_and(|wanted| on.is_none_or(|on| on.service != wanted))
            {
                continue;
            }
            if flows.rows.len() < limit {
                let policy = self
                    .names
                    .verdict(&policies, &answers, &first_packet(&entry));
                flows.rows.push(Connection {
                    policy,
                    ..self.row(&entry, on)
                });
            } else {
                flows.omitted += 1;
            }
        }
        Ok(flows)
    }

    /// Whether [`Self::flows`] can have a row for this name.
    pub(crate) fn knows_service(&self, name: &str) -> Result<bool, DataPathError> {
        let is_known = self.names.published(name).is_some();
        Ok(is_known || self.ports()?.values().any(|on| on.service == name))
    }

    /// The addresses at which clients reach published ports: this node's own, and the other nodes'.
    pub(crate) fn node_addresses(&self) -> Result<BTreeSet<Addr>, DataPathError> {
        let own = self.observer.entries::<LocalAddresses>()?.into_keys();
        let peers = self.names.peers.iter().copied();
        Ok(own.map(|key| key.addr).chain(peers).collect())
    }

    /// Which service each published port belongs to.
    pub(super) fn ports(&self) -> Result<Ports, DataPathError> {
        let numbers = self.names.numbers(&self.observer)?;
        let published = self.observer.entries::<Published>()?;
        let named = published.into_iter().filter_map(|(key, value)| {
            let on = numbers.get(&value.service)?.clone();
            Some(((key.proto, u16::from_be(key.port_be)), on))
        });
        Ok(named.collect())
    }

    /// The service that a client connects to.
    pub(super) fn service<'a>(
        &'a self,
        entry: &connections::Connection,
        ports: &'a Ports,
    ) -> Option<&'a ServiceOn> {
        match entry.kind {
            Kind::Vip => self.names.service(entry.original.vni, entry.original.addr),
            Kind::Published => ports.get(&(entry.proto, entry.original.port)),
            Kind::Outbound => None,
        }
    }

    fn row(&self, entry: &connections::Connection, on: Option<&ServiceOn>) -> Connection {
        let mut destination = self.label(entry.original);
        if let (Kind::Published, Some(on)) = (entry.kind, on) {
            destination = format!("{destination} {}", on.service);
        }
        Connection {
            service: on.map(|on| on.service.clone()),
            protocol: protocol(entry.proto).to_owned(),
            client: self.label(entry.client),
            destination,
            backend: self.label(entry.translated),
            state: match entry.state {
                State::Opening => ConnectionState::Opening,
                State::Open => ConnectionState::Open,
                State::Closing => ConnectionState::Closing,
            },
            idle: entry.idle.as_secs(),
            policy: None,
        }
    }

    fn label(&self, end: Address) -> String {
        super::names::label(end.addr, end.port, self.names.name(end.vni, end.addr))
    }
}

/// Whether a flow is of the agents' background probes, which would add a row for each recent peer.
fn is_probe(entry: &connections::Connection) -> bool {
    let is_agent = |end: Address| (end.vni, end.port) == (INGRESS_VNI, PROBE_PORT);
    entry.proto == ipproto::UDP && is_agent(entry.client) && is_agent(entry.original)
}

/// A connection's first packet as a policy sees it.
fn first_packet(entry: &connections::Connection) -> FlowKey {
    let (vni, to) = match entry.kind {
        Kind::Vip | Kind::Published => (entry.translated.vni, entry.translated),
        Kind::Outbound => (entry.client.vni, entry.original),
    };
    FlowKey {
        vni,
        src: entry.client.addr,
        dst: to.addr,
        dport_be: to.port.to_be(),
        proto: entry.proto,
        ..FlowKey::default()
    }
}

/// The name of an IP protocol.
pub(crate) fn protocol(number: u8) -> &'static str {
    match number {
        1 | 58 => "icmp",
        6 => "tcp",
        17 => "udp",
        _ => "other",
    }
}

//! The published ports of a container. The agent binds a socket to each, which receives nothing.
//! So the kernel says whether a process has the port, and gives it to none afterwards.

use std::{
    fmt::Debug,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::Arc,
};

use swarm_agent_core::{
    datapath::standalone::Lease,
    host_ports::{self, TakenPorts},
};
use swarm_agent_engine_api::HostError;
use swarm_agent_net::sysctl;
use swarm_model::{
    assignments::{self, Assignment},
    standalone::networking::{BoundPort, PortBinding},
    types::{Protocol, PublishMode},
};
use tokio::net::TcpSocket;
use tracing::warn;

use super::{Client, Networks, State};
use crate::cluster::membership::failed_text;

/// Linux's default of `ip_local_port_range`.
const USUAL_EPHEMERAL: (u16, u16) = (32_768, 60_999);

/// A published port. It is reserved until the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Port {
    pub(super) bound: BoundPort,
    _socket: Option<Arc<dyn Debug + Send + Sync>>,
}

impl Port {
    fn bind(bound: BoundPort) -> io::Result<Self> {
        const DISCARD: u16 = 9;
        let address = socket_address(bound);
        let socket: Arc<dyn Debug + Send + Sync> = if bound.protocol == Protocol::Tcp {
            // The closed connections of an earlier server are no obstacle, but a later server is.
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            socket.set_reuseaddr(false)?;
            Arc::new(socket)
        } else {
            // The programs leave a port to a socket that would receive the client's datagrams.
            let socket = UdpSocket::bind(address)?;
            // For an unspecified address the kernel takes that of the loopback interface.
            socket.connect((address.ip(), DISCARD))?;
            Arc::new(socket)
        };
        Ok(Self {
            bound,
            _socket: Some(socket),
        })
    }

    /// The port of a container that an earlier agent has connected.
    pub(super) fn restore(bound: BoundPort) -> Self {
        Self::bind(bound).unwrap_or_else(|error| {
            warn!(finding = "restart", port = bound.host_port, %error, "cannot reserve a container's port again; a process that binds it gets its clients");
            Self {
                bound,
                _socket: None,
            }
        })
    }
}

fn socket_address(port: BoundPort) -> SocketAddr {
    let address = (port.host_address).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    SocketAddr::new(address, port.host_port)
}

impl Networks {
    /// One port for each of the container's bindings.
    pub(super) fn allocate_ports(
        &self,
        state: &mut State,
        client: &Client,
        leases: &[Lease],
    ) -> Result<Vec<Port>, HostError> {
        let bindings = &client.networking.ports;
        if bindings.is_empty() {
            return Ok(Vec::new());
        }
        let (mut taken, ephemeral) = (self.taken_ports(state), ephemeral_range());
        let default = leases.iter().find_map(|lease| {
            let record = state.records.iter().find(|it| it.id == lease.network_id);
            record?.host_binding()
        });
        // Fixed ports first, so that no choice takes one of them.
        let mut order: Vec<_> = bindings.iter().enumerate().collect();
        order.sort_by_key(|(_, it)| it.host_ports.is_none_or(|(first, last)| first != last));
        let mut ports = Vec::new();
        for (index, binding) in order {
            let binding = host_ports::with_address(*binding, default);
            let candidates = taken.candidates(binding, ephemeral, state.last_port);
            let port = first_unused(&binding, candidates).map_err(|reason| {
                let (name, id) = (&client.name, &client.id);
                let what = format!("failed to set up container networking: driver failed programming external connectivity on endpoint {name} ({id})");
                failed_text(&what, &reason)
            })?;
            taken.insert(binding.protocol, port.bound.host_port, binding.host_address);
            if binding.host_ports.is_none() {
                state.last_port = port.bound.host_port;
            }
            ports.push((index, port));
        }
        ports.sort_by_key(|(index, _)| *index);
        Ok(ports.into_iter().map(|(_, port)| port).collect())
    }

    /// The ports of containers, of services, and of this node's tasks.
    fn taken_ports(&self, state: &State) -> TakenPorts {
        let mut taken = TakenPorts::default();
        for Port { bound, .. } in state.containers.values().flat_map(|other| &other.ports) {
            taken.insert(bound.protocol, bound.host_port, bound.host_address);
        }
        let assignments = Arc::clone(&self.network.assignments().borrow());
        let live = assignments::tasks(&assignments).filter(|task| !task.status.state.is_terminal());
        let mut ports: Vec<_> = live
            .flat_map(swarm_model::types::Task::host_ports)
            .collect();
        for item in assignments.values() {
            if let Assignment::Service(service) = item
                && !service.removed
            {
                let all = service.ports.iter();
                ports.extend(all.filter(|port| port.publish_mode == PublishMode::Ingress));
            }
        }
        for port in ports {
            taken.insert(port.protocol, port.published_port, None);
        }
        taken
    }
}

/// The first candidate that no process has, or Docker's message.
fn first_unused(
    binding: &PortBinding,
    candidates: impl Iterator<Item = BoundPort>,
) -> Result<Port, String> {
    let mut reason = host_ports::exhausted(binding);
    for candidate in candidates {
        let error = match Port::bind(candidate) {
            Ok(port) => return Ok(port),
            Err(error) => error,
        };
        let protocol = if candidate.protocol == Protocol::Tcp {
            "tcp"
        } else {
            "udp"
        };
        let (address, cause) = (socket_address(candidate), error.to_string().to_lowercase());
        reason = format!("failed to bind host port {address}/{protocol}: {cause}");
        if error.kind() != io::ErrorKind::AddrInUse {
            break;
        }
    }
    Err(reason)
}

fn ephemeral_range() -> (u16, u16) {
    let text = sysctl::read("net.ipv4.ip_local_port_range").unwrap_or_default();
    let mut ports = text.split_whitespace().filter_map(|port| port.parse().ok());
    ports.next().zip(ports.next()).unwrap_or(USUAL_EPHEMERAL)
}

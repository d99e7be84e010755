//! The listening ports and the connections of a namespace, from the kernel's list of sockets
//! (sock_diag(7)).

use std::{collections::BTreeSet, io, net::IpAddr};

use futures::StreamExt as _;
use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::{
    AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP, SockDiagMessage,
    inet::{ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags},
};
use netlink_proto::{
    ConnectionHandle, NetlinkProtoError, new_connection,
    sys::{SocketAddr, protocols::NETLINK_SOCK_DIAG},
};

use crate::{error::NetError, netns::Netns};

/// A connection to the kernel's list of sockets of one namespace.
#[derive(Debug)]
pub struct Sockets {
    handle: ConnectionHandle<SockDiagMessage>,
}

/// Ports, by transport protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListeningPorts {
    /// Ports on which a process listens.
    pub tcp: BTreeSet<u16>,
    /// Ports whose socket takes datagrams from any source.
    pub udp: BTreeSet<u16>,
}

impl Sockets {
    /// Connects to the namespace of the calling thread. Must be called in a tokio runtime.
    pub fn open() -> Result<Self, NetError> {
        let (connection, handle, _) =
            new_connection(NETLINK_SOCK_DIAG).map_err(|source| NetError::System {
                action: "open a sock_diag socket",
                source,
            })?;
        // The task ends once the handle is dropped.
        drop(swarm_loops::spawn("sock-diag", connection));
        Ok(Self { handle })
    }

    /// Connects to a namespace, whose processes do not notice it.
    pub async fn open_in(namespace: &Netns) -> Result<Self, NetError> {
        let runtime = tokio::runtime::Handle::current();
        let open = move || {
            let _entered = runtime.enter();
            Self::open()
        };
        namespace.run_in_async(open).await?
    }

    /// The ports on which other hosts reach a process over IPv4.
    pub async fn listening_ports(&self) -> Result<ListeningPorts, NetError> {
        let mut found = ListeningPorts::default();
        for family in [AF_INET, AF_INET6] {
            let listening = self.list(family, IPPROTO_TCP, StateFlags::LISTEN);
            found.tcp.extend(reachable_ports(&listening.await?));
            // A datagram socket that is not connected counts as closed.
            let unconnected = self.list(family, IPPROTO_UDP, StateFlags::CLOSE);
            found.udp.extend(reachable_ports(&unconnected.await?));
        }
        Ok(found)
    }

    /// How many TCP connections of other hosts no process has accepted yet: handshakes in progress,
    /// and the queues of listeners.
    pub async fn unaccepted(&self) -> Result<usize, NetError> {
        let mut count = 0;
        for family in [AF_INET, AF_INET6] {
            // Handshakes first: one that ends between the two lists is then found in its queue.
            let handshakes = self.list(family, IPPROTO_TCP, StateFlags::SYN_RECV).await?;
            count += reachable_ports(&handshakes).count();
            let listeners = self.list(family, IPPROTO_TCP, StateFlags::LISTEN).await?;
            let listeners = listeners.iter().filter(|socket| is_reachable(socket));
            // The receive queue of a listener counts connections, not bytes (sock_diag(7)).
            count += listeners
                .map(|socket| socket.header.recv_queue as usize)
                .sum::<usize>();
        }
        Ok(count)
    }

    /// The connections of other hosts that wait in the queues of listeners, each as its local port
    /// and its client. They have no inode yet.
    pub async fn queued(&self) -> Result<BTreeSet<(u16, std::net::SocketAddr)>, NetError> {
        let mut queued = BTreeSet::new();
        for family in [AF_INET, AF_INET6] {
            let mut listeners = self.list(family, IPPROTO_TCP, StateFlags::LISTEN).await?;
            listeners.retain(|listener| listener.header.recv_queue > 0);
            let ports: BTreeSet<u16> = reachable_ports(&listeners).collect();
            if ports.is_empty() {
                continue;
            }

            let states = StateFlags::ESTABLISHED | StateFlags::CLOSE_WAIT;
            for socket in self.list(family, IPPROTO_TCP, states).await? {
                let ends = &socket.header.socket_id;
                if socket.header.inode == 0 && ports.contains(&ends.source_port) {
                    let client = (ends.destination_address, ends.destination_port);
                    queued.insert((ends.source_port, client.into()));
                }
            }
        }
        Ok(queued)
    }

    /// The clients of the TCP connections that other hosts have opened.
    pub async fn clients(&self) -> Result<BTreeSet<IpAddr>, NetError> {
        /// A server may have closed its listener. No outgoing connection gets a port below this.
        const FIRST_EPHEMERAL: u16 = 32_768;
        let open = StateFlags::all() - StateFlags::LISTEN - StateFlags::TIME_WAIT;
        let open = open - StateFlags::SYN_SENT - StateFlags::CLOSE;
        let (mut listening, mut sockets) = (BTreeSet::new(), Vec::new());
        for family in [AF_INET, AF_INET6] {
            let listeners = self.list(family, IPPROTO_TCP, StateFlags::LISTEN).await?;
            listening.extend(reachable_ports(&listeners));
            sockets.extend(self.list(family, IPPROTO_TCP, open.clone()).await?);
        }
        let ends = sockets.iter().filter(|it| is_reachable(it));
        let inbound = (ends.map(|it| &it.header.socket_id))
            .filter(|it| it.source_port < FIRST_EPHEMERAL || listening.contains(&it.source_port));
        Ok(inbound
            .map(|it| it.destination_address.to_canonical())
            .collect())
    }

    /// How many bytes that processes have written to closed TCP connections other hosts have not
    /// acknowledged yet.
    pub async fn undelivered(&self) -> Result<usize, NetError> {
        let closed = StateFlags::FIN_WAIT1 | StateFlags::CLOSING | StateFlags::LAST_ACK;
        let mut sockets = self.list(AF_INET, IPPROTO_TCP, closed.clone()).await?;
        sockets.extend(self.list(AF_INET6, IPPROTO_TCP, closed).await?);
        sockets.retain(is_reachable);
        // The FIN counts as one byte in the queue.
        let bytes = |socket: &InetResponse| socket.header.send_queue.saturating_sub(1) as usize;
        Ok(sockets.iter().map(bytes).sum())
    }

    async fn list(
        &self,
        family: u8,
        protocol: u8,
        states: StateFlags,
    ) -> Result<Vec<InetResponse>, NetError> {
        let failed = |source| NetError::System {
            action: "list sockets",
            source,
        };
        let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
            family,
            protocol,
            extensions: ExtensionFlags::empty(),
            states,
            socket_id: SocketId::new_v4(),
        }));
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let kernel = SocketAddr::new(0, 0);
        let responses = self.handle.request(request, kernel);
        let closed = |error: NetlinkProtoError| failed(io::Error::other(error));
        let mut responses = responses.map_err(closed)?;
        let mut sockets = Vec::new();
        while let Some(response) = responses.next().await {
            if let NetlinkPayload::Error(error) = &response.payload {
                return Err(failed(error.to_io()));
            }
            if let NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(socket)) =
                response.payload
            {
                sockets.push(*socket);
            }
        }
        Ok(sockets)
    }
}

fn reachable_ports(sockets: &[InetResponse]) -> impl Iterator<Item = u16> {
    sockets
        .iter()
        .filter(|socket| is_reachable(socket))
        .map(|socket| socket.header.socket_id.source_port)
}

/// Whether the socket takes packets that another host sends.
fn is_reachable(socket: &InetResponse) -> bool {
    !socket
        .header
        .socket_id
        .source_address
        .to_canonical()
        .is_loopback()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    /// Other tests have sockets in this namespace as well, so only these ports are looked at.
    #[tokio::test]
    async fn ports_of_listeners_and_unconnected_sockets_are_found() {
        let sockets = Sockets::open().unwrap();
        let listen = |address: &str| TcpListener::bind(address).unwrap();
        let (any, loopback, both) = (listen("0.0.0.0:0"), listen("127.0.0.1:0"), listen("[::]:0"));
        let [any_port, loopback_port, both_port] =
            [&any, &loopback, &both].map(|socket| socket.local_addr().unwrap().port());
        let client = TcpStream::connect(("127.0.0.1", any_port)).unwrap();
        let datagrams = UdpSocket::bind("0.0.0.0:0").unwrap();
        let connected = UdpSocket::bind("0.0.0.0:0").unwrap();
        connected.connect(("127.0.0.1", any_port)).unwrap();

        let found = sockets.listening_ports().await.unwrap();
        assert!(found.tcp.contains(&any_port) && found.tcp.contains(&both_port));
        assert!(
            !found.tcp.contains(&loopback_port),
            "other hosts do not reach it"
        );
        assert!(!found.tcp.contains(&client.local_addr().unwrap().port()));
        assert!(found.udp.contains(&datagrams.local_addr().unwrap().port()));
        assert!(!found.udp.contains(&connected.local_addr().unwrap().port()));

        drop(any);
        let later = sockets.listening_ports().await.unwrap();
        assert!(!later.tcp.contains(&any_port), "the listener is gone");
    }
}

//! Sets up and removes what this node has during a network test: a namespace with a veth and a
//! socket for each [`Role`], and their entries in the maps.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io::{self, IoSlice},
    net::SocketAddr,
    ops::ControlFlow,
    os::fd::AsRawFd as _,
    task::{Context, Poll},
};

use futures::future::join_all;
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrIn, sendmsg};
use swarm_agent_core::network_test::{
    Datagram, Fixture, PREFIX_LEN, Retransmissions, Role, judge_bursts,
};
use swarm_agent_net::{
    probe_bursts,
    probe_namespace::{ProbeInterface, ProbeNamespace},
};
use swarm_model::agent_call::{LostBurst, PROBE_PORT, ProbeRequest};
use tokio::{
    io::{Interest, ReadBuf},
    net::UdpSocket,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use super::{Network, NetworkError, datapath::DataPlaneError};

/// The interfaces and sockets of one test. [`Network::close_probes`] removes them.
#[derive(Debug)]
pub(crate) struct Probes {
    pub(crate) fixture: Fixture,
    namespace: ProbeNamespace,
    sockets: Vec<(Role, UdpSocket)>,
}

impl Probes {
    /// Replies to the partners' bursts until the result is dropped.
    pub(crate) async fn serve_bursts(&self) -> anyhow::Result<Option<AbortOnDropHandle<()>>> {
        let request = &self.fixture.request;
        if request.mesh_port.is_none() {
            return Ok(None);
        }
        let socket = self
            .namespace
            .bind_tcp(Role::Backend.address(request.number), PROBE_PORT)
            .await?;
        let server = tokio::spawn(probe_bursts::serve(socket.listen(128)?));
        Ok(Some(AbortOnDropHandle::new(server)))
    }

    /// Sends bursts through the mesh to all partners that are not `absent`.
    pub(crate) async fn send_bursts(&self, absent: Vec<u16>) -> Vec<LostBurst> {
        let partners = self.fixture.request.partners.iter();
        let partners = partners.filter(|partner| !absent.contains(&partner.number));
        let bursts: Vec<_> = partners.map(|it| self.lost_burst(it.number)).collect();
        join_all(bursts).await.into_iter().flatten().collect()
    }

    /// The partners that reply to a ping on the overlay, among those that are not `absent`.
    pub(crate) async fn ping(&self, absent: Vec<u16>) -> Vec<u16> {
        let partners = self.fixture.request.partners.iter();
        let numbers = partners.map(|partner| partner.number);
        let ping = |number| async move {
            let replies = self.namespace.ping(Role::Overlay.address(number)).await;
            let replies =
                replies.inspect_err(|error| warn!(%error, "cannot test checksum offloads"));
            replies.unwrap_or(false).then_some(number)
        };
        let pings: Vec<_> = numbers
            .filter(|number| !absent.contains(number))
            .map(ping)
            .collect();
        join_all(pings).await.into_iter().flatten().collect()
    }

    async fn lost_burst(&self, partner: u16) -> Option<LostBurst> {
        let (request, mut exchanges) = (&self.fixture.request, Vec::new());
        let server = (Role::Frontend.address(partner), request.mesh_port?).into();
        loop {
            let socket = self
                .namespace
                .bind_tcp(Role::Client.address(request.number), 0)
                .await;
            let socket = socket
                .inspect_err(|error| warn!(%error, "cannot test the NIC's offloads"))
                .ok()?;
            let counts = probe_bursts::exchange(socket, server).await.ok();
            exchanges.push(counts.map(|(client, server)| Retransmissions { client, server }));
            if let ControlFlow::Break(verdict) = judge_bursts(partner, &exchanges) {
                return verdict;
            }
        }
    }

    /// Sends a probe. One that the kernel refuses counts as lost.
    pub(crate) async fn send(&self, datagram: Datagram) {
        let socket = self.sockets.iter().find(|(role, _)| *role == datagram.from);
        if let Some((_, socket)) = socket
            && let Err(error) = send_copies(socket, &datagram).await
        {
            debug!(%error, to = %datagram.to, "cannot send a probe");
        }
    }

    /// The next datagram at any interface, with its source and length. Cancel safe.
    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(Role, SocketAddr, usize)> {
        poll_fn(|context: &mut Context<'_>| {
            for (role, socket) in &self.sockets {
                let mut read = ReadBuf::new(&mut *buffer);
                if let Poll::Ready(source) = socket.poll_recv_from(context, &mut read) {
                    return Poll::Ready(source.map(|it| (*role, it, read.filled().len())));
                }
            }
            Poll::Pending
        })
        .await
    }
}

async fn send_copies(socket: &UdpSocket, datagram: &Datagram) -> io::Result<usize> {
    let segment = u16::try_from(datagram.payload.len()).map_err(io::Error::other)?;
    let copies = vec![IoSlice::new(&datagram.payload); datagram.copies.into()];
    let control = (datagram.copies > 1).then_some(ControlMessage::UdpGsoSegments(&segment));
    let to = SockaddrIn::from(datagram.to);
    let send = || {
        let flags = MsgFlags::empty();
        Ok(sendmsg(
            socket.as_raw_fd(),
            &copies,
            control.as_slice(),
            flags,
            Some(&to),
        )?)
    };
    socket.async_io(Interest::WRITABLE, send).await
}

impl Network {
    /// The name of the interface to the other nodes.
    pub(crate) async fn underlay_name(&self) -> Option<String> {
        let address = self.loaded.lock().await.as_ref()?.address;
        Some(self.netlink.underlay(address).await.ok()?.name)
    }

    /// Prepares this node for a test. Must not be cancelled. A failure leaves nothing behind.
    pub(crate) async fn open_probes(&self, request: ProbeRequest) -> Result<Probes, NetworkError> {
        let mtu = self.loaded.lock().await.as_ref().map(|loaded| loaded.mtu);
        let mut probes = Probes {
            fixture: Fixture {
                request,
                mtu: mtu.ok_or(DataPlaneError::Down)?,
                interfaces: BTreeMap::new(),
            },
            namespace: ProbeNamespace::create(self.netlink.clone()).await?,
            sockets: Vec::new(),
        };
        if let Err(error) = self.connect_probes(&mut probes).await {
            self.close_probes(probes).await;
            return Err(error);
        }
        Ok(probes)
    }

    async fn connect_probes(&self, probes: &mut Probes) -> Result<(), NetworkError> {
        let fixture = &mut probes.fixture;
        for role in Role::all_of(&fixture.request) {
            let address = role.address(fixture.request.number);
            let interface = ProbeInterface {
                address,
                reaches: (role.counterpart().address(0), PREFIX_LEN),
                mtu: fixture.mtu_of(role),
                // Replies of published ports leave by the host's routes.
                is_routed: role == Role::Client,
            };
            let ifindex = probes.namespace.add(interface).await?;
            fixture.interfaces.insert(role, ifindex);
            let socket = probes.namespace.bind(address, PROBE_PORT).await?;
            probes.sockets.push((role, socket));
        }
        Ok(self.plane.begin_test(fixture.clone()).await?)
    }

    /// Removes what [`Self::open_probes`] has made.
    pub(crate) async fn close_probes(&self, probes: Probes) {
        match self.plane.end_test(probes.fixture.request.number).await {
            Ok(()) | Err(DataPlaneError::Down) => {}
            Err(error) => warn!(%error, "cannot remove a network test's entries from the maps"),
        }
        if let Err(error) = probes.namespace.remove().await {
            warn!(%error, "cannot remove a network test's interfaces; the kernel does so later");
        }
    }
}

//! Sends the background probes of the overlay, and replies to those of other nodes.
//! [`PathMonitor`] decides.

use std::{convert::Infallible, net::Ipv4Addr};

use parking_lot::Mutex;
use swarm_abi::{
    hdr::{ipv4, udp},
    notifications::PORT,
};
use swarm_agent_core::findings::{PathMonitor, Probe};
use tokio::{net::UdpSocket, time::sleep};
use tracing::debug;

use crate::network::Network;

/// The probes on one socket. Their findings end with it.
pub(super) struct PathProbes<'a> {
    network: &'a Network,
    socket: &'a UdpSocket,
    monitor: Mutex<PathMonitor>,
}

impl<'a> PathProbes<'a> {
    pub(super) fn new(network: &'a Network, socket: &'a UdpSocket) -> Self {
        Self {
            network,
            socket,
            monitor: Mutex::default(),
        }
    }

    /// `own` is the address of the socket.
    pub(super) async fn run(&self, own: Ipv4Addr) -> Infallible {
        let assignments = self.network.assignments();
        sleep(PathMonitor::FIRST_PAUSE).await;
        loop {
            let set = assignments.borrow().clone();
            let (due, pause) = self.monitor.lock().tick(own, &set);
            drop(set);
            self.report();
            for (probe, peer) in due {
                self.send(probe, peer).await;
            }
            sleep(pause).await;
        }
    }

    pub(super) async fn receive(&self, probe: Probe, sender: Ipv4Addr) {
        match probe {
            Probe::Request => self.send(Probe::Reply, sender).await,
            Probe::Reply => self.monitor.lock().replied(sender),
            Probe::FullSizeRequest => self.send(Probe::FullSizeReply, sender).await,
            Probe::FullSizeReply => self.monitor.lock().carries_full_size(sender),
        }
    }

    async fn send(&self, probe: Probe, peer: Ipv4Addr) {
        let mut datagram = probe.bytes().to_vec();
        if probe == Probe::FullSizeRequest {
            let length = self
                .network
                .host_mtu()
                .await
                .saturating_sub(ipv4::LEN + udp::LEN);
            datagram.resize(length.max(datagram.len()), b' ');
        }

        match self.socket.send_to(&datagram, (peer, PORT)).await {
            Ok(_) => {}
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => {
                self.monitor.lock().carries_full_size(peer);
            }
            Err(error) => debug!(%peer, %error, "cannot send a probe; it counts as lost"),
        }
    }

    fn report(&self) {
        let findings = self.network.plane().findings();
        findings.update(|found| self.monitor.lock().report(found));
    }
}

impl Drop for PathProbes<'_> {
    fn drop(&mut self) {
        self.monitor = Mutex::default();
        self.report();
    }
}

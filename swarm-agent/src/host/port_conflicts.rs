//! Port conflicts: a published port does not lead to its service on a node where a process has
//! bound it. The node reports its bound ports to the managers, which warn the operator.

use std::{collections::BTreeSet, time::Duration};

use swarm_abi::notifications;
use swarm_agent_core::worker::HostPortReporter;
use swarm_agent_net::{
    NetError,
    netlink::sock_diag::{ListeningPorts, Sockets},
    sysctl,
};
use swarm_model::types::{HeldPort, Protocol, TunnelKey};
use swarm_proto::now;
use tokio::{sync::watch, time::sleep};
use tracing::{info, warn};

/// Time between two dumps of the host's sockets.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Watches the ports that processes of this host hold, in the form that is reported to the
/// managers. It ends when all receivers are dropped. The ports of the node's own `tunnels` are left out.
pub(crate) async fn follow(
    tunnels: watch::Receiver<Vec<TunnelKey>>,
) -> watch::Receiver<Vec<HeldPort>> {
    let (reported, ports) = watch::channel(Vec::new());
    let sockets = match Sockets::open() {
        Ok(sockets) => sockets,
        Err(error) => {
            warn!(finding = "restart", %error, "cannot open a sock_diag socket; port conflicts on this host are not reported");
            return ports;
        }
    };
    let mut reports = HostPortReporter::default();
    // The first message of the node to a manager contains the ports, so they must be known before
    // this function returns.
    poll(&sockets, &tunnels, &mut reports, &reported).await;
    swarm_loops::spawn("port-conflicts", async move {
        while !reported.is_closed() {
            sleep(POLL_INTERVAL).await;
            poll(&sockets, &tunnels, &mut reports, &reported).await;
        }
    });
    ports
}

async fn poll(
    sockets: &Sockets,
    tunnels: &watch::Receiver<Vec<TunnelKey>>,
    reports: &mut HostPortReporter,
    reported: &watch::Sender<Vec<HeldPort>>,
) {
    match bound(sockets).await {
        Ok(mut bound) => {
            for TunnelKey { port, .. } in tunnels.borrow().iter() {
                let (port, protocol) = (*port, Protocol::Udp);
                bound.remove(&HeldPort { port, protocol });
            }
            if let Some(ports) = reports.observe(&bound, now()) {
                info!(ports = ports.len(), "ports of this host's processes");
                reported.send_replace(ports);
            }
        }
        Err(error) => warn!(%error, "cannot list the host's bound ports"),
    }
}

async fn bound(sockets: &Sockets) -> Result<BTreeSet<HeldPort>, NetError> {
    let outgoing = first_outgoing_port(&sysctl::read("net.ipv4.ip_local_port_range")?);
    Ok(of_servers(&sockets.listening_ports().await?, outgoing))
}

/// The first port that the kernel gives to sockets whose process asks for none.
fn first_outgoing_port(range: &str) -> u16 {
    let first = range.split_whitespace().next();
    first.and_then(|first| first.parse().ok()).unwrap_or(32_768)
}

/// Selects the ports that belong to a service of the host. A UDP socket with a port that the kernel
/// has chosen belongs to a client, and closes after the reply.
fn of_servers(receiving: &ListeningPorts, first_outgoing: u16) -> BTreeSet<HeldPort> {
    let bound = |protocol| {
        move |port: &u16| HeldPort {
            port: *port,
            protocol,
        }
    };
    let udp = receiving.udp.range(..first_outgoing);
    // The agent's own socket has only the address on the ingress network, where no port is
    // published.
    let udp = udp.filter(|port| **port != notifications::PORT);
    let tcp = receiving.tcp.iter().map(bound(Protocol::Tcp));
    tcp.chain(udp.map(bound(Protocol::Udp))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_of_udp_clients_are_no_conflicts() {
        let receiving = ListeningPorts {
            tcp: [22, 40_000].into(),
            udp: [53, 40_001].into(),
        };
        let first = first_outgoing_port("32768\t60999");
        let bound = of_servers(&receiving, first).into_iter();
        let bound: Vec<_> = bound.map(|bound| (bound.port, bound.protocol)).collect();
        let expected = [
            (22, Protocol::Tcp),
            (53, Protocol::Udp),
            (40_000, Protocol::Tcp),
        ];
        assert_eq!(bound, expected);
    }
}

//! Published ports do not lead to their service where a process of the host has them. The managers are told of these ports, so that
//! operators hear of it.

use std::{collections::BTreeSet, time::Duration};

use swarm_agent_net::{
    NetError,
    sockets::{Receiving, Sockets},
    sysctl,
};
use swarm_common::notices;
use swarm_core::{
    model::{HeldPort, Protocol},
    worker::HeldPortReports,
};
use swarm_proto::now;
use tokio::{sync::watch, time::sleep};
use tracing::{info, warn};

/// Time between two looks at the host's sockets.
const LOOK_PERIOD: Duration = Duration::from_secs(2);

/// Watches the ports that processes of this host hold, in the form that is reported to the managers. It ends when all receivers are
/// dropped.
pub(crate) async fn follow() -> watch::Receiver<Vec<HeldPort>> {
    let (told, ports) = watch::channel(Vec::new());
    let sockets = match Sockets::open() {
        Ok(sockets) => sockets,
        Err(error) => {
            warn!(%error, "the managers do not learn which published ports are held by processes of this host");
            return ports;
        }
    };
    let mut reports = HeldPortReports::default();
    // The first message of the node to a manager contains the ports, so they must be known before this function returns.
    look(&sockets, &mut reports, &told).await;
    tokio::spawn(async move {
        while !told.is_closed() {
            sleep(LOOK_PERIOD).await;
            look(&sockets, &mut reports, &told).await;
        }
    });
    ports
}

async fn look(
    sockets: &Sockets,
    reports: &mut HeldPortReports,
    told: &watch::Sender<Vec<HeldPort>>,
) {
    match held(sockets).await {
        Ok(held) => {
            if let Some(ports) = reports.look(&held, now()) {
                info!(ports = ports.len(), "ports of this host's processes");
                told.send_replace(ports);
            }
        }
        Err(error) => warn!(%error, "the ports of this host's processes are not known"),
    }
}

async fn held(sockets: &Sockets) -> Result<BTreeSet<HeldPort>, NetError> {
    let outgoing = first_outgoing_port(&sysctl::read("net.ipv4.ip_local_port_range")?);
    Ok(lasting(&sockets.receiving().await?, outgoing))
}

/// The first port that the kernel gives to sockets whose process asks for none.
fn first_outgoing_port(range: &str) -> u16 {
    let first = range.split_whitespace().next();
    first.and_then(|first| first.parse().ok()).unwrap_or(32_768)
}

/// Selects the ports that belong to a service of the host. A UDP socket with a port that the kernel has chosen belongs to a client,
/// and closes after its answer.
fn lasting(receiving: &Receiving, first_outgoing: u16) -> BTreeSet<HeldPort> {
    let held = |protocol| {
        move |port: &u16| HeldPort {
            port: *port,
            protocol,
        }
    };
    let udp = receiving.udp.range(..first_outgoing);
    // The agent's own socket has only the address on the ingress network, where no port is published.
    let udp = udp.filter(|port| **port != notices::PORT);
    let tcp = receiving.tcp.iter().map(held(Protocol::Tcp));
    tcp.chain(udp.map(held(Protocol::Udp))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_over_udp_are_no_held_ports() {
        let receiving = Receiving {
            tcp: [22, 40_000].into(),
            udp: [53, 40_001].into(),
        };
        let first = first_outgoing_port("32768\t60999");
        let held = lasting(&receiving, first).into_iter();
        let held: Vec<_> = held.map(|held| (held.port, held.protocol)).collect();
        let expected = [
            (22, Protocol::Tcp),
            (53, Protocol::Udp),
            (40_000, Protocol::Tcp),
        ];
        assert_eq!(held, expected);
    }
}

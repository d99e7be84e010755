//! Sends and receives the notifications by which nodes without a manager report ended tasks to each
//! other. One is a datagram with identifiers of tasks, separated by spaces. The data path lets only
//! those of other nodes' agents in. The background probes of the overlay and the claims to ingress
//! addresses share their socket.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::future::OptionFuture;
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
use swarm_abi::notifications::PORT;
use swarm_agent_core::{findings::Probe, ingress::ClaimMessage, notifications::Notification};
use swarm_agent_net::host_pair;
use swarm_model::id::{ID_LEN, TaskId};
use tokio::{
    net::UdpSocket,
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tracing::{debug, warn};

use super::{WorkerContext, path_probes::PathProbes};

/// Managers that work have updated all nodes within this time, and no notification is sent.
const HEAD_START: Duration = Duration::from_millis(500);
/// Time between repetitions, for lost datagrams and for agents that have restarted.
const PERIOD: Duration = Duration::from_secs(1);
/// Another process may have the port for a while.
const REBIND_DELAY: Duration = Duration::from_mins(1);
/// So many fit into a datagram on the narrowest path between nodes.
const TASKS_PER_DATAGRAM: usize = 16;

/// A notification that has arrived: its sender, and the tasks.
pub(super) type Received = (Ipv4Addr, Vec<TaskId>);

/// Exchanges notifications at the host's address on the ingress network, whichever that is.
pub(super) async fn run(
    host: Arc<WorkerContext>,
    own: watch::Receiver<Notification>,
    received: mpsc::Sender<Received>,
) {
    let mut address = host.network.host_address();
    loop {
        let present = *address.borrow_and_update();
        let (host, own, received) = (&*host, &own, &received);
        let serve = |address| async move {
            loop {
                exchange(host, address, own.clone(), received).await;
                sleep(REBIND_DELAY).await;
            }
        };
        tokio::select! {
            Some(()) = OptionFuture::from(present.map(serve)) => {}
            changed = address.changed() => if changed.is_err() { return },
        }
    }
}

async fn exchange(
    host: &WorkerContext,
    address: Ipv4Addr,
    own: watch::Receiver<Notification>,
    received: &mpsc::Sender<Received>,
) {
    let served = async {
        let socket = Arc::new(UdpSocket::bind((address, PORT)).await?);
        // A neighbour could reach the address through another interface, where no program checks
        // the sender.
        socket.bind_device(Some(host_pair::HOST_NAME.as_bytes()))?;
        // A full-size probe must not be fragmented.
        set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::DO)?;
        host.ingress.send_through(&socket);
        let probes = PathProbes::new(&host.network, &socket);
        tokio::select! {
            () = send(&socket, own) => Ok(()),
            failed = receive(host, &socket, &probes, received) => failed,
            never = probes.run(address) => match never {},
        }
    };
    if let Err(error) = served.await {
        warn!(finding = "retry", %error, port = PORT, "cannot serve the notification port; without managers, ended tasks keep getting connections");
    }
}

async fn send(socket: &UdpSocket, mut own: watch::Receiver<Notification>) {
    while own
        .wait_for(|notification| !notification.tasks.is_empty())
        .await
        .is_ok()
    {
        let waiting = own.borrow_and_update().tasks.clone();
        sleep(HEAD_START).await;
        let notification = own.borrow().clone();
        let tasks = notification.tasks.intersection(&waiting);
        let tasks: Vec<&str> = tasks.map(TaskId::as_str).collect();
        for text in tasks.chunks(TASKS_PER_DATAGRAM).map(|some| some.join(" ")) {
            for node in &notification.receivers {
                if let Err(error) = socket.send_to(text.as_bytes(), (*node, PORT)).await {
                    debug!(%node, %error, "cannot send a notification");
                }
            }
        }
        let _due_or_changed = timeout(PERIOD, own.changed()).await;
    }
}

async fn receive(
    host: &WorkerContext,
    socket: &UdpSocket,
    probes: &PathProbes<'_>,
    received: &mpsc::Sender<Received>,
) -> io::Result<()> {
    let mut datagram = [0; TASKS_PER_DATAGRAM * (ID_LEN + 1)];
    loop {
        let (length, SocketAddr::V4(sender)) = socket.recv_from(&mut datagram).await? else {
            continue;
        };
        if let Some(probe) = Probe::parse(&datagram[..length]) {
            probes.receive(probe, *sender.ip()).await;
            continue;
        }
        let text = String::from_utf8_lossy(&datagram[..length]);
        if let Some(message) = ClaimMessage::parse(&text).filter(|_| sender.port() == PORT) {
            host.ingress.receive(*sender.ip(), message);
            continue;
        }
        let tasks = text.split(' ').filter_map(|id| id.parse().ok()).collect();
        if sender.port() == PORT && received.send((*sender.ip(), tasks)).await.is_err() {
            return Ok(());
        }
    }
}

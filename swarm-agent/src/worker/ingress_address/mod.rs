//! The node's part in the swarm's ingress addresses. [`swarm_agent_core::ingress::Election`]
//! decides, `candidate` is the loop of one address, and `hook` runs the operator's program.

mod candidate;
mod hook;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use swarm_abi::notifications::PORT;
use swarm_agent_core::ingress::ClaimMessage;
use swarm_agent_net::{
    neighbours::{NeighbourSocket, OnLink},
    sandbox::is_overlay_interface,
};
use swarm_model::{id::NodeId, types::AddressReport};
use swarm_proto::client::AgentEvent;
use tokio::{
    net::UdpSocket,
    sync::{broadcast, mpsc::UnboundedSender, watch},
    time::timeout,
};
use tracing::debug;

use crate::{host::interfaces::is_nat_bridge, network::Network};

/// The number of probes for a new address, and the timeout of each.
const PROBES: (u32, Duration) = (3, Duration::from_millis(300));

/// The worker's state, as far as the loops need it.
#[derive(Clone, Debug, Default)]
struct WorkerState {
    /// The session from which the last assignments have come.
    session: Option<UnboundedSender<AgentEvent>>,
    is_shutting_down: bool,
}

impl WorkerState {
    fn has_session(&self) -> bool {
        self.session.as_ref().is_some_and(|it| !it.is_closed())
    }
}

/// The state that the loops of both families share with the worker.
#[derive(Debug)]
pub(crate) struct IngressAddresses {
    node: NodeId,
    hook: Option<PathBuf>,
    /// Has the claims, which outlive the agent as the programs do.
    run_dir: PathBuf,
    worker: watch::Sender<WorkerState>,
    /// The socket of notifications, and the claims that arrive there.
    socket: Mutex<Weak<UdpSocket>>,
    inbox: broadcast::Sender<(Ipv4Addr, ClaimMessage)>,
    /// The time that a shutdown may wait for each address to move.
    handovers: Mutex<BTreeMap<IpAddr, Duration>>,
    /// The former holder of each family's address, while it seems lost.
    pub(super) lost: watch::Sender<[Option<NodeId>; 2]>,
}

impl IngressAddresses {
    pub(crate) fn new(node: NodeId, hook: Option<PathBuf>, run_dir: PathBuf) -> Self {
        Self {
            node,
            hook,
            run_dir,
            worker: watch::Sender::default(),
            socket: Mutex::default(),
            inbox: broadcast::Sender::new(16),
            handovers: Mutex::default(),
            lost: watch::Sender::default(),
        }
    }

    /// Follows the assignments until it is dropped.
    pub(super) async fn run(&self, network: &Network) {
        let of_family = async |is_v6| {
            let mut assignments = network.assignments();
            loop {
                let set = Arc::clone(&assignments.borrow_and_update());
                let found = set
                    .holders()
                    .map(|it| it.address)
                    .find(|it| it.is_ipv6() == is_v6);
                drop(set);
                match found {
                    Some(address) => Box::pin(candidate::run(self, network, address)).await,
                    None if assignments.changed().await.is_err() => return,
                    None => {}
                }
            }
        };
        tokio::join!(of_family(false), of_family(true));
    }

    /// Notes that the network has the assignments of this session.
    pub(super) fn assigned_by(&self, session: Option<UnboundedSender<AgentEvent>>) {
        self.worker.send_modify(|it| it.session = session);
    }

    pub(super) fn shut_down(&self) {
        self.worker.send_modify(|it| it.is_shutting_down = true);
    }

    /// Whether a shutdown that began `elapsed` ago still waits for a successor.
    pub(super) fn delays_shutdown(&self, elapsed: Duration) -> bool {
        self.handovers.lock().values().any(|limit| elapsed < *limit)
    }

    pub(super) fn send_through(&self, socket: &Arc<UdpSocket>) {
        *self.socket.lock() = Arc::downgrade(socket);
    }

    pub(super) fn receive(&self, sender: Ipv4Addr, message: ClaimMessage) {
        let _without_address = self.inbox.send((sender, message));
    }

    fn send(&self, peer: Ipv4Addr, message: ClaimMessage) {
        let (socket, text) = (self.socket.lock().upgrade(), message.to_string());
        if let Some(Err(error)) =
            socket.map(|it| it.try_send_to(text.as_bytes(), (peer, PORT).into()))
        {
            debug!(%peer, %error, "cannot send a claim; the next tick repeats it");
        }
    }

    /// Whether this node could hold an address, and whether a machine has it already.
    pub(crate) async fn probe(&self, address: IpAddr) -> io::Result<AddressReport> {
        let nic = find_nic(address).await?;
        let mut report = AddressReport {
            address,
            is_on_link: nic.is_some(),
            has_hook: self.hook.is_some(),
            ..AddressReport::default()
        };
        let Some(nic) = nic else {
            return Ok(report);
        };
        let socket = NeighbourSocket::open(nic, address)?;
        for _ in 0..PROBES.0 {
            socket.probe()?;
            if let Ok(rival) = timeout(PROBES.1, socket.rival()).await {
                report.rival = rival?.mac.to_string();
                break;
            }
        }
        Ok(report)
    }
}

async fn find_nic(address: IpAddr) -> io::Result<Option<OnLink>> {
    let is_outside = |name: &str| !is_overlay_interface(name) && !is_nat_bridge(name);
    OnLink::find(address, is_outside).await
}

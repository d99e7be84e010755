//! The WireGuard tunnels in which encrypted packets travel to other nodes, and the
//! rotation of their keys. `swarm_agent_core::network_encryption` decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};

use swarm_agent_core::{
    findings::TunnelMonitor,
    network_encryption::{FirstHandshakes, Needs, RotationState, Step, Transport, Tunnels, turn},
};
use swarm_agent_encryption::{Tunnel, TunnelError, WireGuardPeer};
use swarm_agent_net::{NetError, Netlink, vxlan::WIREGUARD_PREFIX};
use swarm_agent_session::SessionStatus;
use swarm_model::{
    assignments::Peer,
    id::NodeId,
    types::{HostFindings, TunnelKey, tunnel_ports},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tracing::{info, warn};

use crate::{
    network::datapath::{DataPlane, DataPlaneError},
    state::StateDir,
};

/// How often the handshakes are checked: while one is missing, and otherwise.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(10)];
/// Beginning of the names of the files with private keys, before the epoch.
const KEY_FILE: &str = "encryption-key-";

/// Why a tunnel could not be kept.
#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error(transparent)]
    Tunnel(#[from] TunnelError),
    #[error(transparent)]
    Network(#[from] NetError),
    #[error(transparent)]
    Plane(#[from] DataPlaneError),
    #[error("remove an old key: {0}")]
    Key(#[from] std::io::Error),
}

/// What the tunnels of a node have in common.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// For the private keys. It is emptied when the host starts.
    pub(crate) run_dir: PathBuf,
    /// Follows the names of the interfaces, if several agents run on this machine.
    pub(crate) suffix: String,
    /// The tunnels of a swarm without a port for them take turns with the two after this one.
    pub(crate) data_path_port: u16,
    /// MTU of a tunnel.
    pub(crate) mtu: u32,
    /// After what time keys are replaced, if the operator has said so.
    pub(crate) period: Option<Duration>,
}

impl Settings {
    fn port(&self, needs: &Needs, epoch: u64) -> u16 {
        let ports = tunnel_ports(needs.own.tunnel_port, self.data_path_port);
        ports[usize::from(turn(epoch)) % ports.len()]
    }
}

/// Removes the private keys of this host.
pub(crate) fn forget_keys(run_dir: &std::path::Path) -> std::io::Result<()> {
    for entry in fs::read_dir(run_dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(KEY_FILE) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// A tunnel with its age.
struct Device {
    tunnel: Tunnel,
    at: Instant,
    port: u16,
    ifindex: u32,
}

/// The tunnels of this node.
pub(crate) struct Encryption {
    settings: Settings,
    state: StateDir,
    netlink: Netlink,
    pub(crate) plane: DataPlane,
    /// Takes the public keys, which the managers distribute.
    pub(crate) public_keys: watch::Sender<Vec<TunnelKey>>,
    /// Takes the peers whose tunnel has completed a handshake.
    pub(crate) live_peers: watch::Sender<BTreeSet<NodeId>>,
    /// Changes when an operator wants new keys.
    pub(crate) renew: watch::Sender<()>,
    tunnels: BTreeMap<u64, Device>,
    /// What the data plane was told last.
    programmed: Tunnels,
    first_handshakes: FirstHandshakes,
    has_session: bool,
    /// Whether an operator wants new keys.
    is_asked: bool,
    monitor: TunnelMonitor,
    started: Instant,
}

impl Encryption {
    pub(crate) fn new(
        settings: Settings,
        state: StateDir,
        netlink: Netlink,
        plane: DataPlane,
    ) -> Self {
        Self {
            settings,
            state,
            netlink,
            plane,
            public_keys: watch::Sender::default(),
            live_peers: watch::Sender::default(),
            renew: watch::Sender::default(),
            tunnels: BTreeMap::new(),
            programmed: Tunnels::default(),
            first_handshakes: FirstHandshakes::default(),
            has_session: false,
            is_asked: false,
            monitor: TunnelMonitor::default(),
            started: Instant::now(),
        }
    }

    /// Continues where the agent before this one has ended. Call it before the data plane gets a
    /// plan and before a session is opened: both would otherwise say that this node has no tunnels,
    /// and packets would be lost.
    pub(crate) async fn resume(&mut self) {
        let switched = self.state.switched_peers().unwrap_or_else(|error| {
            warn!(%error, "nodes from before 0.7.0 get clear text until their next handshake");
            BTreeSet::new()
        });
        self.first_handshakes = FirstHandshakes::resume(switched);
        let assignments = self.state.assignments().ok().flatten();
        let needs = assignments.as_ref().map(Needs::of);
        let stored = needs.clone().unwrap_or_default();
        self.take_over(&stored).await;
        self.plane.resume_needs(stored);
        self.publish_keys();

        // The peers that have switched come first, so that no failure of a tunnel leads to clear text.
        let mut resumed = self.program(BTreeMap::new()).await;
        if let Some(needs) = needs.filter(|_| resumed.is_ok() && !self.tunnels.is_empty()) {
            resumed = self.reconcile(needs).await.map(drop);
        }
        if let Err(error) = resumed {
            warn!(%error, "cannot resume the WireGuard tunnels; encrypted traffic is interrupted");
        }
    }

    /// Keeps the tunnels until the data plane is taken down.
    pub(crate) async fn run(mut self, sessions: watch::Receiver<SessionStatus>) {
        let (mut needs, mut renewals) = (self.plane.needs(), self.renew.subscribe());
        loop {
            let wanted = needs.borrow_and_update().clone();
            self.has_session = sessions.borrow().open;
            let rest = match self.reconcile(wanted).await {
                Ok(rest) => rest,
                Err(ReconcileError::Plane(DataPlaneError::Down)) => return,
                Err(error) => {
                    warn!(finding = "retry", %error, "cannot update the WireGuard tunnels; encrypted traffic does not reach all nodes");
                    POLL_INTERVALS[1]
                }
            };
            tokio::select! {
                changed = needs.changed() => if changed.is_err() { return },
                Ok(()) = renewals.changed() => self.is_asked = true,
                () = sleep(rest) => {}
            }
        }
    }

    /// Continues the tunnels of the agent before this one.
    async fn take_over(&mut self, needs: &Needs) {
        let earlier_epochs = self.earlier_epochs();
        let latest: BTreeMap<u8, u64> = earlier_epochs
            .iter()
            .map(|epoch| (turn(*epoch), *epoch))
            .collect();
        for epoch in earlier_epochs {
            let taken = if latest[&turn(epoch)] == epoch {
                self.create(needs, epoch).await
            } else {
                let forgotten = fs::remove_file(self.key_file(epoch));
                forgotten.map_err(ReconcileError::from)
            };
            if let Err(error) = taken {
                warn!(%error, epoch, "cannot adopt a WireGuard tunnel of the earlier agent");
            }
        }
    }

    /// Epochs whose keys the agent before this one has left.
    fn earlier_epochs(&self) -> BTreeSet<u64> {
        let files = fs::read_dir(&self.settings.run_dir).into_iter().flatten();
        let names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
        let epochs = names.filter_map(|name| name.strip_prefix(KEY_FILE)?.parse().ok());
        epochs.collect()
    }

    fn key_file(&self, epoch: u64) -> PathBuf {
        self.settings.run_dir.join(format!("{KEY_FILE}{epoch}"))
    }

    /// Does what is to be done now, and returns the time until the next check.
    async fn reconcile(&mut self, needs: Needs) -> Result<Duration, ReconcileError> {
        let mut situation = self.observe(needs).await;
        while let Some(step) = situation.next() {
            info!(?step, "changing the WireGuard keys");
            if let Step::Remove(old) | Step::Replace { old, .. } = step
                && let Some(device) = self.tunnels.remove(&old)
            {
                device.tunnel.remove().await?;
            }
            if let Step::Make(new) | Step::Replace { new, .. } = step {
                self.create(&situation.needs, new).await?;
            }
            self.publish_keys();
            situation = self.observe(situation.needs).await;
        }

        for (epoch, device) in &mut self.tunnels {
            let port = self.settings.port(&situation.needs, *epoch);
            if device.port != port {
                device.tunnel.set_port(port).await?;
                device.port = port;
            }
            let remotes = situation.needs.others.iter();
            let remotes: Vec<WireGuardPeer> =
                remotes.filter_map(|other| remote(other, *epoch)).collect();
            device.tunnel.set_peers(&remotes).await?;
        }
        self.publish_keys();

        if (self.first_handshakes).note(&situation, self.started.elapsed())
            && let Err(error) = (self.state).save_switched_peers(&self.first_handshakes.peers())
        {
            warn!(%error, "cannot store which nodes have switched to WireGuard");
        }
        let epochs = situation.epoch_by_peer().into_iter();
        let devices =
            epochs.filter_map(|(node, epoch)| Some((node, self.tunnels.get(&epoch)?.ifindex)));
        self.program(devices.collect()).await?;

        self.report(&situation);
        Ok(POLL_INTERVALS[usize::from(situation.is_settled())])
    }

    /// Tells the data plane which interface leads to each peer, and which peers have switched.
    async fn program(&mut self, devices: BTreeMap<NodeId, u32>) -> Result<(), ReconcileError> {
        let switched = self.first_handshakes.switched(self.started.elapsed());
        let tunnels = Tunnels { devices, switched };
        if self.programmed != tunnels {
            self.plane.encrypt(tunnels.clone()).await?;
            self.programmed = tunnels;
        }
        Ok(())
    }

    fn report(&mut self, situation: &RotationState) {
        let live = situation.handshakes.iter().map(|(_, node)| node.clone());
        self.live_peers.send_replace(live.collect());

        let Needs { own, others, .. } = &situation.needs;
        let is_exposed = |peer: &&Peer| self.programmed.transport(own, peer) == Transport::Exposed;
        let exposed = others.iter().filter(is_exposed).take(HostFindings::MAX);
        let exposed = exposed.map(|peer| peer.node.clone()).collect();
        let silent = (self.monitor).silent_peers(situation, self.started.elapsed());
        let stalled = situation
            .stalled_epoch()
            .and_then(|epoch| self.tunnels.get(&epoch));
        self.plane.findings().update(|found| {
            found.cleartext_peers = exposed;
            found.silent_tunnels = silent;
            found.stalled_tunnel_port = stalled.map(|device| device.port);
        });
    }

    async fn observe(&mut self, needs: Needs) -> RotationState {
        let mut handshakes_done = BTreeSet::new();
        for epoch in self.tunnels.keys().copied().collect::<Vec<u64>>() {
            let live_keys = match self.tunnels[&epoch].tunnel.live_peers().await {
                Ok(live_keys) => live_keys,
                Err(error) => {
                    warn!(%error, epoch, "cannot read a WireGuard tunnel; it is recreated if it is still needed");
                    self.tunnels.remove(&epoch);
                    continue;
                }
            };
            let is_live = |other: &&Peer| {
                remote(other, epoch).is_some_and(|remote| live_keys.contains(&remote.key))
            };
            let others = needs.others.iter().filter(is_live);
            handshakes_done.extend(others.map(|other| (epoch, other.node.clone())));
        }
        let ages = self.tunnels.iter();
        let ages = ages.map(|(epoch, device)| (*epoch, device.at.elapsed()));
        RotationState {
            needs,
            own: ages.collect(),
            handshakes: handshakes_done,
            period: self.settings.period,
            lacks_session: !self.has_session,
            is_requested: self.is_asked,
        }
    }

    async fn create(&mut self, needs: &Needs, epoch: u64) -> Result<(), ReconcileError> {
        let turn = turn(epoch);
        let settings = &self.settings;
        let port = settings.port(needs, epoch);
        let name = format!("{WIREGUARD_PREFIX}{turn}{}", settings.suffix);
        let tunnel = Tunnel::open(&name, port, self.key_file(epoch)).await?;
        let link = self.netlink.link_by_name(&name).await?;
        let link = link.ok_or(NetError::Vanished { object: name })?;
        let configured = self.netlink.configure_link(&link, settings.mtu, None);
        configured.await?;
        let now = Instant::now();
        let device = Device {
            at: now.checked_sub(tunnel.age()).unwrap_or(now),
            tunnel,
            port,
            ifindex: link.index,
        };
        self.tunnels.insert(epoch, device);
        self.is_asked = false;
        Ok(())
    }

    /// Has the managers distribute this node's public keys.
    fn publish_keys(&self) {
        let key = |(epoch, device): (&u64, &Device)| TunnelKey {
            epoch: *epoch,
            port: device.port,
            key: device.tunnel.key(),
        };
        let keys: Vec<TunnelKey> = self.tunnels.iter().map(key).collect();
        self.public_keys
            .send_if_modified(|public_keys| std::mem::replace(public_keys, keys.clone()) != keys);
    }
}

/// Another node in an epoch, if it has a key for it.
fn remote(other: &Peer, epoch: u64) -> Option<WireGuardPeer> {
    let key = other.tunnel_keys.iter().find(|key| key.epoch == epoch)?;
    Some(WireGuardPeer {
        key: key.key.clone(),
        endpoint: SocketAddr::new(other.data_path_addr, key.port),
    })
}

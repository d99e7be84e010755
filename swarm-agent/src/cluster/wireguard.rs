//! The WireGuard tunnels in which packets of encrypted networks travel to other nodes, and the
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
    network_encryption::{Needs, RotationState, Step, turn},
};
use swarm_agent_encryption::{Tunnel, TunnelError, WireGuardPeer};
use swarm_agent_net::{NetError, Netlink, vxlan::WIREGUARD_PREFIX};
use swarm_model::{assignments::Peer, id::NodeId, types::TunnelKey};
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
    /// The tunnels take turns with the two ports from here on.
    pub(crate) port: u16,
    /// MTU of a tunnel.
    pub(crate) mtu: u32,
    /// After what time keys are replaced.
    pub(crate) period: Duration,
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
    netlink: Netlink,
    pub(crate) plane: DataPlane,
    /// Takes the public keys, which the managers distribute.
    pub(crate) public_keys: watch::Sender<Vec<TunnelKey>>,
    /// Takes the peers whose tunnel has completed a handshake.
    pub(crate) live_peers: watch::Sender<BTreeSet<NodeId>>,
    /// Changes when an operator wants new keys.
    pub(crate) renew: watch::Sender<()>,
    tunnels: BTreeMap<u64, Device>,
    /// The device that leads to each peer.
    ifindex_by_peer: BTreeMap<NodeId, u32>,
    /// Whether an operator wants new keys.
    is_asked: bool,
    monitor: TunnelMonitor,
    started: Instant,
}

impl Encryption {
    pub(crate) fn new(settings: Settings, netlink: Netlink, plane: DataPlane) -> Self {
        Self {
            settings,
            netlink,
            plane,
            public_keys: watch::Sender::default(),
            live_peers: watch::Sender::default(),
            renew: watch::Sender::default(),
            tunnels: BTreeMap::new(),
            ifindex_by_peer: BTreeMap::new(),
            is_asked: false,
            monitor: TunnelMonitor::default(),
            started: Instant::now(),
        }
    }

    /// Continues where the agent before this one has ended. Call it before the data plane gets a
    /// plan and before a session is opened: both would otherwise say that this node has no tunnels,
    /// and packets would be lost.
    pub(crate) async fn resume(&mut self, state: &StateDir) {
        self.take_over().await;
        self.publish_keys();
        if !self.tunnels.is_empty()
            && let Ok(Some(assignments)) = state.assignments()
            && let Err(error) = self.reconcile(Needs::of(&assignments)).await
        {
            warn!(%error, "cannot resume the WireGuard tunnels; encrypted networks are interrupted");
        }
    }

    /// Keeps the tunnels until the data plane is taken down.
    pub(crate) async fn run(mut self) {
        let (mut needs, mut renewals) = (self.plane.needs(), self.renew.subscribe());
        loop {
            let wanted = needs.borrow_and_update().clone();
            let rest = match self.reconcile(wanted).await {
                Ok(rest) => rest,
                Err(ReconcileError::Plane(DataPlaneError::Down)) => return,
                Err(error) => {
                    warn!(%error, "cannot update the WireGuard tunnels; encrypted networks do not reach all nodes");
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
    async fn take_over(&mut self) {
        let earlier_epochs = self.earlier_epochs();
        let latest: BTreeMap<u8, u64> = earlier_epochs
            .iter()
            .map(|epoch| (turn(*epoch), *epoch))
            .collect();
        for epoch in earlier_epochs {
            let taken = if latest[&turn(epoch)] == epoch {
                self.create(epoch).await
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
            info!(?step, "rotating the keys of encrypted networks");
            match step {
                Step::Make(epoch) => self.create(epoch).await?,
                Step::Remove(epoch) => {
                    if let Some(device) = self.tunnels.remove(&epoch) {
                        device.tunnel.remove().await?;
                    }
                }
            }
            self.publish_keys();
            situation = self.observe(situation.needs).await;
        }
        for (epoch, device) in &mut self.tunnels {
            let remotes = situation.needs.others.iter();
            let remotes: Vec<WireGuardPeer> =
                remotes.filter_map(|other| remote(other, *epoch)).collect();
            device.tunnel.set_peers(&remotes).await?;
        }
        let epochs = situation.epoch_by_peer().into_iter();
        let ifindexes =
            epochs.filter_map(|(node, epoch)| Some((node, self.tunnels.get(&epoch)?.ifindex)));
        let ifindex_by_peer: BTreeMap<NodeId, u32> = ifindexes.collect();
        if self.ifindex_by_peer != ifindex_by_peer {
            self.plane.encrypt(ifindex_by_peer.clone()).await?;
            self.ifindex_by_peer = ifindex_by_peer;
        }
        let live = situation.handshakes.iter().map(|(_, node)| node.clone());
        self.live_peers.send_replace(live.collect());
        let silent = (self.monitor).silent_peers(&situation, self.started.elapsed());
        let stalled = situation
            .stalled_epoch()
            .and_then(|epoch| self.tunnels.get(&epoch));
        self.plane.findings().update(|found| {
            found.silent_tunnels = silent;
            found.stalled_tunnel_port = stalled.map(|device| device.port);
        });
        Ok(POLL_INTERVALS[usize::from(situation.is_settled())])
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
            is_requested: self.is_asked,
        }
    }

    async fn create(&mut self, epoch: u64) -> Result<(), ReconcileError> {
        let turn = turn(epoch);
        let settings = &self.settings;
        let port = settings.port + u16::from(turn);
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

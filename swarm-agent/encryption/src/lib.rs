//! WireGuard interfaces to other nodes. They are the kernel's where it has WireGuard; elsewhere
//! they are TUN interfaces behind which this process encrypts (`gotatun`). Both are configured in
//! the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use gotatun::device::{Device, DeviceBuilder, uapi::UapiServer};
use gotatun::{tun::tun_async_device::TunDevice, udp::socket::UdpSocketFactory};
use swarm_disk::Survives;
use tokio::{runtime::Runtime, task::spawn_blocking};
use wireguard_control::{
    Backend, Device as State, DeviceUpdate, InterfaceName, Key, KeyPair, PeerConfigBuilder,
};

/// The persistent keepalive, in seconds. The first one starts the handshake, so a session exists
/// before there is anything to send.
const KEEPALIVE_S: u16 = 25;
/// WireGuard agrees on new session keys every two minutes. A peer without a handshake for this long
/// is gone.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_mins(3);
/// Threads that encrypt, if the kernel does not.
const THREADS: usize = 2;
/// Size of the socket buffers, as far as `net.core.rmem_max` and `wmem_max` allow it. TCP sends
/// bursts of dozens of packets.
const BUFFER_BYTES: usize = 4 << 20;
/// How long to wait for an interface of this process to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Why an interface does not work.
#[derive(Debug, thiserror::Error)]
#[error("{action} {name}: {source}")]
pub struct TunnelError {
    action: &'static str,
    name: String,
    source: io::Error,
}

/// A WireGuard peer: another node with one of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireGuardPeer {
    /// Its public key, base64.
    pub key: String,
    /// Where it listens for encrypted packets.
    pub endpoint: SocketAddr,
}

/// An interface with its key. Dropping it leaves it in the kernel, and ends it where this process
/// encrypts.
pub struct Tunnel {
    name: InterfaceName,
    backend: Backend,
    keys: PathBuf,
    public: Key,
    peers: BTreeMap<String, WireGuardPeer>,
    userspace: Option<Userspace>,
}

impl std::fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tunnel({}, {:?})", self.name, self.backend)
    }
}

/// An interface of this process, with threads of its own: encryption must not delay what the rest
/// of the process does.
struct Userspace {
    device: Option<Device<(UdpSocketFactory, TunDevice, TunDevice)>>,
    runtime: Option<Runtime>,
}

impl Drop for Userspace {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background(); // may be dropped inside of another runtime
        }
    }
}

impl Tunnel {
    /// Creates the interface `name`, which listens on a UDP port. `keys` is the file of its private
    /// key: if it exists, the key is used again, and the peers do not notice a restart.
    pub async fn open(name: &str, port: u16, keys: PathBuf) -> Result<Self, TunnelError> {
        let text = name.to_owned();
        let opened = spawn_blocking(move || Self::open_blocking(&text, port, keys));
        opened
            .await
            .map_err(|error| failed("create", name)(error.into()))?
    }

    fn open_blocking(text: &str, port: u16, keys: PathBuf) -> Result<Self, TunnelError> {
        let name: InterfaceName = text
            .parse()
            .map_err(|_| failed("parse the interface name", text)(invalid()))?;
        let pair =
            KeyPair::from_private(key(&keys).map_err(failed("load or store the key of", text))?);
        let public = pair.public.clone();
        let update = DeviceUpdate::new().set_keypair(pair).set_listen_port(port);
        let (backend, userspace) = match update.clone().apply(&name, Backend::Kernel) {
            Ok(()) => (Backend::Kernel, None),
            Err(error) => {
                tracing::info!(%error, "cannot create a WireGuard interface in the kernel; the agent encrypts in user space");
                let userspace = Userspace::start(text).map_err(failed("create", text))?;
                let set = update.apply(&name, Backend::Userspace);
                set.map_err(failed("configure", text))?;
                (Backend::Userspace, Some(userspace))
            }
        };
        // A kernel interface may be the previous agent's, with its peers.
        let state = State::get(&name, backend).map_err(failed("inspect", text))?;
        let peers = state.peers.iter().filter_map(|peer| {
            let key = peer.config.public_key.to_base64();
            let endpoint = peer.config.endpoint?;
            Some((key.clone(), WireGuardPeer { key, endpoint }))
        });
        Ok(Self {
            name,
            backend,
            keys,
            public,
            peers: peers.collect(),
            userspace,
        })
    }

    /// The interface's name.
    pub fn name(&self) -> String {
        self.name.to_string()
    }

    /// How long ago the key was made, which may have been by an earlier process. Zero if that is
    /// not known.
    pub fn age(&self) -> Duration {
        let made = fs::metadata(&self.keys).and_then(|file| file.modified());
        let age = made.ok().and_then(|at| at.elapsed().ok());
        age.unwrap_or_default()
    }

    /// The public key, base64.
    pub fn key(&self) -> String {
        self.public.to_base64()
    }

    /// Replaces the peers. The sessions of unchanged peers are not disturbed.
    pub async fn set_peers(&mut self, peers: &[WireGuardPeer]) -> Result<(), TunnelError> {
        let wanted: BTreeMap<String, WireGuardPeer> = peers
            .iter()
            .map(|peer| (peer.key.clone(), peer.clone()))
            .collect();
        let gone = self.peers.keys().filter(|key| !wanted.contains_key(*key));
        let new = wanted.values();
        let new = new.filter(|peer| self.peers.get(&peer.key) != Some(peer));
        let gone: Vec<PeerConfigBuilder> = gone
            .filter_map(|key| Key::from_base64(key).ok())
            .map(|key| PeerConfigBuilder::new(&key).remove())
            .collect();
        let new: Vec<PeerConfigBuilder> = new.filter_map(peer_config).collect();
        // The address of one that is gone may belong to a new one.
        for changes in [gone, new].iter().filter(|changes| !changes.is_empty()) {
            self.apply(DeviceUpdate::new().add_peers(changes)).await?;
        }
        self.peers = wanted;
        Ok(())
    }

    /// Listens on another UDP port. The sessions go on.
    pub async fn set_port(&self, port: u16) -> Result<(), TunnelError> {
        self.apply(DeviceUpdate::new().set_listen_port(port)).await
    }

    async fn apply(&self, update: DeviceUpdate) -> Result<(), TunnelError> {
        let (name, backend) = (self.name, self.backend);
        let applied = spawn_blocking(move || update.apply(&name, backend)).await;
        let applied = applied.map_err(io::Error::from).and_then(|result| result);
        applied.map_err(failed("configure", &self.name()))
    }

    /// The public keys of the peers with a recent handshake.
    pub async fn live_peers(&self) -> Result<BTreeSet<String>, TunnelError> {
        let (name, backend) = (self.name, self.backend);
        let state = spawn_blocking(move || State::get(&name, backend)).await;
        let state = state.map_err(io::Error::from).and_then(|result| result);
        let state = state.map_err(failed("inspect", &self.name()))?;
        let now = SystemTime::now();
        let is_recent =
            |at: SystemTime| now.duration_since(at).unwrap_or_default() < HANDSHAKE_TIMEOUT;
        let peers = state.peers.into_iter();
        let live = peers.filter(|peer| peer.stats.last_handshake_time.is_some_and(is_recent));
        Ok(live
            .map(|peer| peer.config.public_key.to_base64())
            .collect())
    }

    /// Removes the interface and its key. Afterwards its name and port are free.
    pub async fn remove(self) -> Result<(), TunnelError> {
        let name = self.name();
        let removed = spawn_blocking(move || {
            fs::remove_file(&self.keys)?;
            let state = State::get(&self.name, self.backend);
            if let Some(userspace) = self.userspace {
                userspace.end();
            }
            state?.delete()
        });
        let removed = removed.await.map_err(io::Error::from);
        removed
            .and_then(|result| result)
            .map_err(failed("remove", &name))
    }
}

impl Userspace {
    fn start(name: &str) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("encryption")
            .enable_all()
            .build()?;
        let device = runtime.block_on(async {
            let api =
                UapiServer::default_unix_socket(name, None, None).map_err(io::Error::other)?;
            let udp = DeviceBuilder::new().with_default_udp();
            let udp = udp.udp_recv_buffer_size(BUFFER_BYTES);
            let tun = udp.udp_send_buffer_size(BUFFER_BYTES).create_tun(name);
            let built = tun.map_err(io::Error::other)?.with_uapi(api).build();
            built.await.map_err(io::Error::other)
        })?;
        Ok(Self {
            device: Some(device),
            runtime: Some(runtime),
        })
    }

    /// Ends it, and returns when its name and port are free.
    fn end(mut self) {
        if let (Some(device), Some(runtime)) = (self.device.take(), self.runtime.take()) {
            runtime.block_on(device.stop());
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        }
    }
}

fn peer_config(peer: &WireGuardPeer) -> Option<PeerConfigBuilder> {
    let Ok(key) = Key::from_base64(&peer.key) else {
        tracing::warn!(endpoint = %peer.endpoint, "ignoring peer: invalid WireGuard public key");
        return None;
    };
    let bits = match peer.endpoint.ip() {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    };
    let peer = PeerConfigBuilder::new(&key)
        .set_endpoint(peer.endpoint)
        .set_persistent_keepalive_interval(KEEPALIVE_S)
        .replace_allowed_ips()
        .add_allowed_ip(peer.endpoint.ip(), bits);
    Some(peer)
}

/// The private key in a file, which is made if there is none.
fn key(path: &Path) -> io::Result<Key> {
    match fs::read(path) {
        Ok(text) => match Key::from_base64(String::from_utf8_lossy(&text).trim()) {
            Ok(key) => return Ok(key),
            Err(error) => swarm_disk::set_aside(path, &error, "a new key is generated"),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let key = Key::generate_private();
    swarm_disk::replace(path, key.to_base64().as_bytes(), 0o600, Survives::Crash)?;
    Ok(key)
}

fn invalid() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

fn failed(action: &'static str, name: &str) -> impl FnOnce(io::Error) -> TunnelError + use<> {
    let name = name.to_owned();
    move |source| TunnelError {
        action,
        name,
        source,
    }
}

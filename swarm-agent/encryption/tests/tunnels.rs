//! Two hosts with a WireGuard interface each: the kernel's where it has WireGuard, and elsewhere
//! one of this process. `cargo xtask kernels` runs this under kernels that have it. Needs root.

#![expect(
    clippy::unwrap_used,
    reason = "a panic shows the line of the failed step"
)]

use std::{
    net::{SocketAddr, UdpSocket},
    path::Path,
    time::Duration,
};

use anyhow::ensure;
use swarm_agent_encryption::{Tunnel, WireGuardPeer};
use swarm_testkit::{
    netns::{Netns, ip},
    wait,
};
use tokio::runtime::{Builder, Runtime};

const DEADLINE: Duration = Duration::from_mins(1);
const PORT: u16 = 4790;

/// A namespace with one end of a veth pair, and threads inside.
struct Host {
    name: String,
    netns: Netns,
    runtime: Runtime,
    endpoint: SocketAddr,
}

impl Host {
    fn new(side: &str, address: &str) -> Self {
        let name = format!("swcr{}{side}", std::process::id());
        let netns = Netns::create(&name).unwrap();
        let runtime = netns.run(|| Ok(Builder::new_multi_thread().enable_all().build()?));
        Self {
            name,
            netns,
            runtime: runtime.unwrap(),
            endpoint: format!("{address}:{PORT}").parse().unwrap(),
        }
    }

    fn ip(&self, words: &str) {
        ip(&self.name, words).unwrap();
    }

    /// Has this host do something, as an agent there would.
    fn run<T: Send>(&self, work: impl Future<Output = T> + Send) -> T {
        self.netns.run(|| Ok(self.runtime.block_on(work))).unwrap()
    }

    fn open(&self, interface: &str, directory: &Path) -> Tunnel {
        let keys = directory.join(&self.name);
        let tunnel = self.run(Tunnel::open(interface, PORT, keys)).unwrap();
        self.ip(&format!("link set {interface} up"));
        tunnel
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(
            std::process::Command::new("ip")
                .args(["netns", "delete", &self.name])
                .status(),
        );
    }
}

fn peer(host: &Host, tunnel: &Tunnel) -> WireGuardPeer {
    WireGuardPeer {
        key: tunnel.key(),
        endpoint: host.endpoint,
    }
}

fn until_handshake(host: &Host, tunnel: &Tunnel, by: &str) {
    wait::until("a handshake", DEADLINE, || {
        let live_peers = host.run(tunnel.live_peers())?;
        ensure!(
            live_peers.contains(by),
            "{tunnel:?} has sessions with {live_peers:?}"
        );
        Ok(())
    })
    .unwrap();
}

/// The end of an agent closes its files at once. Here the threads of a dropped tunnel do that, a
/// little later.
fn until_released(host: &Host, interface: &str) {
    wait::until("the interface and its port to be free", DEADLINE, || {
        let links = ip(&host.name, "-brief link")?;
        ensure!(!links.contains(interface), "{links}");
        // A socket for both families needs the port in both.
        host.netns
            .run(|| Ok(UdpSocket::bind(("::", PORT)).map(drop)?))
    })
    .unwrap();
}

#[test]
fn two_nodes_complete_a_handshake_also_after_a_restart_of_one() {
    let (one, two) = (Host::new("a", "192.0.2.1"), Host::new("b", "192.0.2.2"));
    let other = two.netns.path().display();
    one.ip(&format!(
        "link add eth0 type veth peer name eth0 netns {other}"
    ));
    for host in [&one, &two] {
        host.ip(&format!("addr add {}/24 dev eth0", host.endpoint.ip()));
        host.ip("link set eth0 up");
    }
    let directory = std::env::temp_dir().join(&one.name);
    std::fs::create_dir(&directory).unwrap();
    let mut first = one.open("swcrypta", &directory);
    let mut second = two.open("swcryptb", &directory);
    let is_in_kernel = Path::new("/sys/module/wireguard").exists();
    assert_eq!(format!("{first:?}").ends_with("Kernel)"), is_in_kernel);
    one.run(first.set_peers(&[peer(&two, &second)])).unwrap();
    two.run(second.set_peers(&[peer(&one, &first)])).unwrap();
    until_handshake(&one, &first, &second.key());
    until_handshake(&two, &second, &first.key());

    let key = second.key();
    two.run(async { drop(second) });
    if !is_in_kernel {
        until_released(&two, "swcryptb");
    }
    let mut second = two.open("swcryptb", &directory);
    assert_eq!(second.key(), key);
    two.run(second.set_peers(&[peer(&one, &first)])).unwrap();
    until_handshake(&two, &second, &first.key());

    one.run(first.remove()).unwrap();
    let left = ip(&one.name, "-brief link").unwrap();
    assert!(!left.contains("swcrypta"), "{left}");
    two.run(second.remove()).unwrap();
    std::fs::remove_dir(&directory).unwrap();
}

//! An encrypted network beside plain WireGuard between two namespaces, on frames of 1,500 bytes.
//! Both use the kernel's WireGuard if it has one. Otherwise the agents encrypt, and `wireguard-go`
//! does for the peer.

use std::{fs, net::Ipv4Addr, path::PathBuf, process::Command};

use swarm_testkit::{
    lab::Lab,
    netns::run,
    traffic::{Endpoint, bulk_unchecked, exchange_tcp},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use super::overlay;
use crate::{
    datapath::peers::{self, Daemons, Path, execute},
    table::{Median, Peer, Row},
};

const BULK_BYTES: u64 = 100 << 20;
const EXCHANGES: usize = 2_000;
const PORT: u16 = 51_820;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let swarm = overlay::two_hosts(agent, manager)?;
    swarm
        .manager()
        .swarm(&["swarm", "update", "--encrypted-networks"])?;
    let mut daemons = Daemons::default();
    let paths = [overlay::ours(&swarm)?, plain(&swarm.lab, &mut daemons)?];
    for path in &paths {
        path.shorten_frames()?;
        wait::until("a tunnel", CONVERGE_TIMEOUT, || {
            exchange_tcp(&path.from.netns, &path.to, 100)
        })?;
    }
    let (mut gigabits, mut p50_us): ([Vec<f64>; 2], [Vec<f64>; 2]) = Default::default();
    for (index, Path { from, to, .. }) in (0..rounds).flat_map(|_| paths.iter().enumerate()) {
        gigabits[index].push(bulk_unchecked(&from.netns, to, BULK_BYTES)?.gigabits_per_second());
        p50_us[index].push(
            exchange_tcp(&from.netns, to, EXCHANGES)?
                .percentile(50)
                .as_secs_f64()
                * 1e6,
        );
    }
    Ok(vec![
        row("one stream", "Gb/s", gigabits),
        row("request/response p50", "us", p50_us),
    ])
}

fn row(name: &'static str, unit: &'static str, samples: [Vec<f64>; 2]) -> Row {
    let [ours, value] = samples.map(|samples| Median::of(&samples));
    Row {
        name,
        unit,
        ours,
        peers: vec![Peer {
            name: "plain WireGuard",
            value,
            target: None,
        }],
    }
}

/// A tunnel over a cable.
fn plain(lab: &Lab, daemons: &mut Daemons) -> anyhow::Result<Path> {
    let mut path = peers::cable(lab)?;
    let keys = [
        open(lab, &path.from, daemons)?,
        open(lab, &path.to, daemons)?,
    ];
    let outer = [path.from.address, path.to.address];
    for (side, place) in [(0, &mut path.from), (1, &mut path.to)] {
        let (name, key, other) = (interface(place), &keys[1 - side], outer[1 - side]);
        place.address = Ipv4Addr::new(10, 78, 5, place.address.octets()[3]);
        execute(
            &place.netns,
            &format!("wg set {name} peer {key} endpoint {other}:{PORT} allowed-ips 0.0.0.0/0"),
        )?;
        execute(
            &place.netns,
            &format!("ip addr add {}/24 dev {name}", place.address),
        )?;
        execute(&place.netns, &format!("ip link set {name} up"))?;
    }
    Ok(path)
}

/// `wireguard-go` needs names that are unique on the machine.
fn interface(place: &Endpoint) -> String {
    format!("swbench{}", place.address.octets()[3])
}

/// Makes one end of the tunnel, and returns its public key.
fn open(lab: &Lab, place: &Endpoint, daemons: &mut Daemons) -> anyhow::Result<String> {
    let (netns, name) = (&place.netns, interface(place));
    if execute(netns, &format!("ip link add {name} type wireguard")).is_err() {
        daemons.start(netns, "wireguard-go", ["--foreground", &name])?;
    }
    let file = lab.directory().join(&name);
    fs::write(&file, run(Command::new("wg").arg("genkey"))?)?;
    let set = format!(
        "wg set {name} listen-port {PORT} private-key {}",
        file.display()
    );
    wait::until("the interface", CONVERGE_TIMEOUT, || execute(netns, &set))?;
    Ok(execute(netns, &format!("wg show {name} public-key"))?
        .trim()
        .to_owned())
}

//! How long a service is down while `import docker` moves it with its volume, and gives it back.
//! Its port is one of the host, because Docker's routing mesh needs IPVS.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use swarm_testkit::{
    lab::{Dockerd, Lab, Plan, Underlay},
    netns::run,
};

use super::downtime::downtime;
use crate::table::{Median, Peer, Row, Wanted};

const PORT: u16 = 8080;
const FILES: usize = 2_000;
const FILE_BYTES: usize = 512 * 1024;
/// Beyond the application's own stop and start, which take no time here.
const TARGET_S: f64 = 5.0;

pub(crate) fn measure(
    agent: PathBuf,
    manager: PathBuf,
    dockerd: &Path,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let mut lab = Lab::start(&Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    lab.host_mut(1).spawn_agent()?;
    let host = lab.host(1);
    let _daemon = Dockerd::beside(host, dockerd, lab.registry())?;
    let (address, image) = (host.ip(), lab.web_image());
    let docker = |line: &str| {
        let mut client = host.docker_command();
        let socket = format!("unix://{}", host.dockerd_socket().display());
        run(client.env("DOCKER_HOST", socket).args(line.split(' ')))
    };
    let ours = |line: &str| run(host.swarm_command().args(line.split(' ')));
    docker(&format!("swarm init --advertise-addr {address}"))?;
    ours(&format!(
        "swarm init --listen-addr 0.0.0.0:2378 --advertise-addr {address}:2378 --data-path-port 4792"
    ))?;
    docker(&format!(
        "service create --name web --stop-grace-period 0s --mount src=data,dst=/data \
         --publish mode=host,published={PORT},target=80 {image}"
    ))?;
    let data = docker("volume inspect --format {{.Mountpoint}} data")?;
    for number in 0..FILES {
        fs::write(format!("{}/{number}", data.trim()), vec![1; FILE_BYTES])?;
    }
    let server = SocketAddr::from((address, PORT));
    let mut samples = [Vec::new(), Vec::new(), Vec::new()];
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        samples[0].push(downtime(&lab, server, || {
            docker("service update --force web")
        })?);
        samples[1].push(downtime(&lab, server, || ours("import docker --all"))?);
        samples[2].push(downtime(&lab, server, || {
            ours("import docker --all --undo")
        })?);
    }
    let [update, moved, undone] = &samples;
    let peer = |name, value, target| Peer {
        name,
        value,
        target,
    };
    let row = |name, samples: &[f64]| Row {
        name,
        unit: "s",
        ours: Median::of(samples),
        peers: vec![
            peer(
                "target",
                Median::fixed(TARGET_S),
                Some((Wanted::AtMost, 1.0)),
            ),
            peer("Docker's update", Median::of(update), None),
        ],
    };
    Ok(vec![
        row("down for a move", moved),
        row("down for its undo", undone),
    ])
}

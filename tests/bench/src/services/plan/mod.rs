//! What one endpoint's change costs a real agent among 10,000 services, beside another among 10:
//! the time from the delta in its session to its acknowledgement. Each agent has real maps, and a
//! task that resolves the names of all services. The benchmark takes the place of their manager, so
//! that no time of the control plane is counted.

mod dispatcher;

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::Context as _;
use futures::{Stream, StreamExt as _};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Delta, EndpointInfo, ServiceInfo},
    id::{NetworkId, NodeId},
    types::Attachment,
};
use swarm_proto::tls::{Credentials, Identity};
use swarm_testkit::{
    lab::{Host, Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};
use tokio::time::timeout;

use self::dispatcher::Session;
use crate::table::{Median, Peer, Row, Wanted};

/// The hosts, each with its number of services. Every service has a VIP and two tasks.
const SIZES: [(usize, u32); 2] = [(2, 10_000), (3, 10)];
const ROWS: [&str; 3] = [
    "an endpoint comes",
    "an endpoint drains",
    "an endpoint goes",
];
/// Changes of each kind per round.
const TURNS: u32 = 30;
const TIMEOUT: Duration = Duration::from_mins(3);
const SUBNET: &str = "10.64.0.0/16";
/// The addresses before it are the real manager's to give.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 64, 1, 0);

/// Milliseconds, by row.
type Samples = [Vec<f64>; ROWS.len()];

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let mut lab = Lab::start(&Plan {
        hosts: 3,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    for host in lab.hosts_mut() {
        host.add_option("--datapath-verify-period=300"); // the default, which the lab shortens
    }
    let mut swarm = Swarm::with_defaults(lab, 1)?;
    swarm.run(&format!("network create -d overlay --subnet={SUBNET} app"))?;
    let mut nodes = Vec::new();
    for (host, services) in SIZES {
        swarm.start(&format!("client{host}"), host, "--network=app")?;
        nodes.push(Node::of(swarm.lab.host(host), services)?);
    }
    let address: SocketAddr = swarm.manager_address().parse()?;
    let credentials = Credentials::load(&swarm.manager().state_dir().join("certificates"))?;
    let identity = Identity::new(&credentials.context("the manager has no certificate")?)?;
    let pid = Pid::from_raw(swarm.manager().manager_pid()?);
    swarm.lab.host_mut(1).kill_agent()?;
    kill(pid, Signal::SIGKILL)?;
    let samples = swarm.manager().netns().run(|| {
        wait::until("the manager's port", CONVERGE_TIMEOUT, || {
            Ok(std::net::TcpListener::bind(address).map(drop)?)
        })?;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build()?.block_on(async {
            let sessions = dispatcher::serve(address, &identity).await?;
            timeout(TIMEOUT * rounds, take_turns(&nodes, sessions, rounds)).await?
        })
    })?;
    for (host, _) in SIZES {
        let verified = swarm.lab.host(host).datapath(&["verify"])?;
        println!("host{host}: {}", verified.trim());
    }
    let rows = ROWS.into_iter().enumerate().map(|(row, name)| Row {
        name,
        unit: "ms",
        ours: Median::of(&samples[0][row]),
        peers: vec![Peer {
            name: "among 10 services",
            value: Median::of(&samples[1][row]),
            target: Some((Wanted::AtMost, 2.0)),
        }],
    });
    Ok(rows.collect())
}

/// The samples of each node.
async fn take_turns(
    nodes: &[Node],
    opened: impl Stream<Item = Session>,
    rounds: u32,
) -> anyhow::Result<Vec<Samples>> {
    let mut sessions: Vec<Session> = opened.take(nodes.len()).collect().await;
    sessions.sort_by(|one, other| one.hostname.cmp(&other.hostname));
    for (node, session) in nodes.iter().zip(&mut sessions) {
        let taken = session.assign(node.snapshot()?).await?;
        println!("{} services programmed in {taken:.2?}", node.services);
    }
    let mut samples = vec![Samples::default(); nodes.len()];
    for turn in 0..rounds * TURNS {
        for ((node, session), samples) in nodes.iter().zip(&mut sessions).zip(&mut samples) {
            for (delta, row) in node.changes(turn)?.into_iter().zip(samples) {
                row.push(session.assign(delta).await?.as_secs_f64() * 1000.0);
            }
        }
    }
    Ok(samples)
}

/// The assignments of one agent.
struct Node {
    services: u32,
    /// Those from the real manager.
    real: Vec<Assignment>,
    network: NetworkId,
    /// Where the tasks of the services are said to run.
    peer: NodeId,
}

impl Node {
    fn of(host: &Host, services: u32) -> anyhow::Result<Self> {
        let saved = fs::read(host.state_dir().join("assignments.json"))?;
        let saved: Vec<(AssignmentKey, Assignment)> = serde_json::from_slice(&saved)?;
        let real: Vec<Assignment> = saved.into_iter().map(|(_, item)| item).collect();
        let (mut network, mut peer) = (None, None);
        for item in &real {
            if let Assignment::Task(task) = item {
                network = task.attachments.first().map(|it| it.network.clone());
            } else if let Assignment::Peer(other) = item {
                peer = Some(other.node.clone());
            }
        }
        Ok(Self {
            services,
            real,
            network: network.context("the node has no task on a network")?,
            peer: peer.context("the node has no peer")?,
        })
    }

    fn snapshot(&self) -> anyhow::Result<Delta> {
        let mut upserts = self.real.clone();
        for service in 0..self.services {
            upserts.push(Assignment::Service(ServiceInfo {
                id: id(3 * service).parse()?,
                name: format!("web{service}"),
                virtual_ips: vec![Attachment {
                    network: self.network.clone(),
                    address: address(3 * service),
                    prefix_len: 16,
                    ..Attachment::default()
                }],
                ..ServiceInfo::default()
            }));
            for task in 1..=2 {
                let endpoint = self.endpoint(service, 3 * service + task)?;
                upserts.push(Assignment::Endpoint(endpoint));
            }
        }
        Ok(Delta {
            snapshot: true,
            upserts,
            ..Delta::default()
        })
    }

    /// One delta for each of [`ROWS`]. As in a swarm, no address is used again at once.
    fn changes(&self, turn: u32) -> anyhow::Result<[Delta; ROWS.len()]> {
        let new = self.endpoint(turn * 997 % self.services, 3 * self.services + turn)?;
        let upsert = |draining| Delta {
            upserts: vec![Assignment::Endpoint(EndpointInfo {
                draining,
                ..new.clone()
            })],
            ..Delta::default()
        };
        let removal = Delta {
            removals: vec![AssignmentKey::Endpoint(new.network.clone(), new.address)],
            ..Delta::default()
        };
        Ok([upsert(false), upsert(true), removal])
    }

    fn endpoint(&self, service: u32, number: u32) -> anyhow::Result<EndpointInfo> {
        let task = id(number);
        Ok(EndpointInfo {
            network: self.network.clone(),
            address: address(number),
            node: self.peer.clone(),
            task: Some(task.parse()?),
            service: Some(id(3 * service).parse()?),
            names: vec![format!("web{service}.1.{task}"), format!("{number:012x}")],
            serving: true,
            weight: 1,
            ..EndpointInfo::default()
        })
    }
}

fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number)
}

/// Scattered like random identifiers.
fn id(number: u32) -> String {
    format!("{:08x}{number:017}", number.wrapping_mul(0x9e37_79b9))
}

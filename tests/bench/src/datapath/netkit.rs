//! The round trip between tasks on two nodes, with the tasks on veth pairs and on netkit pairs.
//! `cargo xtask bench netkit` runs this under an emulated kernel that has netkit.
//!
//! netkit runs `tc_task_ingress` while the task sends, without the backlog queue that a veth puts
//! between. All tasks are on the same two nodes, with the same programs and maps. A second group on
//! veth pairs shows what placement and noise alone do.

use std::{
    os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd},
    time::Instant,
};

use anyhow::{Context as _, Result};
use aya_obj::generated::{bpf_attach_type::BPF_NETKIT_PEER, bpf_cmd::BPF_LINK_CREATE};
use nix::{errno::Errno, libc};
use rtnetlink::{
    LinkNetkit,
    packet_route::link::{NetkitMode, NetkitPolicy},
};
use swarm_testkit::{
    connection::{Connection, at, listen},
    traffic::{Endpoint, Rounds, exchange_tcp},
};
use swarm_tests_bpf::{
    cluster::{Cluster, attach, connect},
    fixture::Fixture,
    netns::{Netns, veth},
    world::{self, NODE_A, NODE_B, TARGET, VNI},
};

use crate::table::{Median, Peer, Row};

const PROGRAM: &str = "tc_task_ingress";
/// Name, and whether its tasks are on netkit. The first is ours.
const GROUPS: [(&str, bool); 3] = [("veth", false), ("netkit", true), ("other veths", false)];
/// Pairs of tasks in each group, which take turns.
const PAIRS: usize = 3;
/// Turns of each group per round. Short ones let a change of the machine's speed hit all alike.
const TURNS: u8 = 54;
/// Exchanges per turn.
const EXCHANGES: usize = 30;

/// A task on each node.
struct Pair {
    connection: Connection,
    client: Netns,
    server: Netns,
    address: [u8; 4],
    _links: [Option<OwnedFd>; 2],
}

pub(crate) fn measure(rounds: u32) -> Result<Vec<Row>> {
    let mut cluster = Cluster::new("k")?;
    let pairs = (0..PAIRS * GROUPS.len()).map(|index| Pair::new(&mut cluster, index));
    let mut pairs = pairs.collect::<Result<Vec<_>>>()?;
    let mut samples: [[Vec<f64>; GROUPS.len()]; 2] = Default::default();
    for _ in 0..rounds {
        for (row, means) in samples.iter_mut().zip(round(&mut pairs)?) {
            for (group, mean) in row.iter_mut().zip(means) {
                group.push(mean);
            }
        }
    }
    let row = |(name, [ours, others @ ..]): (_, [Vec<f64>; GROUPS.len()])| {
        let peer = |((name, _), samples): (&(&'static str, _), &Vec<f64>)| Peer {
            name,
            value: Median::of(samples),
            target: None,
        };
        Row {
            name,
            unit: "us/req",
            ours: Median::of(&ours),
            peers: GROUPS[1..].iter().zip(&others).map(peer).collect(),
        }
    };
    let names = ["task to task, on veth", "the same, no wake-ups"];
    Ok(names.into_iter().zip(samples).map(row).collect())
}

/// Microseconds by method and group: the mean of the turns' medians. Single turns differ by more
/// than the groups do.
fn round(pairs: &mut [Pair]) -> Result<[[f64; GROUPS.len()]; 2]> {
    let mut means = [[0.0; GROUPS.len()]; 2];
    for turn in 0..usize::from(TURNS) {
        // Each pair comes in each place of the order.
        for group in (0..GROUPS.len()).map(|place| (place + turn / PAIRS) % GROUPS.len()) {
            let pair = &mut pairs[turn % PAIRS * GROUPS.len() + group];
            let both = [pair.between_threads()?, pair.in_one_thread()?];
            for (row, times) in means.iter_mut().zip(both) {
                row[group] += times.percentile(50).as_secs_f64() * 1e6 / f64::from(TURNS);
            }
        }
    }
    Ok(means)
}

impl Pair {
    fn new(cluster: &mut Cluster, index: usize) -> Result<Self> {
        let (_, is_netkit) = GROUPS[index % GROUPS.len()];
        let index = u8::try_from(index)?;
        let (near, far) = ([10, 0, 1, 20 + index], [10, 0, 1, 60 + index]);
        let (client, first) = task(&cluster.a, &mut cluster.node_a, near, is_netkit)?;
        let (server, second) = task(&cluster.b, &mut cluster.node_b, far, is_netkit)?;
        world::fill(&mut cluster.node_a, NODE_A, NODE_B, &[], &[(VNI, far)])?;
        world::fill(&mut cluster.node_b, NODE_B, NODE_A, &[], &[(VNI, near)])?;
        let listener = listen(&server, TARGET)?;
        Ok(Self {
            connection: Connection::open(&client, 0, at(far, TARGET), &listener)?,
            client,
            server,
            address: far,
            _links: [first, second],
        })
    }

    /// As the benchmark `overlay` measures.
    fn between_threads(&self) -> Result<Rounds> {
        let server: Endpoint = Endpoint {
            netns: self.server.clone(),
            address: self.address.into(),
        };
        exchange_tcp(&self.client, &server, EXCHANGES)
    }

    /// Without the scheduler's time, so that the interfaces have the largest share that they can.
    fn in_one_thread(&mut self) -> Result<Rounds> {
        let times = (0..EXCHANGES).map(|_| {
            let start = Instant::now();
            self.connection.check(1).map(|()| start.elapsed())
        });
        let times = times.collect::<Result<_>>()?;
        Ok(Rounds { times, lost: 0 })
    }
}

/// A new task on a node, and with netkit the link of its program.
fn task(
    node: &Netns,
    programs: &mut Fixture,
    address: [u8; 4],
    is_netkit: bool,
) -> Result<(Netns, Option<OwnedFd>)> {
    let name = format!("task{}", address[3]);
    let task = Netns::new(&name)?;
    if is_netkit {
        node.run(|| add_netkit(&name, "eth0"))?;
        node.ip(&["link", "set", "eth0", "arp", "on", "netns", task.name()])?;
    } else {
        veth(node, &name, &task, "eth0")?;
    }
    let attachment = connect(node, &name, &task, address)?;
    world::add_local(programs, attachment)?;
    let link = node.run(|| {
        if is_netkit {
            attach_to_peer(programs, attachment.ifindex).map(Some)
        } else {
            attach(programs, PROGRAM, attachment.ifindex).map(|()| None)
        }
    })?;
    Ok((task, link))
}

/// Adds a pair to the calling thread's namespace. Without a program, its peer sends nothing.
fn add_netkit(primary: &str, peer: &str) -> Result<()> {
    let pair = LinkNetkit::new(primary, peer, NetkitMode::L2).peer_policy(NetkitPolicy::Drop);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_io().build()?.block_on(async {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        tokio::spawn(connection);
        let added = handle.link().add(pair.build()).execute().await;
        added.context("cannot add a netkit pair")
    })
}

/// Has the program run for all that the peer of a netkit interface sends.
#[expect(unsafe_code, reason = "aya does not attach to netkit")]
fn attach_to_peer(programs: &mut Fixture, primary: u32) -> Result<OwnedFd> {
    let program = programs.program(PROGRAM)?.fd()?.as_fd().as_raw_fd();
    // The beginning of `union bpf_attr` for this call: program, interface, hook and flags.
    let attributes = [program.cast_unsigned(), primary, BPF_NETKIT_PEER as u32, 0];
    let (command, size) = (BPF_LINK_CREATE as u32, size_of_val(&attributes));
    // SAFETY: the attributes are as long as said, and contain no pointer.
    let code = unsafe { libc::syscall(libc::SYS_bpf, command, attributes.as_ptr(), size) };
    let link = Errno::result(code).context("cannot attach to a netkit pair")?;
    // SAFETY: a new descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(i32::try_from(link)?) })
}

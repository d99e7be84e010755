//! The traffic matrix with real sockets: long segments, round-trip times and retransmissions.
//! `tests/packets` has its routes and limits.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Instant;
use std::{fs, thread};

use aya::maps::PerCpuHashMap;
use swarm_abi::maps::{EdgeCounts, EdgeKey, PARTY_OUTSIDE, names};
use swarm_testkit::connection::DEADLINE;
use swarm_testkit::wait;
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::world::{
    BACKEND_PARTY, CLIENT, FAR, NODE_A, ONE_PARTY, PUBLISHED, TARGET, TWO,
};
use swarm_tests_packets::edges::{Matrix, edge};

fn matrix(cluster: &Cluster) -> Matrix {
    let mut all = Matrix::default();
    for node in [&cluster.node_a, &cluster.node_b] {
        let map = node.ebpf.map(names::EDGES).unwrap();
        let edges = PerCpuHashMap::<_, EdgeKey, EdgeCounts>::try_from(map).unwrap();
        for (key, of_cpus) in edges.iter().map(Result::unwrap) {
            of_cpus.iter().for_each(|counts| all.add(key, counts));
        }
    }
    all
}

fn listen(netns: &Netns) -> TcpListener {
    let bind = || Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, TARGET))?);
    netns.run(bind).unwrap()
}

/// Both ends of a new connection.
fn connect(from: &Netns, (addr, port): ([u8; 4], u16), listener: &TcpListener) -> [TcpStream; 2] {
    let to = SocketAddr::from((addr, port));
    let client = from.run(move || Ok(TcpStream::connect_timeout(&to, DEADLINE)?));
    [client.unwrap(), listener.accept().unwrap().0]
}

fn transfer(mut from: &TcpStream, mut to: &TcpStream, bytes: usize) {
    to.set_read_timeout(Some(DEADLINE)).unwrap();
    thread::scope(|scope| {
        scope.spawn(move || from.write_all(&vec![1; bytes]).unwrap());
        to.read_exact(&mut vec![0; bytes]).unwrap();
    });
}

/// The segments that the sockets of a namespace have retransmitted, as its kernel says.
fn retransmitted(netns: &Netns) -> u64 {
    let text = netns.run(|| Ok(fs::read_to_string("/proc/thread-self/net/snmp")?));
    let text = text.unwrap();
    let mut rows = text.lines().filter(|line| line.starts_with("Tcp:"));
    let [names, values] = [(); 2].map(|()| rows.next().unwrap().split(' '));
    let (_, value) = names.zip(values).find(|it| it.0 == "RetransSegs").unwrap();
    value.parse().unwrap()
}

#[test]
fn a_transfer_counts_with_its_payload_and_its_round_trip_time() {
    const BYTES: [usize; 2] = [3_000_000, 5_000_000];
    let mut cluster = Cluster::new("xb").unwrap();
    // Only the task of the other node is behind the published port.
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        swarm_tests_bpf::world::publish(node, 9, &[4]).unwrap();
    }
    let [two, far, outside] = [&cluster.two, &cluster.far, &cluster.client].map(listen);
    let (one, client) = (&cluster.one, &cluster.client);
    let mut open = Vec::new();
    for (from, to, listener, [source, destination]) in [
        (one, (TWO, TARGET), &two, [ONE_PARTY, BACKEND_PARTY]),
        (&cluster.two, (FAR, TARGET), &far, [BACKEND_PARTY; 2]),
        (one, (CLIENT, TARGET), &outside, [ONE_PARTY, PARTY_OUTSIDE]),
        (
            client,
            (NODE_A, PUBLISHED),
            &far,
            [PARTY_OUTSIDE, BACKEND_PARTY],
        ),
    ] {
        let began = Instant::now();
        let ends = connect(from, to, listener);
        transfer(&ends[0], &ends[1], BYTES[0]);
        transfer(&ends[1], &ends[0], BYTES[1]);
        open.push(ends);
        let mut edges = matrix(&cluster).edges;
        assert_eq!(edges.len(), open.len(), "{edges:?}");
        let counts = edges.remove(&edge(source, destination, 6, TARGET)).unwrap();
        // A busy machine retransmits, and that counts again.
        let all = [one, client, &cluster.two, &cluster.far];
        let slack = all.map(retransmitted).iter().sum::<u64>() * 1_500;
        for (counted, sent) in [counts.sent_bytes, counts.received_bytes].iter().zip(BYTES) {
            let sent = sent as u64;
            assert!(
                (sent..=sent + slack).contains(counted),
                "{to:?}: {counts:?}"
            );
        }
        assert_eq!((counts.connections, counts.resets), (1, 0), "{to:?}");
        let samples = u64::from(counts.rtt.iter().sum::<u32>());
        let mean_us = u128::from(counts.rtt_sum_us.checked_div(samples).unwrap());
        let possible = 1..=began.elapsed().as_micros();
        assert!(possible.contains(&mean_us), "{to:?}: {counts:?}");
    }
}

#[test]
fn retransmissions_count_as_the_senders_kernel_counts_them() {
    let cluster = Cluster::new("xr").unwrap();
    let [mut client, mut server] = connect(&cluster.one, (FAR, TARGET), &listen(&cluster.far));
    let key = edge(ONE_PARTY, BACKEND_PARTY, 6, TARGET);
    let counted = || matrix(&cluster).edges[&key].retransmissions;
    let cut = ["link", "set", "to-b", "nomaster"];
    cluster.bridge.ip(&cut).unwrap();
    for end in [&mut client, &mut server] {
        end.write_all(b"lost").unwrap();
    }
    let by_kernels = || [&cluster.one, &cluster.far].map(retransmitted);
    let has_repeated = || by_kernels().iter().all(|it| *it >= 2);
    wait::until_true("both ends to retransmit", 6 * DEADLINE, has_repeated).unwrap();
    let is_counted = || counted() == by_kernels().iter().sum::<u64>();
    wait::until_true("each retransmission to be counted", DEADLINE, is_counted).unwrap();
}

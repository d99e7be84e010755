//! What floods of single segments at a published port achieve, and what they must leave to real
//! clients.

use std::ops::Range;
use std::time::Instant;

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;
use swarm_abi::Addr;
use swarm_abi::mac::MeshProbe;
use swarm_abi::maps::{BackendNodeKey, BackendNodeValue, INGRESS_FORWARD_VNI, INGRESS_VNI, names};
use swarm_abi::verdict::{Program, Verdict};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, Ip, SYN, ip};
use swarm_tests_bpf::world::{
    self, CLIENT, FAR_INGRESS, NODE_A, NODE_B, PUBLISHED, TARGET, TWO_INGRESS,
};

/// The inner destination's MAC address in a frame between nodes.
const INNER_MAC: Range<usize> = 50..56;
/// `TCX_REDIRECT` (linux/bpf.h).
const SENT_ON: i32 = 7;
const UNDERLAY: &str = Program::UnderlayIngress.text();

/// Node a on one CPU, because each CPU has limits of its own.
fn bench() -> Bench {
    let mut cpus = CpuSet::new();
    cpus.set(sched_getcpu().unwrap()).unwrap();
    sched_setaffinity(Pid::from_raw(0), &cpus).unwrap();
    Bench::new(Program::UnderlayIngress)
}

/// At most so many different seconds of the clock have begun or gone on since.
fn seconds_since(start: Instant) -> usize {
    usize::try_from(start.elapsed().as_secs()).unwrap() + 2
}

/// A client's packet as a probe that node b sends.
fn probe(packet: &Ip, probe: MeshProbe) -> Vec<u8> {
    let mut frame = packet.tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS);
    frame[INNER_MAC].copy_from_slice(&probe.mac());
    frame
}

/// During a flood the other node has not remembered the SYN, so it probes with the client's next
/// segment.
#[test]
fn a_node_knows_a_connection_that_its_task_has_only_just_accepted() {
    let mut bench = bench();
    bench.send_as(INGRESS_VNI, TWO_INGRESS);
    let syn = ip(CLIENT, [192, 0, 2, 99], Body::Tcp(6000, PUBLISHED, SYN));
    let mesh_probe = probe(
        &syn.with(Body::Tcp(6000, PUBLISHED, ACK)),
        MeshProbe::Request(0),
    );
    let reply = |bench: &mut Bench| {
        let frame = bench.run(&mesh_probe).packet;
        MeshProbe::read(frame[INNER_MAC].try_into().unwrap())
    };
    bench.run(&syn.tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS));
    assert_eq!(reply(&mut bench), Some(MeshProbe::NotFound(0)));
    let accepted = ip(TWO_INGRESS, CLIENT, Body::Tcp(TARGET, 6000, SYN | ACK));
    let (action, _) = (bench.fixture)
        .pass(Program::TaskIngress.text(), &accepted.sent())
        .unwrap();
    assert_eq!(action, SENT_ON);
    let task_be = Addr::v4(TWO_INGRESS).to_be32();
    assert_eq!(reply(&mut bench), Some(MeshProbe::Found(task_be)));
}

#[test]
fn a_flood_of_segments_that_accept_a_connection_takes_few_entries() {
    let mut bench = bench();
    let start = Instant::now();
    for port in 1024..31_024 {
        let accepts = ip(CLIENT, NODE_A, Body::Tcp(port, PUBLISHED, SYN | ACK));
        bench.fixture.pass(UNDERLAY, &accepts.sent()).unwrap();
    }
    let seconds = seconds_since(start);
    let flows = bench.fixture.flows(names::PORT_UNCONFIRMED).unwrap().len();
    assert!((1_000..=1_000 * seconds).contains(&flows), "{flows}");
}

/// Node a, which knows that node b has tasks of the published service.
fn with_backend_node() -> Bench {
    let mut bench = bench();
    let backend_node = BackendNodeKey {
        service: 9,
        position: 0,
    };
    let node = Addr::v4(NODE_B);
    (bench.fixture.put(
        names::BACKEND_NODES,
        backend_node,
        BackendNodeValue { node },
    ))
    .unwrap();
    bench
}

/// The hash may name another task by now, which would reset the connection.
#[test]
fn a_connection_that_got_no_entry_is_probed_for_at_the_nodes_own_address_too() {
    let mut bench = with_backend_node();
    for port in 6000..6010 {
        let segment = ip(CLIENT, NODE_A, Body::Tcp(port, PUBLISHED, ACK));
        let searched = (Program::UnderlayIngress, Verdict::PublishedSearch);
        assert_eq!(bench.run(&segment.sent()).verdicts, [searched]);
    }
}

/// The address has moved here, and a stray segment has come before the next one of a connection.
#[test]
fn a_flow_from_the_middle_of_a_connection_has_a_window_only_if_a_node_has_that_connection() {
    const MOVED: [u8; 4] = [192, 0, 2, 99];
    let mut bench = with_backend_node();
    world::add_address(&mut bench.fixture, MOVED, 1).unwrap();
    let found = MeshProbe::Found(Addr::v4(FAR_INGRESS).to_be32());
    // With so many ports the hash names the tasks of both nodes.
    for port in 6000..6010 {
        let first = ip(CLIENT, MOVED, Body::Tcp(port, PUBLISHED, ACK));
        let next = Ip {
            acked: first.acked + 1_000,
            ..first
        };
        for (result, verdict) in [
            (MeshProbe::NotFound(1), Verdict::PublishedSearch),
            (found, Verdict::PublishedForward),
        ] {
            bench.run(&probe(&first, result));
            assert_eq!(bench.run(&next.sent()).verdicts[0].1, verdict, "{port}");
        }
    }
}

#[test]
fn long_segments_of_unknown_connections_visit_fewer_nodes() {
    let mut bench = with_backend_node();
    let long = Ip {
        payload: 1_300,
        ..ip(CLIENT, NODE_A, Body::Tcp(6000, PUBLISHED, ACK))
    };
    let unknown = probe(&long, MeshProbe::NotFound(0));
    let start = Instant::now();
    let passed = (0..10_000).map(|_| bench.fixture.pass(UNDERLAY, &unknown).unwrap().0);
    let asked = passed.filter(|action| *action == SENT_ON).count();
    let most = 3_334 * seconds_since(start);
    assert!((3_334..=most).contains(&asked), "{asked}");
}

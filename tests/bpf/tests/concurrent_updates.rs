//! Maps change while packets pass. The kernel gives the memory of an entry that was removed to the
//! next one at once, also while a program still reads it. A program must neither act on another
//! key's value, nor miss an entry that is being replaced or moved.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests: a failure ends the test"
)]

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use aya::Pod;
use aya::maps::{HashMap, MapData};
use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};
use swarm_common::flow::vip_client_port;
use swarm_common::maps::{
    BackendKey, BackendValue, EndpointKey, EndpointValue, FlowKey, FlowValue, MAGLEV_SIZE,
    MaglevKey, MaglevTable, PublishedKey, PublishedValue, names,
};
use swarm_common::verdict::{Program, Verdict};
use swarm_common::{Addr, mac};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, FIN, SYN, ip};
use swarm_tests_bpf::world::{
    CLIENT, NODE_A, NODE_B, ONE, PUBLISHED, TWO, VIP, VNI, endpoint, table,
};

const UPDATES: u32 = 1_000_000;
const REDIRECTED: i32 = 7;

#[test]
fn no_packet_acts_on_the_value_of_another_key() {
    let mut bench = Bench::new(Program::TaskIngress);
    table(&mut bench.fixture, 7, &[1]).unwrap();
    let endpoints = bench.fixture.shared_map(names::ENDPOINTS).unwrap();
    let done = AtomicBool::new(false);
    let (mut sent, mut delivered) = (0_u32, 0_u32);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            take_turns(endpoints);
            done.store(true, Ordering::Relaxed);
        });
        let ports = (0..60_000).cycle();
        for sport in ports.take_while(|_| !done.load(Ordering::Relaxed)) {
            let packet = ip(ONE, VIP, Body::Udp(sport, 80)).sent();
            let passed = bench.fixture.pass(Program::TaskIngress.text(), &packet);
            sent += 1;
            delivered += u32::from(passed.unwrap().0 == REDIRECTED);
        }
    });
    assert!(0 < delivered && delivered < sent, "{delivered} of {sent}");
    let to_another_node = counted(&bench, Verdict::VipRemote);
    assert_eq!(to_another_node, 0, "of {delivered} packets to a local task");
}

/// Lets a task of this node and one of another node be there in turn, so that they share their
/// memory.
fn take_turns(mut endpoints: HashMap<MapData, EndpointKey, EndpointValue>) {
    let near = endpoint(VNI, TWO);
    let far = endpoint(VNI, [10, 0, 1, 99]);
    let near_value = endpoints.get(&near, 0).unwrap();
    let far_value = EndpointValue {
        node: Addr::v4(NODE_B),
        mac: mac::of([10, 0, 1, 99]),
        ..EndpointValue::default()
    };
    for _ in 0..UPDATES / 4 {
        endpoints.remove(&near).unwrap();
        endpoints.insert(far, far_value, 0).unwrap();
        endpoints.remove(&far).unwrap();
        endpoints.insert(near, near_value, 0).unwrap();
    }
}

fn counted(bench: &Bench, wanted: Verdict) -> u64 {
    let verdicts = bench.fixture.verdicts().unwrap().into_iter();
    let of_kind = verdicts.filter(|((_, verdict), _)| *verdict == wanted);
    of_kind.map(|(_, packets)| packets).sum()
}

/// Sends a packet again and again while another thread makes a change, at most once for each
/// packet. Returns how many were sent.
fn send_while(bench: &mut Bench, packet: &[u8], mut change: impl FnMut() + Send) -> u64 {
    const CHANGES: u32 = 50_000;
    let sent = AtomicU64::new(0);
    let change_often = || {
        for number in 0..CHANGES {
            let before = sent.load(Ordering::Relaxed);
            while sent.load(Ordering::Relaxed) == before {
                std::thread::yield_now();
            }
            // At another moment of the packet's path each time.
            (0..number % 97).for_each(|_| std::hint::spin_loop());
            change();
        }
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(change_often);
        while !writer.is_finished() {
            sent.fetch_add(1, Ordering::Relaxed);
            // A packet that could not be sent is missing from the counters. A panic would leave the
            // writer waiting.
            drop(bench.fixture.pass(bench.program.text(), packet));
            // On the writer's CPU each change would otherwise wait for the end of a time slice.
            std::thread::yield_now();
        }
    });
    sent.into_inner()
}

/// The same while an entry is written with the value that it has.
fn send_while_replacing<K: Pod + Send, V: Pod + Send>(
    bench: &mut Bench,
    packet: &[u8],
    (name, key): (&str, K),
) -> u64 {
    let mut map = bench.fixture.shared_map::<K, V>(name).unwrap();
    let value = map.get(&key, 0).unwrap();
    send_while(bench, packet, move || map.insert(key, value, 0).unwrap())
}

/// The entry changes with every number of replicas. The node's own network stack would reply with
/// a reset.
#[test]
fn a_port_stays_published_while_its_entry_is_replaced() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    table(&mut bench.fixture, 9, &[3]).unwrap();
    let key = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    let packet = ip(CLIENT, NODE_A, Body::Tcp(5000, PUBLISHED, SYN)).sent();
    let entry = (names::PUBLISHED, key);
    let sent = send_while_replacing::<_, PublishedValue>(&mut bench, &packet, entry);
    assert_eq!(counted(&bench, Verdict::PublishedLocal), sent);
}

/// The agent replaces the table and removes the backend right after. A program may read the old
/// table before both, and the backend after.
#[test]
fn a_new_flow_finds_a_backend_while_one_is_replaced_by_another() {
    let mut bench = Bench::new(Program::TaskIngress);
    table(&mut bench.fixture, 7, &[1]).unwrap();
    let mut tables = bench.fixture.shared_map(names::MAGLEV).unwrap();
    let mut backends = bench
        .fixture
        .shared_map::<_, BackendValue>(names::BACKENDS)
        .unwrap();
    let task = backends.get(&BackendKey { backend: 1 }, 0).unwrap();
    let (mut old, mut new) = (1, 99);
    let exchange = move || {
        backends
            .insert(BackendKey { backend: new }, task, 0)
            .unwrap();
        let table = MaglevTable {
            backends: [new; MAGLEV_SIZE],
        };
        tables.insert(MaglevKey { service: 7 }, table, 0).unwrap();
        backends.remove(&BackendKey { backend: old }).unwrap();
        (old, new) = (new, old);
    };
    // A SYN with FIN closes its own flow, so each one selects a backend.
    let sent = send_while(&mut bench, &segment(5000, SYN | FIN), exchange);
    assert_eq!(counted(&bench, Verdict::VipLocal), sent);
}

/// Begins connections from these ports with a task of this node, up to its SYN+ACK. From then on
/// the table names a task of another node.
fn accepted(ports: std::ops::Range<u16>) -> Bench {
    let mut bench = Bench::new(Program::TaskIngress);
    let program = Program::TaskIngress.text();
    table(&mut bench.fixture, 7, &[1]).unwrap();
    for port in ports.clone() {
        bench.fixture.pass(program, &segment(port, SYN)).unwrap();
    }
    bench.send_as(VNI, TWO);
    for port in ports {
        let seen = u16::from_be(vip_client_port(port.to_be()));
        let reply = ip(TWO, ONE, Body::Tcp(80, seen, SYN | ACK)).sent();
        bench.fixture.pass(program, &reply).unwrap();
    }
    bench.send_as(VNI, ONE);
    table(&mut bench.fixture, 7, &[2]).unwrap();
    bench
}

fn segment(port: u16, flags: u8) -> Vec<u8> {
    ip(ONE, VIP, Body::Tcp(port, 80, flags)).sent()
}

/// The entry changes when the task begins to drain.
#[test]
fn a_connection_keeps_its_task_while_the_endpoint_is_replaced() {
    let mut bench = accepted(5000..5001);
    let entry = (names::ENDPOINTS, endpoint(VNI, TWO));
    let sent = send_while_replacing::<_, EndpointValue>(&mut bench, &segment(5000, ACK), entry);
    assert_eq!(counted(&bench, Verdict::VipLocal), 1 + sent);
}

/// Two CPUs may establish a flow at once.
#[test]
fn a_connection_keeps_its_task_while_its_flow_is_replaced() {
    let mut bench = accepted(5000..5001);
    bench.run(&segment(5000, ACK));
    let tuple = ip(ONE, VIP, Body::Tcp(5000, 80, ACK)).tuple();
    let entry = (names::VIP_FLOWS, tuple.forward_key(VNI));
    let sent = send_while_replacing::<FlowKey, FlowValue>(&mut bench, &segment(5000, ACK), entry);
    assert_eq!(counted(&bench, Verdict::VipLocal), 2 + sent);
}

/// The last segment of the handshake and the first request may be on two CPUs.
#[test]
fn a_connection_keeps_its_task_while_another_cpu_establishes_it() {
    const PORTS: std::ops::Range<u16> = 5000..15_000;
    let mut bench = accepted(PORTS);
    let name = Program::TaskIngress.text();
    let info = bench.fixture.program(name).unwrap().info().unwrap();
    let same = SchedClassifier::from_program_info(info, name.into()).unwrap();
    let now = AtomicU16::new(PORTS.start);
    // Without ACK these establish nothing themselves.
    let others: Vec<_> = (0..PORTS.end).map(|port| segment(port, 0)).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while let Some(other) = others.get(usize::from(now.load(Ordering::Relaxed))) {
                let options = TestRunOptions {
                    data_in: Some(other),
                    ..TestRunOptions::default()
                };
                same.test_run(options).unwrap();
            }
        });
        let established = PORTS.into_iter().try_for_each(|port| {
            now.store(port, Ordering::Relaxed);
            bench.fixture.pass(name, &segment(port, ACK)).map(drop)
        });
        now.store(PORTS.end, Ordering::Relaxed);
        established.unwrap();
    });
    assert_eq!(counted(&bench, Verdict::VipRemote), 0);
}

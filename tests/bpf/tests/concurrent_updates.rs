//! Maps change while packets pass. The kernel gives the memory of an entry that was removed to the
//! next one at once, also while a program still reads it. A program must neither act on another
//! key's value, nor miss an entry that is being replaced or moved.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};

use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use swarm_abi::config::Config;
use swarm_abi::flow::vip_client_port;
use swarm_abi::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_abi::maps::{BackendKey, EndpointValue, MAGLEV_SIZE, names};
use swarm_abi::verdict::{Program, Verdict};
use swarm_abi::{Addr, mac};
use swarm_agent_datapath::MapStore as _;
use swarm_agent_datapath::maps::kernel::KernelMaps;
use swarm_agent_datapath::maps::tables::{Backends, Endpoints, Maglev, Published};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, FIN, SYN, ip};
use swarm_tests_bpf::world::{
    CLIENT, NODE_A, NODE_B, ONE, PUBLISHED, TWO, VIP, VIP_EMPTY, VNI, config, endpoint, service,
    table,
};

/// How many plans a test publishes, and how often each of them makes its change.
const PLANS: u32 = 40;
const CHANGES_PER_PLAN: u32 = 2_000;

/// The fixture's maps as the agent has them.
fn as_the_agent(bench: &Bench) -> KernelMaps {
    let open = || {
        // The mount ends with this thread.
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let (none, bpffs) = (None::<&str>, Path::new("/sys/fs/bpf"));
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
        mount(none, bpffs, Some("bpf"), MsFlags::empty(), none).unwrap();
        for directory in [PIN_DIRECTORY, FLOW_PIN_DIRECTORY].map(|it| bpffs.join(it)) {
            std::fs::create_dir(&directory).unwrap();
            let maps = bench.fixture.ebpf.maps();
            for (name, map) in maps.filter(|(name, _)| !name.contains('.')) {
                map.pin(directory.join(name)).unwrap();
            }
        }
        KernelMaps::open(bpffs).unwrap()
    };
    std::thread::scope(|scope| scope.spawn(open).join().unwrap())
}

/// Sends packets without a pause while the agent publishes plans. Returns how many were sent.
fn send_while_planning(
    bench: &mut Bench,
    packet: impl Fn(u16) -> Vec<u8>,
    mut change: impl FnMut(&mut KernelMaps) + Send,
) -> u64 {
    let mut maps = as_the_agent(bench);
    let plan = move || {
        for _ in 0..PLANS {
            (0..CHANGES_PER_PLAN).for_each(|_| change(&mut maps));
            maps.publish().unwrap();
        }
    };
    std::thread::scope(|scope| {
        let agent = scope.spawn(plan);
        let ports = (0..60_000).cycle().take_while(|_| !agent.is_finished());
        let send = |port| {
            bench
                .fixture
                .pass(bench.program.text(), &packet(port))
                .unwrap()
        };
        ports.map(send).count() as u64
    })
}

/// A task of this node and one of another node take turns in the same memory.
#[test]
fn no_packet_acts_on_the_value_of_another_key_or_on_half_a_plan() {
    let mut bench = Bench::new(Program::TaskIngress);
    table(&mut bench.fixture, 7, &[1]).unwrap();
    let (near, far) = (endpoint(VNI, TWO), endpoint(VNI, [10, 0, 1, 99]));
    let near_value = as_the_agent(&bench).entries::<Endpoints>().unwrap()[&near];
    let far_value = EndpointValue {
        node: Addr::v4(NODE_B),
        mac: mac::of([10, 0, 1, 99]),
        ..EndpointValue::default()
    };
    let take_turns = |maps: &mut KernelMaps| {
        maps.remove::<Endpoints>(&near).unwrap();
        maps.put::<Endpoints>(&far, &far_value).unwrap();
        maps.remove::<Endpoints>(&far).unwrap();
        maps.put::<Endpoints>(&near, &near_value).unwrap();
    };
    let datagram = |port| ip(ONE, VIP, Body::Udp(port, 80)).sent();
    let sent = send_while_planning(&mut bench, datagram, take_turns);
    assert_eq!(counted(&bench, Verdict::VipLocal), sent);
}

fn counted(bench: &Bench, wanted: Verdict) -> u64 {
    let verdicts = bench.fixture.verdicts().unwrap().into_iter();
    let of_kind = verdicts.filter(|((_, verdict), _)| *verdict == wanted);
    of_kind.map(|(_, packets)| packets).sum()
}

/// The entry changes with every number of replicas. The node's own network stack would reply with
/// a reset.
#[test]
fn a_port_stays_published_while_its_entry_is_replaced() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    table(&mut bench.fixture, 9, &[3]).unwrap();
    let ports = as_the_agent(&bench).entries::<Published>().unwrap();
    let replace = |maps: &mut KernelMaps| {
        for (key, value) in &ports {
            maps.put::<Published>(key, value).unwrap();
        }
    };
    let syn = |_| ip(CLIENT, NODE_A, Body::Tcp(5000, PUBLISHED, SYN)).sent();
    let sent = send_while_planning(&mut bench, syn, replace);
    assert_eq!(counted(&bench, Verdict::PublishedLocal), sent);
}

/// Each plan gives the backend another number. A packet that read the table of one plan and the
/// backends of the next would find none.
#[test]
fn a_new_flow_finds_a_backend_while_one_is_replaced_by_another() {
    let mut bench = Bench::new(Program::TaskIngress);
    table(&mut bench.fixture, 7, &[1]).unwrap();
    let key = |backend| BackendKey { backend };
    let task = as_the_agent(&bench).entries::<Backends>().unwrap()[&key(1)];
    let (mut old, mut numbers) = (1, 100..);
    let exchange = move |maps: &mut KernelMaps| {
        let new = numbers.next().unwrap();
        if new % 100 == 0 {
            maps.remove::<Backends>(&key(old)).unwrap();
            maps.put::<Maglev>(&7, &vec![new; MAGLEV_SIZE]).unwrap();
            maps.put::<Backends>(&key(new), &task).unwrap();
            old = new;
        }
    };
    // A SYN with FIN closes its own flow, so each one selects a backend.
    let sent = send_while_planning(&mut bench, |_| segment(5000, SYN | FIN), exchange);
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
    let key = endpoint(VNI, TWO);
    let value = as_the_agent(&bench).entries::<Endpoints>().unwrap()[&key];
    let replace = |maps: &mut KernelMaps| maps.put::<Endpoints>(&key, &value).unwrap();
    let sent = send_while_planning(&mut bench, |_| segment(5000, ACK), replace);
    assert_eq!(counted(&bench, Verdict::VipLocal), 1 + sent);
}

/// Returns a function that runs the bench's program on a packet, on any thread, and returns the result.
fn shared_sender(bench: &mut Bench) -> impl Fn(&[u8]) -> Vec<u8> + Sync + use<> {
    let name = bench.program.text();
    let info = bench.fixture.program(name).unwrap().info().unwrap();
    let program = SchedClassifier::from_program_info(info, name.into()).unwrap();
    move |packet| {
        let mut sent = vec![0; packet.len() + 256];
        let options = TestRunOptions {
            data_in: Some(packet),
            data_out: Some(&mut sent),
            ..TestRunOptions::default()
        };
        program.test_run(options).unwrap();
        sent
    }
}

/// The last segment of the handshake and the first request may be on two CPUs.
#[test]
fn a_connection_keeps_its_task_while_another_cpu_establishes_it() {
    const PORTS: std::ops::Range<u16> = 5000..15_000;
    let mut bench = accepted(PORTS);
    let name = Program::TaskIngress.text();
    let send = shared_sender(&mut bench);
    let now = AtomicU16::new(PORTS.start);
    // Without ACK these establish nothing themselves.
    let others: Vec<_> = (0..PORTS.end).map(|port| segment(port, 0)).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while let Some(other) = others.get(usize::from(now.load(Ordering::Relaxed))) {
                send(other);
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

/// Waits until two threads have reached a round. A barrier that sleeps would release them too far apart.
fn meet(arrived: &AtomicU16, round: u16) {
    arrived.fetch_add(1, Ordering::SeqCst);
    while arrived.load(Ordering::SeqCst) < 2 * round {
        std::thread::yield_now();
    }
}

/// Both CPUs want the same high port, or else each the next one of the SNAT range.
#[test]
fn two_cpus_that_send_the_first_datagrams_of_one_socket_make_one_flow() {
    const SOCKETS: u16 = 2_000;
    for prefers_high_ports in [0, 1] {
        let config = Config {
            prefers_high_ports,
            ..config(NODE_A, 0)
        };
        let mut bench = Bench::configured(Program::TaskIngress, config);
        let (send, arrived) = (shared_sender(&mut bench), AtomicU16::new(0));
        let outside_port = |socket| {
            let datagram = ip(ONE, CLIENT, Body::Udp(socket, 53)).sent();
            meet(&arrived, socket);
            send(&datagram)[34..36].to_vec()
        };
        let all = || (1..=SOCKETS).map(outside_port).collect::<Vec<_>>();
        let (one, other) = std::thread::scope(|scope| {
            let other = scope.spawn(all);
            (all(), other.join().unwrap())
        });
        let differing = one.iter().zip(&other).filter(|(a, b)| a != b).count();
        let flows = bench.fixture.flows(names::NAT_UNCONFIRMED).unwrap();
        assert_eq!((differing, flows.len()), (0, SOCKETS.into()));
    }
}

/// Two VIPs have one backend, which would see the same 5-tuple in both connections from a port.
#[test]
fn two_cpus_that_want_one_source_port_at_once_get_different_ones() {
    const PAIRS: u16 = 4_000;
    let mut bench = Bench::new(Program::TaskIngress);
    for vip in [VIP, VIP_EMPTY] {
        service(&mut bench.fixture, vip, 7, &[1]).unwrap();
    }
    let (send, arrived) = (shared_sender(&mut bench), AtomicU16::new(0));
    let connect = |vip| {
        for pair in 1..=PAIRS {
            let syn = ip(ONE, vip, Body::Tcp(5000, pair, SYN)).sent();
            meet(&arrived, pair);
            send(&syn);
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| connect(VIP));
        connect(VIP_EMPTY);
    });
    let flows = bench.fixture.flows(names::VIP_UNCONFIRMED).unwrap();
    let replies: BTreeSet<_> = flows.iter().map(|flow| flow.reply().unwrap().key).collect();
    assert_eq!([flows.len(), replies.len()], [usize::from(2 * PAIRS); 2]);
}

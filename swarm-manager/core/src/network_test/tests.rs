use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::String,
    vec,
    vec::Vec,
};
use core::{
    net::{IpAddr, SocketAddrV4},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use swarm_agent_core::{
    datapath::DesiredMaps,
    network_test::{Fixture, Prober, ROUND, Role},
};
use swarm_model::{
    agent_call::{
        CallFailure, LostBurst, NetworkTestReport, PROBE_PORT, ProbeObservations, ProbePath,
    },
    id::NodeId,
    types::{NodeState, Protocol},
};

use super::{pairs::ALL_PAIRS_UP_TO, *};
use crate::{
    fixtures::{SeededRandom, id, port, service_spec},
    testing::Cluster,
};

/// The first host is the node `n1x` with the address 10.9.2.1, and so on.
fn cluster(hosts: &[&str]) -> Cluster {
    let nodes: Vec<String> = (1..=hosts.len()).map(|it| format!("n{it}x")).collect();
    let mut cluster = Cluster::new(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
    for (last, (name, host)) in (1..).zip(nodes.iter().zip(hosts)) {
        let address = Some(IpAddr::from([10, 9, 2, last]));
        cluster.edit_node(name, |node| {
            (node.status.addr, node.status.data_path_addr) = (address, address);
            node.description.as_mut().unwrap().hostname = (*host).into();
        });
    }
    cluster
}

fn of_swarm(cluster: &Cluster) -> NetworkTest {
    NetworkTest::of_swarm(&cluster.store, &mut 0xfeff, &mut SeededRandom::new(1))
}

fn fixture(member: &Member) -> Fixture {
    let roles = Role::all_of(&member.request).into_iter();
    Fixture {
        request: member.request.clone(),
        mtu: 1450,
        interfaces: roles.zip(100..).collect(),
    }
}

/// The length of a UDP burst before its segmentation.
const BURST_BYTES: usize = 2048;

/// Whether the network carries a packet: by its sender, receiver, path and length.
type Wire = fn(&str, &str, ProbePath, usize) -> bool;

/// Runs the probers of all members against each other.
fn probe(test: &NetworkTest, has_tunnels: bool, wire: Wire) -> Vec<Outcome> {
    let members = &test.members;
    let nodes = members.iter().map(|it| it.node.clone());
    let tunnels: BTreeSet<NodeId> = nodes.filter(|_| has_tunnels).collect();
    let mut probers: Vec<_> = (members.iter().map(|it| Prober::new(&fixture(it)))).collect();
    let mut now = Duration::ZERO;
    while !probers.iter().all(Prober::is_finished) {
        now += ROUND;
        let mut queue = VecDeque::new();
        for (from, prober) in probers.iter_mut().enumerate() {
            queue.extend(prober.round(now, &tunnels).into_iter().map(|it| (from, it)));
        }
        while let Some((from, sent)) = queue.pop_front() {
            let is_addressed =
                |it: &Member| sent.from.counterpart().address(it.request.number) == *sent.to.ip();
            let to = members.iter().position(is_addressed).unwrap();
            let at = match sent.from {
                Role::Client => Role::Backend,
                Role::Backend | Role::Frontend => Role::Client,
                same @ (Role::Overlay | Role::Encrypted) => same,
            };
            let source = at.counterpart().address(members[from].request.number);
            let (source, length) = (SocketAddrV4::new(source, 1012), sent.payload.len() + 28);
            let sender = &members[from].name;
            let receiver = &members[to].name;
            // The wire sees a burst as one packet, as a veth does.
            let passes = wire(
                sender,
                receiver,
                at.path(),
                length * usize::from(sent.copies),
            );
            for _ in (0..sent.copies).filter(|_| passes) {
                let next = probers[to].receive(at, source, &sent.payload, now);
                queue.extend(next.map(|it| (to, it)));
            }
        }
    }
    let outcome = |prober: Prober| {
        Ok(ProbeObservations {
            links: prober.into_links(),
            ..ProbeObservations::default()
        })
    };
    probers.into_iter().map(outcome).collect()
}

/// The cause of each problem, with the first sentence of its message.
fn problems(report: &NetworkTestReport) -> Vec<String> {
    let all = report.problems.iter();
    all.map(|it| format!("{}: {}", it.cause, it.message.split(". ").next().unwrap()))
        .collect()
}

fn seen_by<'a>(test: &NetworkTest, all: &'a mut [Outcome], name: &str) -> &'a mut Outcome {
    &mut all[test.members.iter().position(|it| it.name == name).unwrap()]
}

#[test]
fn a_path_that_loses_some_probes_fails_with_its_loss() {
    static SEEN: AtomicU32 = AtomicU32::new(0);
    let wire: Wire = |from, to, path, _| {
        (from, to, path) != ("a", "b", ProbePath::Overlay)
            || !SEEN.fetch_add(1, Ordering::Relaxed).is_multiple_of(3)
    };
    let test = of_swarm(&cluster(&["a", "b", "c"]));
    let report = report(&test, &probe(&test, true, wire));
    assert_eq!(
        problems(&report),
        ["packet-loss: Packets are lost between a and b"]
    );
    let lossy = report.results.iter().filter(|it| it.loss_percent > 0);
    let losses: Vec<u16> = lossy.map(|it| it.loss_percent).collect();
    assert!(
        matches!(losses.iter().sum(), 55..=75) && losses.len() <= 2,
        "{losses:?}"
    );
}

#[test]
fn lost_probes_beside_a_ping_that_passes_are_blamed_on_the_checksum_offload_of_their_sender() {
    let test = of_swarm(&cluster(&["a", "b"]));
    let wire: Wire = |from, _, path, _| from == "a" || path == ProbePath::Encrypted;
    let mut outcomes = probe(&test, true, wire);
    for seen in outcomes.iter_mut().flatten() {
        seen.interface = "ens192".into();
        for link in &mut seen.links {
            link.has_pinged = link.path == ProbePath::Overlay;
        }
    }

    let report = report(&test, &outcomes);
    assert_eq!(
        problems(&report),
        ["checksum-offload: UDP and TCP on the overlay are lost from b to a, although ping passes"]
    );
    let advice = "Try `ethtool -K ens192 tx-checksum-ip-generic off` on b.";
    assert!(report.problems[0].message.ends_with(advice), "{report:?}");
}

#[test]
fn a_path_that_loses_only_udp_bursts_is_blamed_on_the_nic_of_their_sender() {
    let test = of_swarm(&cluster(&["a", "b"]));
    let outcomes = probe(&test, true, |from, _, _, length| {
        from != "b" || length <= 1450
    });
    assert_eq!(
        problems(&report(&test, &outcomes)),
        [
            "offload: Bursts of UDP, as QUIC sends them, are lost from b to a, although single packets pass"
        ]
    );
}

#[test]
fn lost_bursts_are_blamed_on_the_nic_of_their_sender() {
    for (is_reply, direction) in [(false, "from a to b"), (true, "from b to a")] {
        let test = of_swarm(&cluster(&["a", "b"]));
        let mut outcomes = probe(&test, true, |_, _, _, _| true);
        let seen = seen_by(&test, &mut outcomes, "a").as_mut().unwrap();
        let partner = seen.links[0].partner;
        seen.lost_bursts.push(LostBurst { partner, is_reply });

        let found = report(&test, &outcomes).problems;
        assert_eq!(found.len(), 1, "{found:?}");
        let message = &found[0].message;
        assert!(message.contains(direction), "{message}");
        assert!(message.contains("The sender's NIC"), "{message}");
    }
}

#[test]
fn between_public_addresses_a_join_tests_the_tunnel_and_names_its_port() {
    let mut cluster = cluster(&["a", "b"]);
    let address = Some(IpAddr::from([203, 0, 113, 2]));
    cluster.edit_node("n2x", |node| {
        (node.status.addr, node.status.data_path_addr) = (address, address);
    });
    let random = &mut SeededRandom::new(1);
    let test = NetworkTest::of_node(&cluster.store, &id("n2x"), &mut 0, random);

    let fits: Wire = |_, _, _, length| length <= 1370 || length == BURST_BYTES;
    assert_eq!(report(&test, &probe(&test, true, fits)).problems, []);
    let found = report(&test, &probe(&test, true, |_, _, _, _| false)).problems;
    let messages: Vec<&str> = found.iter().map(|it| it.message.as_str()).collect();
    let expected = "WireGuard is blocked between a and b, so nothing encrypted passes. Open UDP port 7946 in both directions.";
    assert_eq!(messages, [expected]);
}

#[test]
fn each_fault_of_the_underlay_is_named_once_with_its_direction() {
    use ProbePath::{Encrypted, Mesh};
    let rows: [(Wire, usize, &[&str]); 6] = [
        (|_, _, _, _| true, 0, &[]),
        (
            |from, to, path, _| path == Encrypted || (from, to) != ("b", "c"),
            4,
            &["port-blocked: UDP port 4789 (VXLAN) is blocked from b to c"],
        ),
        (
            |from, to, path, _| path != Encrypted || (from != "a" && to != "a"),
            4,
            &[
                "wireguard-blocked: WireGuard is blocked between a and b, between a and c, so nothing encrypted passes",
            ],
        ),
        (
            |from, to, _, length| (from, to) != ("c", "a") || length <= 1300,
            6,
            &[
                "mtu-black-hole: MTU black hole from c to a: packets longer than 1350 bytes are lost without an ICMP error",
            ],
        ),
        (
            |from, to, path, length| (from, to, path) != ("a", "b", Encrypted) || length <= 1290,
            2,
            &[
                "mtu-black-hole: MTU black hole from a to b: packets longer than 1400 bytes are lost without an ICMP error",
            ],
        ),
        (
            |from, to, path, _| (from, to, path) != ("a", "b", Mesh),
            2,
            &[
                "mesh-failed: The routing mesh fails from a to b, from b to a, although the overlay works",
            ],
        ),
    ];
    let test = of_swarm(&cluster(&["a", "b", "c"]));
    for (wire, failures, expected) in rows {
        let report = report(&test, &probe(&test, true, wire));
        assert_eq!(problems(&report), expected);
        let failed = report.results.iter().filter(|it| it.cause.is_some());
        assert_eq!((report.results.len(), failed.count()), (18, failures));
    }
    let report = report(&test, &probe(&test, false, |_, _, _, _| true));
    let causes: Vec<_> = report.problems.iter().map(|it| &it.cause).collect();
    assert_eq!(causes, ["no-tunnel"]);
}

#[test]
fn an_address_is_blamed_only_if_the_node_connects_from_another_and_is_not_reached() {
    let mut cluster = cluster(&["a", "b", "c"]);
    cluster.edit_node("n3x", |node| {
        node.status.data_path_addr = Some(IpAddr::from([10, 0, 0, 3]));
    });
    let test = of_swarm(&cluster);
    let unreached = probe(&test, true, |_, to, _, _| to != "c");
    assert_eq!(
        problems(&report(&test, &unreached)),
        [
            "wrong-address: c advertises the data path address 10.0.0.3, which does not work, and connects from 10.9.2.3"
        ]
    );
    let wire: Wire = |from, to, path, _| path == ProbePath::Encrypted || (from, to) != ("a", "c");
    let mut outcomes = probe(&test, true, wire);
    assert_eq!(
        problems(&report(&test, &outcomes)),
        ["port-blocked: UDP port 4789 (VXLAN) is blocked from a to c"]
    );
    let seen = seen_by(&test, &mut outcomes, "c").as_mut().unwrap();
    seen.unknown_sender = Some(IpAddr::from([10, 0, 0, 254]));
    assert_eq!(
        problems(&report(&test, &outcomes)),
        [
            "unknown-sender: VXLAN from a to c is dropped on arrival, as from the unknown node 10.0.0.254"
        ]
    );
}

#[test]
fn nodes_that_cannot_take_part_are_named_and_only_an_error_fails_the_test() {
    let mut cluster = cluster(&["a", "b", "c", "d", "e", "f"]);
    cluster.edit_node("n3x", |node| node.status.state = NodeState::Down);
    cluster.edit_node("n4x", |node| node.status.data_path_addr = None);
    let test = of_swarm(&cluster);
    let mut outcomes = probe(&test, true, |_, to, _, _| to < "e");
    *seen_by(&test, &mut outcomes, "e") = Err(CallFailure::NotConnected);
    *seen_by(&test, &mut outcomes, "f") = Err(CallFailure::Error("no memory".into()));
    let report = report(&test, &outcomes);
    let untested = report.untested.iter();
    let untested: Vec<_> = (untested.map(|it| format!("{}: {}", it.node, it.reason))).collect();
    let expected = [
        "c: it is down",
        "d: it is not ready",
        "e: its agent is not connected",
    ];
    assert_eq!(untested, expected);
    assert_eq!(
        problems(&report),
        ["node-failed: f cannot run the test: no memory"]
    );
    assert_eq!(report.nodes, ["a", "b"]);
    assert_eq!(report.results.len(), 6);
}

#[test]
fn in_a_large_swarm_every_node_has_four_partners_and_a_new_one_three() {
    let names: Vec<String> = (10..40).map(|number| format!("host{number}")).collect();
    let cluster = cluster(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let test = of_swarm(&cluster);
    let partners = |it: &Member| it.request.partners.len();
    assert!(test.members.iter().all(|it| partners(it) == 4));
    let encrypting = test.members.iter().filter(|it| it.request.encrypts);
    assert_eq!(encrypting.count(), ALL_PAIRS_UP_TO);
    let report = report(&test, &probe(&test, true, |_, _, _, _| true));
    assert!(report.is_sample && report.problems.is_empty(), "{report:?}");
    assert_eq!(report.nodes, names);

    let (new, mut cursor, mut random) = (id("n25x"), 0xfefe, SeededRandom::new(2));
    let test = NetworkTest::of_node(&cluster.store, &new, &mut cursor, &mut random);
    let members = test.members.iter();
    let members: Vec<_> = members
        .map(|it| (it.node == new, it.request.number, partners(it)))
        .collect();
    let expected = [
        (true, 0xfeff, 3),
        (false, 0xff00, 1),
        (false, 1, 1),
        (false, 2, 1),
    ];
    assert_eq!(members, expected);
    let is_plain = |it: &Member| Role::all_of(&it.request) == [Role::Overlay];
    assert!(test.members.iter().all(is_plain));
}

#[test]
fn a_test_opens_no_port_at_a_real_address_and_takes_none_of_a_service() {
    let mut cluster = cluster(&["a", "b"]);
    let (mut spec, mut published) = (service_spec("web", 1), port(PROBE_PORT, 80));
    published.protocol = Protocol::Udp;
    spec.endpoint.get_or_insert_default().ports = vec![published];
    cluster.create(spec).unwrap();
    cluster.settle();
    let fixture = fixture(&of_swarm(&cluster).members[0]);
    let mut maps = DesiredMaps::default();
    fixture.plan(&mut maps);
    let ports = maps.published.iter();
    let ports: BTreeMap<_, _> = ports
        .map(|(key, value)| (u16::from_be(key.port_be), value.service))
        .collect();
    assert_eq!(ports, [(PROBE_PORT + 1, 0)].into());
    let endpoints = maps.endpoints.keys().map(|key| key.addr);
    let mut addresses = endpoints.chain(maps.address_ports.keys().map(|key| key.addr));
    assert!(addresses.all(|it| it.v4_octets()[0] == 0));
    assert!(maps.peers.is_empty() && maps.sources.is_empty());
}

#[test]
fn only_whole_requests_of_partners_get_a_reply() {
    let member = of_swarm(&cluster(&["a", "b"])).members.remove(0);
    let partner = member.request.partners[0].number;
    let mut prober = Prober::new(&fixture(&member));
    let request = [1, 0, 0, 0, 0, 0, 0, 0, 0];
    for (at, source, length, is_replied) in [
        (Role::Backend, Role::Client.address(partner), 9, true),
        (Role::Backend, Role::Client.address(partner), 8, false),
        (Role::Backend, Role::Client.address(7), 9, false),
        (Role::Backend, Role::Overlay.address(partner), 9, false),
        (Role::Client, Role::Frontend.address(partner), 9, false),
    ] {
        let source = SocketAddrV4::new(source, PROBE_PORT);
        let reply = prober.receive(at, source, &request[..length], ROUND);
        assert_eq!(reply.is_some(), is_replied, "{at:?} {source} {length}");
    }
}

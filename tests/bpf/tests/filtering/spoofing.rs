//! Spoofing and evasion: by a task with every right over its own interfaces, by a client with a
//! forged address, and by a container on a bridge of the node.

use std::net::UdpSocket;

use swarm_abi::Addr;
use swarm_abi::allow_list::{AllowedKey, ROUTED_SUBNETS};
use swarm_abi::config::PORTS_CLIENT;
use swarm_abi::maps::{
    ENDPOINT_HOST, ENDPOINT_RESTRICTED, EndpointValue, FlowKey, GATEWAY_VNI, HOST_MODE,
    HOST_ROUTED, INGRESS_VNI, INTERNAL, NIC_UNTRUSTED, NicKey, NicValue, PublishedKey,
    PublishedValue, ServiceKey, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_testkit::connection::{DEADLINE, at};
use swarm_testkit::netns::offload;
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::packet::{ACK, Body, Ip, SYN, ethernet, ip, unreachable, vxlan};
use swarm_tests_bpf::raw::{send_frame, send_with_checksum_at};
use swarm_tests_bpf::server::serve;
use swarm_tests_bpf::world::{
    self, CLIENT, FAR, FAR_INGRESS, GATEWAY, HOST_A, HOST_B, INGRESS_GATEWAY, NODE_A, NODE_B, ONE,
    PUBLISHED, TARGET, TWO, TWO_INGRESS, VIP, VNI,
};

/// The port of a listener outside.
const PORT: u16 = 7000;

#[test]
fn nothing_leaves_an_internal_network() {
    let mut bench = Bench::new(Program::TaskIngress);
    bench.send_as_one_with(VNI, ONE, INTERNAL);
    // An external client has reached this task through a port before its network became internal.
    let reply = ip(ONE, CLIENT, Body::Udp(TARGET, 6000));
    let key = FlowKey {
        vni: VNI,
        ..reply.tuple().reply_key(VNI)
    };
    let seen = reply.from(NODE_A).with(Body::Udp(PUBLISHED, 6000));
    bench.know(names::PORT_FLOWS, key, 0xff_fffe, &seen, Addr::NONE);
    for (name, packet) in [
        ("tcp", ip(ONE, CLIENT, Body::Tcp(4000, 443, SYN))),
        ("udp", ip(ONE, CLIENT, Body::Udp(4000, 53))),
        ("echo", ip(ONE, CLIENT, Body::Icmp(8, 7))),
        ("another protocol", ip(ONE, CLIENT, Body::Other(47))),
        ("its own node", ip(ONE, NODE_A, Body::Tcp(4000, 22, SYN))),
        (
            "a published port of its own node",
            ip(ONE, NODE_A, Body::Tcp(4000, PUBLISHED, SYN)),
        ),
        (
            "another network",
            ip(ONE, FAR_INGRESS, Body::Udp(4000, TARGET)),
        ),
        (
            "a later fragment",
            Ip {
                fragment: 9,
                ..ip(ONE, CLIENT, Body::Udp(1, 2))
            },
        ),
        ("a reply to a client outside", reply),
    ] {
        bench.drops(name, &packet.sent(), DropReason::Internal);
    }
    for (name, to, verdict) in [
        ("a neighbour", TWO, Verdict::DeliverLocal),
        ("a neighbour elsewhere", FAR, Verdict::Encapsulate),
    ] {
        let outcome = bench.run(&ip(ONE, to, Body::Udp(1, 2)).sent());
        assert_eq!(
            outcome.verdicts,
            [(Program::TaskIngress, verdict)],
            "{name}"
        );
    }
    let outcome = bench.run(&ip(ONE, VIP, Body::Tcp(4000, 80, SYN)).sent());
    assert_eq!(outcome.action, 7, "a VIP: {outcome:?}");
    let outcome = bench.run(&ip(ONE, GATEWAY, Body::Icmp(8, 1)).sent());
    assert_eq!(outcome.verdicts, [(Program::TaskIngress, Verdict::Echo)]);
}

/// Gives a frame a VLAN tag.
fn tagged(frame: &[u8], vlan: u16) -> Vec<u8> {
    let (addresses, rest) = frame.split_at(12);
    let tag = [0x8100, vlan].map(u16::to_be_bytes).concat();
    [addresses, &tag, rest].concat()
}

fn socket(netns: &Netns, port: u16) -> UdpSocket {
    let socket = netns.run(|| {
        let socket = UdpSocket::bind(at([0; 4], port))?;
        socket.set_read_timeout(Some(DEADLINE))?;
        Ok(socket)
    });
    socket.unwrap()
}

/// What a task sends into VLAN 7 would leave the node in VLAN 7 of the underlay.
#[test]
fn a_task_cannot_choose_the_vlan_in_which_its_packets_leave_the_node() {
    let cluster = Cluster::new("v").unwrap();
    let server = socket(&cluster.client, PORT);
    let datagram = |payload| Ip {
        payload,
        ..ip(ONE, CLIENT, Body::Udp(4000, PORT))
    };
    let frame = tagged(&datagram(7).sent(), 7);
    send_frame(&cluster.one, "eth0", &frame).unwrap();
    send_frame(&cluster.one, "eth0", &datagram(8).sent()).unwrap();
    let mut heard = [0; 16];
    assert_eq!(server.recv(&mut heard).unwrap(), 8);
    let verdicts = cluster.node_a.verdicts().unwrap();
    let left = (Program::TaskIngress, Verdict::MasqueradeOut);
    assert!(verdicts.contains(&(left, 1)), "{verdicts:?}");
}

/// Some switches tag every frame, for the priority alone: VLAN 0 means no VLAN (IEEE 802.1Q).
#[test]
fn frames_that_carry_only_a_priority_are_the_nodes() {
    let cluster = Cluster::new("p").unwrap();
    serve(&cluster.two, TARGET, "two").unwrap();
    serve(&cluster.far, TARGET, "far").unwrap();
    let client = socket(&cluster.client, 4000);
    let request = ip(CLIENT, NODE_A, Body::Udp(4000, PUBLISHED)).sent();
    let frame = tagged(&request, 5 << 13);
    send_frame(&cluster.client, "under0", &frame).unwrap();
    let mut heard = [0; 64];
    let length = client.recv(&mut heard).unwrap();
    let reply = String::from_utf8_lossy(&heard[..length]);
    assert!(reply.ends_with(" 192.0.2.3\n"), "{reply}");
}

/// The kernel gives such a frame to the interface of VLAN 7.
#[test]
fn frames_of_a_vlan_behind_a_priority_are_not_the_nodes() {
    let cluster = Cluster::new("y").unwrap();
    let request = ip(CLIENT, NODE_A, Body::Udp(4000, PUBLISHED)).sent();
    let frame = tagged(&tagged(&request, 7), 5 << 13);
    send_frame(&cluster.client, "under0", &frame).unwrap();
    // Comes later, and is served.
    serve(&cluster.two, TARGET, "two").unwrap();
    serve(&cluster.far, TARGET, "far").unwrap();
    let client = socket(&cluster.client, 4000);
    client.send_to(b"honest", at(NODE_A, PUBLISHED)).unwrap();
    client.recv(&mut [0; 64]).unwrap();
    let verdicts = cluster.node_a.verdicts().unwrap();
    let requests = verdicts.iter().filter(|((program, verdict), _)| {
        let served = [Verdict::PublishedLocal, Verdict::PublishedForward];
        *program == Program::UnderlayIngress && served.contains(verdict)
    });
    assert_eq!(requests.map(|(_, packets)| packets).sum::<u64>(), 1);
}

/// Two services that answer every datagram would talk to each other for ever.
#[test]
fn no_datagram_comes_from_another_nodes_published_port() {
    const MASQUERADED: u16 = 10_060;
    let mut bench = Bench::new(Program::UnderlayIngress);
    for (number, flags, reason) in [
        (PUBLISHED, 0, DropReason::SourceSpoofed),
        (PUBLISHED, HOST_MODE, DropReason::SourceSpoofed),
        // The other node may have given the number to a task's connection to the outside.
        (MASQUERADED, HOST_MODE, DropReason::NoBackend),
    ] {
        let key = PublishedKey {
            port_be: number.to_be(),
            proto: 17,
            pad: 0,
        };
        let port = PublishedValue {
            service: 99,
            flags,
            backend_count: 1,
            ..PublishedValue::default()
        };
        bench.fixture.put(names::PUBLISHED, key, port).unwrap();
        let datagram = ip(NODE_B, NODE_A, Body::Udp(number, number)).sent();
        bench.drops("a loop", &datagram, reason);
    }
}

/// A host that forwards takes such packets from its neighbours, and would have them pass a port's
/// list of clients.
#[test]
fn only_the_node_itself_sends_to_the_gateway_of_the_ingress_network() {
    let mut bench = Bench::new(Program::TaskIngress);
    world::add_local(&mut bench.fixture, world::host(HOST_A, 1)).unwrap();
    world::table(&mut bench.fixture, 9, &[5]).unwrap();
    let key = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    let value = PublishedValue {
        service: 9,
        target_port_be: TARGET.to_be(),
        backend_count: 1,
        ..PublishedValue::default()
    };
    bench.fixture.put(names::PUBLISHED, key, value).unwrap();
    world::add_local(
        &mut bench.fixture,
        world::Attachment {
            vni: VNI,
            addr: ONE,
            ifindex: 50,
            flags: 0,
        },
    )
    .unwrap();
    let packet = |from| ip(from, INGRESS_GATEWAY, Body::Tcp(4000, PUBLISHED, SYN)).sent();
    for own in [HOST_A, NODE_A] {
        let outcome = bench.run(&packet(own));
        let expected = [(Program::TaskIngress, Verdict::OwnNode)];
        assert_eq!(outcome.verdicts, expected, "{own:?}");
    }
    bench.drops("a neighbour", &packet(CLIENT), DropReason::SourceSpoofed);
}

/// A container on a bridge of the node can give any address as its own.
#[test]
fn a_container_cannot_make_the_path_to_another_node_narrow() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    world::table(&mut bench.fixture, 9, &[4]).unwrap();
    let long = Ip {
        payload: 1000,
        ..ip(CLIENT, NODE_A, Body::Tcp(4000, PUBLISHED, SYN))
    };
    let forged = {
        let encapsulated = vxlan(NODE_A, NODE_B, (50_000, 4789), VNI, &[0; 64]);
        let mut message = unreachable(CLIENT, NODE_A, &encapsulated[14..]);
        // "Fragmentation needed", for a path of 600 bytes. The checksum is not verified.
        message[21] = 4;
        message[26..28].copy_from_slice(&600_u16.to_be_bytes());
        ethernet([0; 6], [0; 6], 0x0800, &message)
    };
    let inside = NicValue {
        mtu: 1500,
        flags: NIC_UNTRUSTED,
        ..NicValue::default()
    };
    let nic = NicKey { ifindex: 1 };
    for (flags, expected) in [
        (inside.flags, Verdict::PublishedForward),
        (0, Verdict::FragNeeded),
    ] {
        let value = NicValue { flags, ..inside };
        bench.fixture.put(names::NICS, nic, value).unwrap();
        bench.passes("an error about the overlay", &forged);
        let outcome = bench.run(&long.sent());
        let expected = [(Program::UnderlayIngress, expected)];
        assert_eq!(outcome.verdicts, expected, "flags {flags}");
    }
}

/// A NIC with checksum offload writes the checksum at the offset that the sender has given, after
/// the programs have seen the packet.
#[test]
fn a_task_cannot_have_the_nic_write_into_the_headers() {
    const IP: u16 = 14;
    const UDP: u16 = IP + 20;
    let cluster = Cluster::new("k").unwrap();
    offload(&cluster.a, "under0", "tx off").unwrap();
    let far = socket(&cluster.far, PORT);
    let frame = |to| ip(ONE, to, Body::Udp(4000, PORT)).sent();
    let dropped = || {
        let drops = cluster.node_a.drops().unwrap();
        let found = drops
            .iter()
            .find(|(reason, _)| *reason == DropReason::Checksum);
        found.map_or(0, |(_, packets)| *packets)
    };
    let mut is_corrected = false;
    // The protocol, both addresses, the ports and the length.
    let places = [IP + 8, IP + 12, IP + 18, UDP, UDP + 2, UDP + 4];
    for (place, to) in places
        .into_iter()
        .flat_map(|place| [(place, FAR), (place, NODE_B)])
    {
        let before = dropped();
        let receiver = raw_udp_socket(if to == FAR { &cluster.far } else { &cluster.b });
        match send_with_checksum_at(&cluster.one, "eth0", &frame(to), (place, 0)) {
            // Some builds of Linux 7.3 move the place to UDP's checksum before the programs run.
            Ok(()) if dropped() == before => {
                is_corrected = true;
                let (mut got, sent) = ([0; 64], &frame(to)[usize::from(IP)..]);
                receiver.recv(&mut got).unwrap();
                // SNAT changes the source of a packet to a node.
                let intact = if to == FAR { 12..26 } else { 22..26 };
                assert_eq!(
                    got[intact.clone()],
                    sent[intact],
                    "checksum at byte {place}"
                );
            }
            Ok(()) => assert_eq!(dropped(), before + 1, "checksum at byte {place}"),
            // Linux 7.3 refuses places in the IP header itself.
            Err(error) => assert!(
                place < UDP && format!("{error:#}").contains("Invalid argument"),
                "{error:#}"
            ),
        }
    }
    // The packet that an error quotes, and the ports of a first fragment that has none.
    let quoted = ip(FAR, ONE, Body::Udp(PORT, 4000)).bytes();
    let error = ethernet([2; 6], [2; 6], 0x0800, &unreachable(ONE, FAR, &quoted));
    let mut first = Ip {
        fragment: 0x2000,
        ..ip(ONE, NODE_B, Body::Udp(0, 0))
    }
    .sent();
    first.resize(64, 0);
    let before = dropped();
    for (frame, place) in [(error, UDP + 8 + 20), (first, UDP + 2)] {
        send_with_checksum_at(&cluster.one, "eth0", &frame, (place, 0)).unwrap();
    }
    let after = before + 2 - u64::from(is_corrected);
    assert_eq!(dropped(), after);
    // In the content, as for a tunnel inside the task.
    let mut tunnelled = frame(FAR);
    tunnelled[usize::from(UDP) + 6..][..2].fill(0); // UDP without a checksum
    send_with_checksum_at(&cluster.one, "eth0", &tunnelled, (UDP + 8, 2)).unwrap();
    assert_eq!(dropped(), after);
    // A kernel that moves the place gives this datagram a wrong checksum.
    assert!(is_corrected || far.recv(&mut [0; 64]).unwrap() == 6);
}

/// A socket that gets every UDP packet with its IP header, whatever its checksum.
fn raw_udp_socket(netns: &Netns) -> UdpSocket {
    use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
    let (family, flags) = (AddressFamily::Inet, SockFlag::SOCK_CLOEXEC);
    let open = || Ok(socket(family, SockType::Raw, flags, SockProtocol::Udp)?);
    let raw = UdpSocket::from(netns.run(open).unwrap());
    raw.set_read_timeout(Some(DEADLINE)).unwrap();
    raw
}

/// The node is on that network, and has a route there for what it sends itself.
#[test]
fn a_task_does_not_reach_the_ingress_network_in_the_nodes_name() {
    let cluster = Cluster::new("q").unwrap();
    let attacker = socket(&cluster.one, 0);
    for to in [TWO_INGRESS, FAR_INGRESS, HOST_B] {
        attacker.send_to(b"unasked", at(to, PORT)).unwrap();
    }
    let drops = cluster.node_a.drops().unwrap();
    assert!(drops.contains(&(DropReason::NoRoute, 3)), "{drops:?}");
}

/// A service that answers every datagram would talk to itself for ever.
#[test]
fn a_client_outside_has_no_address_of_the_ingress_network() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    for from in [TWO_INGRESS, INGRESS_GATEWAY, [10, 0, 0, 77]] {
        let packet = ip(from, NODE_A, Body::Udp(4000, PUBLISHED));
        let name = format!("{from:?}");
        bench.drops(&name, &packet.sent(), DropReason::SourceSpoofed);
    }
}

/// A port of a single node may lead into a network whose addresses are in use outside as well.
#[test]
fn a_client_cannot_spoof_a_neighbour_of_the_task() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    let key = world::endpoint(VNI, TWO);
    let task: EndpointValue = bench
        .fixture
        .map(names::ENDPOINTS)
        .unwrap()
        .get(&key, 0)
        .unwrap();
    bench
        .fixture
        .has_task_in(task.ifindex, [10, 0, 1, 0], 24)
        .unwrap();
    world::publish(&mut bench.fixture, 9, &[1]).unwrap();
    for (port, from) in [(4000, ONE), (4001, VIP), (4002, [10, 0, 1, 99])] {
        let packet = ip(from, NODE_A, Body::Tcp(port, PUBLISHED, SYN)).sent();
        let expected = ip(GATEWAY, TWO, Body::Tcp(port, TARGET, SYN))
            .routed()
            .delivered();
        let name = format!("{from:?}");
        bench.sends(&name, &packet, Verdict::PublishedLocal, &expected);
    }
}

#[test]
fn a_task_reports_no_errors_about_packets_to_others() {
    const OTHER: [u8; 4] = [10, 0, 0, 9];
    let mut bench = Bench::new(Program::TaskIngress);
    let reply = ip(TWO_INGRESS, CLIENT, Body::Udp(TARGET, 6000));
    let key = reply.tuple().reply_key(INGRESS_VNI);
    let seen = reply.from(NODE_A).with(Body::Udp(PUBLISHED, 6000));
    bench.know(names::PORT_FLOWS, key, 0xff_fffe, &seen, Addr::NONE);
    let request = ip(CLIENT, TWO_INGRESS, Body::Udp(6000, TARGET)).bytes();
    let error = |from| {
        let message = unreachable(from, CLIENT, &request);
        ethernet([2; 6], [2; 6], 0x0800, &message)
    };
    bench.send_as(INGRESS_VNI, OTHER);
    bench.drops("another task", &error(OTHER), DropReason::NoFlow);
    // In fragments, behind the first one of an allowed packet.
    let mut first_fragment = error(OTHER);
    first_fragment[20] |= 0x20;
    bench.drops("first fragment", &first_fragment, DropReason::NoFlow);
    // To a neighbour, about its packet to a third party.
    let request = ip(TWO_INGRESS, CLIENT, Body::Udp(6000, TARGET)).bytes();
    let message = unreachable(OTHER, TWO_INGRESS, &request);
    let message = ethernet([2; 6], [2; 6], 0x0800, &message);
    bench.drops("a neighbour's", &message, DropReason::NoFlow);
    bench.send_as(INGRESS_VNI, TWO_INGRESS);
    let outcome = bench.run(&error(TWO_INGRESS));
    let expected = [(Program::TaskIngress, Verdict::PublishedReply)];
    assert_eq!(outcome.verdicts, expected);
}

/// All published services share the ingress network.
#[test]
fn other_tasks_do_not_get_past_the_list_of_a_ports_clients() {
    const OTHER: [u8; 4] = [10, 0, 0, 9];
    let guard = |bench: &mut Bench, (vni, addr)| {
        let key = world::endpoint(vni, addr);
        let mut endpoints = bench
            .fixture
            .map::<_, EndpointValue>(names::ENDPOINTS)
            .unwrap();
        let value = endpoints.get(&key, 0).unwrap();
        let flags = ENDPOINT_RESTRICTED;
        endpoints
            .insert(&key, &EndpointValue { flags, ..value }, 0)
            .unwrap();
    };
    let datagram = |from| ip(from, TWO_INGRESS, Body::Udp(4000, TARGET));
    let segment = |from, flags| ip(from, TWO_INGRESS, Body::Tcp(TARGET, 4000, flags));

    let mut bench = Bench::new(Program::TaskIngress);
    bench.send_as(INGRESS_VNI, OTHER);
    let outcome = bench.run(&datagram(OTHER).sent());
    assert_eq!(
        outcome.verdicts,
        [(Program::TaskIngress, Verdict::DeliverLocal)]
    );
    guard(&mut bench, (INGRESS_VNI, TWO_INGRESS));
    bench.drops("here", &datagram(OTHER).sent(), DropReason::NotAllowed);
    bench.drops(
        "a connection",
        &segment(OTHER, SYN).sent(),
        DropReason::NotAllowed,
    );
    // The guarded task may connect to others.
    let outcome = bench.run(&segment(OTHER, SYN | ACK).sent());
    let expected = [(Program::TaskIngress, Verdict::DeliverLocal)];
    assert_eq!(outcome.verdicts, expected);

    // A flow through a VIP, which exists already.
    let mut bench = Bench::new(Program::TaskIngress);
    world::table(&mut bench.fixture, 7, &[1]).unwrap();
    let virtually = ip(ONE, VIP, Body::Udp(4000, TARGET)).sent();
    let outcome = bench.run(&virtually);
    assert_eq!(
        outcome.verdicts,
        [(Program::TaskIngress, Verdict::VipLocal)]
    );
    guard(&mut bench, (VNI, TWO));
    bench.drops("a known flow", &virtually, DropReason::NotAllowed);

    let mut bench = Bench::new(Program::UnderlayIngress);
    guard(&mut bench, (INGRESS_VNI, TWO_INGRESS));
    let arriving = |from| datagram(from).tunnelled(INGRESS_VNI, TWO_INGRESS);
    bench.drops("elsewhere", &arriving(FAR_INGRESS), DropReason::NotAllowed);
    for (flags, expected) in [(SYN, Verdict::Drop), (SYN | ACK, Verdict::DeliverLocal)] {
        let arriving = segment(FAR_INGRESS, flags).tunnelled(INGRESS_VNI, TWO_INGRESS);
        let outcome = bench.run(&arriving);
        assert_eq!(outcome.verdicts, [(Program::UnderlayIngress, expected)]);
    }
    let outcome = bench.run(&arriving(HOST_B));
    assert_eq!(
        outcome.verdicts,
        [(Program::UnderlayIngress, Verdict::DeliverLocal)]
    );
}

#[test]
fn only_the_host_itself_follows_its_routes_to_local_networks() {
    const OWN: [u8; 4] = [172, 18, 0, 2];
    const OTHER: [u8; 4] = [172, 19, 0, 2];
    let mut bench = Bench::new(Program::TaskIngress);
    for (addr, ifindex, flags) in [(PORTS_CLIENT, 50, ENDPOINT_HOST), (OTHER, 51, 0)] {
        let attachment = world::Attachment {
            vni: GATEWAY_VNI,
            addr,
            ifindex,
            flags,
        };
        world::add_local(&mut bench.fixture, attachment).unwrap();
    }
    let routed = AllowedKey::subnet(ROUTED_SUBNETS, Addr::v4([172, 19, 0, 0]), 16);
    bench.fixture.add_to_list(routed).unwrap();
    let udp = |from, to, port| ip(from, to, Body::Udp(4000, port)).sent();

    bench.send_as_one_with(1, OWN, HOST_ROUTED);
    let outcome = bench.run(&udp(OWN, NODE_A, PORT));
    assert_eq!(
        outcome.verdicts,
        [(Program::TaskIngress, Verdict::DeliverLocal)]
    );
    bench.drops("VXLAN", &udp(OWN, NODE_A, 4789), DropReason::DataPathPort);
    bench.drops(
        "spoofed",
        &udp(OTHER, NODE_A, PORT),
        DropReason::SourceSpoofed,
    );
    bench.drops(
        "another network",
        &udp(OWN, OTHER, PORT),
        DropReason::NoRoute,
    );

    bench.send_as_one_with(GATEWAY_VNI, PORTS_CLIENT, ENDPOINT_HOST);
    let own = udp(NODE_A, OTHER, PORT);
    bench.sends("the host", &own, Verdict::DeliverLocal, &own);
    bench.drops(
        "forwarded",
        &udp(CLIENT, OTHER, PORT),
        DropReason::SourceSpoofed,
    );
}

#[test]
fn a_neighbour_does_not_reach_a_port_that_is_published_on_loopback() {
    const LOOPBACK: [u8; 4] = [127, 0, 0, 1];
    let mut bench = Bench::new(Program::UnderlayIngress);
    let (port_be, proto) = (PORT.to_be(), 6);
    let key = PublishedKey {
        port_be,
        proto,
        pad: 0,
    };
    let elsewhere = PublishedValue::default();
    bench.fixture.put(names::PUBLISHED, key, elsewhere).unwrap();
    let key = ServiceKey {
        addr: Addr::v4(LOOPBACK),
        port_be,
        proto,
        ..ServiceKey::default()
    };
    let value = PublishedValue {
        service: 9,
        target_port_be: TARGET.to_be(),
        backend_count: 1,
        ..PublishedValue::default()
    };
    bench.fixture.put(names::ADDRESS_PORTS, key, value).unwrap();
    for to in [LOOPBACK, NODE_A] {
        let packet = ip(CLIENT, to, Body::Tcp(4000, PORT, SYN)).bytes();
        bench.passes("from outside", &ethernet([0; 6], [2; 6], 0x0800, &packet));
    }
}

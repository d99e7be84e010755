//! GRO, GSO and BIG TCP: long transfers in frames of 1,500 bytes, UDP bursts, and a task's
//! own tunnel in VXLAN.

use std::{
    io::{Read as _, Write as _},
    iter,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::AsRawFd as _,
    thread,
};

use anyhow::{Context as _, ensure};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket,
    sockopt::{RcvBufForce, UdpGsoSegment},
};
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    netns::{Netns, offload, run},
    traffic::{Endpoint, bulk, bulk_through, bulk_unchecked},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, until_page};

/// Length of a long transfer.
const LONG: usize = 100_000_000;
/// The published port and the one behind it, on which the test listens in the task's place.
const PORTS: (u16, u16) = (8081, 81);

fn on(tasks: &[Task], host: usize) -> &Task {
    tasks.iter().find(|task| task.host == host).unwrap()
}

/// Packets that the programs have taken from the underlay.
fn decapsulated(host: &Host) -> u64 {
    let counters = host.datapath(&["counters"]).unwrap();
    let of_overlay = counters
        .lines()
        .filter(|line| line.starts_with("tc_underlay_ingress"));
    let packets = of_overlay.filter_map(|line| line.split_whitespace().rev().nth(1));
    packets.map(|number| number.parse::<u64>().unwrap()).sum()
}

#[test]
fn gro_merges_short_frames_before_they_reach_a_task() {
    let swarm = Swarm::up(2).unwrap();
    swarm.lab.shorten_frames().unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let (from, to) = (
        on(&tasks, 1).on_app().unwrap(),
        on(&tasks, 2).on_app().unwrap(),
    );
    wait::until("the overlay to carry packets", CONVERGE_TIMEOUT, || {
        bulk(&from.netns, &to, 1)
    })
    .unwrap();
    let before = decapsulated(swarm.lab.host(2));
    bulk(&from.netns, &to, LONG as u64).unwrap();
    let packets = decapsulated(swarm.lab.host(2)) - before;
    let frames = LONG as u64 / 1398;
    assert!(packets < frames / 4, "{packets} packets of {frames} frames");
}

/// The length of the longest packet that a task sends during a long transfer.
fn longest_packet(from: &Netns, to: &Endpoint) -> anyhow::Result<usize> {
    let (kind, all) = (SockType::Datagram, SockProtocol::EthAll);
    let open = || socket(AddressFamily::Packet, kind, SockFlag::empty(), all);
    let tap = from.run(|| Ok(open()?))?;
    setsockopt(&tap, RcvBufForce, &(2 * LONG))?;
    bulk_unchecked(from, to, LONG as u64 / 2)?;
    let flags = MsgFlags::MSG_TRUNC | MsgFlags::MSG_DONTWAIT;
    let lengths = iter::from_fn(|| recv(tap.as_raw_fd(), &mut [0], flags).ok());
    lengths.max().context("no packet was sent")
}

#[test]
fn tasks_use_big_tcp_while_the_nic_leaves_segmentation_to_gso() {
    let swarm = Swarm::up(2).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let [from, to] = [1, 2].map(|host| on(&tasks, host).on_app().unwrap());
    let outside = Endpoint {
        netns: swarm.lab.client(),
        address: swarm.lab.client_ip(),
    };
    let expect = |from: &Netns, to: &Endpoint, is_long: bool| {
        wait::until("the length of the segments", CONVERGE_TIMEOUT, || {
            let longest = longest_packet(from, to)?;
            ensure!((longest > 65_536) == is_long, "{longest} bytes");
            Ok(())
        })
        .unwrap();
        bulk(from, to, LONG as u64 / 2).unwrap();
    };
    swarm.lab.shorten_frames().unwrap();
    expect(&from.netns, &to, true);
    expect(&from.netns, &outside, true);
    let host = swarm.manager();
    host.swarm(&["service", "scale", "--detach", "web=3"])
        .unwrap();
    let mut later = swarm.until_tasks(3).unwrap();
    later.retain(|task| tasks.iter().all(|earlier| earlier.pid != task.pid));
    expect(&later[0].netns(), &outside, true);
    offload(host.netns(), "eth0", "tso on").unwrap();
    expect(&from.netns, &to, false);
}

/// The replies come from a task of one node through the other to the client. There they must not
/// stay marked as a tunnel's.
#[test]
fn long_responses_of_a_published_port_arrive_complete_over_short_frames() {
    let swarm = Swarm::up(2).unwrap();
    swarm.lab.shorten_frames().unwrap();
    let (port, target) = PORTS;
    let publish = format!("{port}:{target}");
    let flags = ["--detach", "--publish", &publish];
    let task = swarm.create("long", 1, &flags).unwrap().remove(0);
    super::underlay::rely_on_icmp(&task.netns());
    let any = (Ipv4Addr::UNSPECIFIED, target);
    let listen = || Ok(TcpListener::bind(any)?);
    let listener = task.netns().run(listen).unwrap();
    // Each of 251 bytes differs from its neighbours, and each such row from the next ones.
    let content: Vec<u8> = (0..LONG)
        .map(|at| (at / 251 + at % 251).to_le_bytes()[0])
        .collect();
    let client = swarm.lab.client();
    thread::scope(|scope| {
        scope.spawn(|| {
            for stream in listener.incoming().take(4) {
                stream.unwrap().write_all(&content).unwrap();
            }
        });
        for host in swarm.lab.hosts() {
            let server = SocketAddr::from((host.ip(), port));
            let before = decapsulated(host);
            assert!(download(&client, server) == content, "{}", host.name());
            // GRO coalesces the replies, and the client acknowledges fewer still.
            let (packets, frames) = (decapsulated(host) - before, LONG as u64 / 1398);
            assert!(
                host.name() == format!("host{}", task.host) || packets < frames / 2,
                "{packets} packets of {frames} frames"
            );
            let narrow = format!("route add {} dev eth0 mtu lock 1000", swarm.lab.client_ip());
            ip_in(host.netns(), &narrow);
            assert!(download(&client, server) == content, "{}", host.name());
        }
    });
}

/// Sends ten datagrams in one call, as QUIC stacks do, and a single one behind them. Returns the
/// source that the receiver sees.
fn burst(from: &UdpSocket, to: SocketAddr, receiver: &UdpSocket) -> anyhow::Result<SocketAddr> {
    const SEGMENT: u16 = 1200;
    let datagrams: Vec<_> = (0..=10).map(|number| [number; SEGMENT as usize]).collect();
    setsockopt(from, UdpGsoSegment, &SEGMENT.into())?;
    from.send_to(datagrams[..10].as_flattened(), to)?;
    from.send_to(&datagrams[10], to)?;

    receiver.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    let mut buffer = vec![0; 20_000];
    let mut source = to;
    for (number, expected) in datagrams.iter().enumerate() {
        let (len, sender) =
            (receiver.recv_from(&mut buffer)).context(format!("{number} to {to}"))?;
        ensure!(buffer[..len] == *expected, "{number} to {to}: {len} bytes");
        source = sender;
    }
    Ok(source)
}

#[test]
fn udp_bursts_cross_veths_to_a_task_a_vip_and_a_published_port() -> anyhow::Result<()> {
    let swarm = Swarm::up(2)?;
    swarm.run("network create --driver=overlay app")?;
    let flags = "--network=app --publish=443:443/udp --health-cmd=true --health-interval=1s";
    let far = swarm.start("far", 2, flags)?;
    let near = swarm.start("near", 1, "--network=app")?;
    let address = far.on_app()?.address;
    let vip = near.resolve("far")?[0];
    until_page(&near.netns(), (vip, 80))?;

    let bind = |netns: &Netns, port| netns.run(|| Ok(UdpSocket::bind(("0.0.0.0", port))?));
    let server = bind(&far.netns(), 443)?;
    for (place, to) in [
        (near.netns(), address),
        (near.netns(), vip),
        (swarm.lab.client(), swarm.lab.host(1).ip()),
    ] {
        let client = bind(&place, 0)?;
        let source = burst(&client, (to, 443).into(), &server)?;
        assert_eq!(burst(&server, source, &client)?, (to, 443).into());
    }

    // Segments that do not fit the tunnel teach their sender the path MTU.
    let client = bind(&swarm.lab.client(), 0)?;
    client.connect((swarm.lab.host(1).ip(), 443))?;
    client.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    setsockopt(&client, UdpGsoSegment, &1452)?;
    client.send(&[0; 2 * 1452])?;
    let error = client.recv(&mut [0]).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(nix::libc::EMSGSIZE));
    Ok(())
}

/// Everything that a server sends until it ends the connection.
fn download(client: &Netns, server: SocketAddr) -> Vec<u8> {
    let connect = || Ok(TcpStream::connect_timeout(&server, CONVERGE_TIMEOUT)?);
    let opened = || client.run(connect);
    let mut stream = wait::until("the published port", CONVERGE_TIMEOUT, opened).unwrap();
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    let mut received = Vec::with_capacity(LONG);
    stream.read_to_end(&mut received).unwrap();
    received
}

fn ip_in(netns: &Netns, words: &str) {
    run(netns.command("ip").args(words.split(' '))).unwrap();
}

#[test]
fn a_task_may_have_a_tunnel_of_its_own() {
    let swarm = Swarm::up(2).unwrap();
    through_own_tunnel(&swarm.create_web(2).unwrap(), LONG as u64);
}

#[test]
fn a_task_forwards_long_transfers() {
    let swarm = Swarm::up(2).unwrap();
    swarm.lab.shorten_frames().unwrap();
    through_a_router(&swarm.create_web(3).unwrap(), LONG as u64);
}

#[test]
fn between_public_nodes_a_task_has_a_tunnel_of_its_own_and_forwards_long_transfers() {
    let lab = Lab::start(&Plan::from_environment(2).unwrap().public()).unwrap();
    let swarm = Swarm::on(lab).unwrap();
    let tasks = swarm.create_web(3).unwrap();
    through_own_tunnel(&tasks, 10_000_000);
    through_a_router(&tasks, 10_000_000);

    for task in &tasks {
        let features = run(task.netns().command("ethtool").args(["-k", "eth0"])).unwrap();
        assert!(
            features.contains("tx-udp_tnl-segmentation: off"),
            "{features}"
        );
        assert!(
            features.contains("tcp-segmentation-offload: on"),
            "{features}"
        );
    }
}

/// As in Docker in Docker and Kubernetes in a container.
fn through_own_tunnel(tasks: &[Task], bytes: u64) {
    let ends = [on(tasks, 1), on(tasks, 2)].map(|task| task.on_app().unwrap());
    let inner = [
        Ipv4Addr::new(192, 168, 77, 1),
        Ipv4Addr::new(192, 168, 77, 2),
    ];
    for (place, other, address) in [
        (&ends[0], &ends[1], inner[0]),
        (&ends[1], &ends[0], inner[1]),
    ] {
        let (own, other) = (place.address, other.address);
        for words in [
            &format!("link add inner type vxlan id 7 dstport 8472 local {own} remote {other}"),
            "link set inner mtu 1320 up",
            &format!("addr add {address}/24 dev inner"),
        ] {
            ip_in(&place.netns, words);
        }
    }
    let [one, two] = [0, 1].map(|end| Endpoint {
        netns: ends[end].netns.clone(),
        address: inner[end],
    });
    wait::until("the tunnel to carry packets", CONVERGE_TIMEOUT, || {
        bulk(&one.netns, &two, 1)
    })
    .unwrap();
    for (from, to) in [(&one, &two), (&two, &one)] {
        bulk(&from.netns, to, bytes).unwrap();
    }
}

/// What the kernel has merged still counts as inside of a tunnel when a task sends it on.
fn through_a_router(tasks: &[Task], bytes: u64) {
    let count = |host| tasks.iter().filter(|task| task.host == host).count();
    let crowded = if count(1) == 2 { 1 } else { 2 };
    let router = on(tasks, 3 - crowded).on_app().unwrap();
    let mut ends = tasks.iter().filter(|task| task.host == crowded);
    let [from, to] = [(); 2].map(|()| ends.next().unwrap().on_app().unwrap());
    let rules = format!(
        "add table ip nat; \
         add chain ip nat in {{ type nat hook prerouting priority -100; }}; \
         add chain ip nat out {{ type nat hook postrouting priority 100; }}; \
         add rule ip nat in ip saddr {} dnat to {}; \
         add rule ip nat out ip daddr {} masquerade",
        from.address, to.address, to.address
    );
    run(router.netns.command("nft").arg(&rules)).unwrap();
    let forward = ["-w", "net.ipv4.ip_forward=1"];
    run(router.netns.command("sysctl").args(forward)).unwrap();
    bulk_through(&from.netns, router.address, &to, bytes).unwrap();
}

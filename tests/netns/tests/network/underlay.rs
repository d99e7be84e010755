//! Hosts on networks that are not the lab's plain one: several interfaces, a VPN, a NAT, addresses
//! that move.

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    thread,
};

use anyhow::{Context as _, ensure};
use swarm_abi::conntrack::tcp_window::is_in_window;
use swarm_testkit::{
    connection::{at, connect_from, listen, next_numbers},
    lab::{Host, Lab, Plan},
    netns::{Netns, shorten_frames},
    traffic::{Endpoint, bulk, seen_source},
    tunnel, wait,
};
use swarm_tests_bpf::raw::send_frame;
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Page, Swarm, Task, page};
use swarm_tests_packets::packet::{self, ACK, Body, FIN, Ip, RST, SYN};

use crate::refusal;

/// The second network of host 1, with a router on it that leads to all other hosts.
const SECOND: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const OFFICE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 9);
const INTERNET: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
/// A bridge on host 1 for containers that the swarm knows nothing of.
const BRIDGE: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 1);

pub(crate) fn ip(netns: &Netns, words: &str) {
    let mut ip = netns.command("ip");
    swarm_testkit::netns::run(ip.args(words.split(' '))).unwrap();
}

/// Waits until a machine gets the published page from an address.
pub(crate) fn until_page(from: &Netns, address: Ipv4Addr) -> Page {
    let server = SocketAddr::from((address, PUBLISHED));
    let what = format!("{server} to serve the page");
    wait::until(&what, CONVERGE_TIMEOUT, || from.run(|| page(server))).unwrap()
}

/// Gives a host the interface `eth1` with the default route.
fn add_second_network(host: &Host, office: &Netns) {
    let other = office.path().display();
    let host = host.netns();
    ip(
        host,
        &format!("link add eth1 type veth peer name eth0 netns {other}"),
    );
    ip(host, &format!("addr add {SECOND}/24 dev eth1"));
    ip(host, "link set eth1 up");
    ip(office, &format!("addr add {OFFICE}/24 dev eth0"));
    ip(office, "link set eth0 up");
    ip(
        host,
        &format!("route replace default via {OFFICE} dev eth1"),
    );
}

#[test]
fn tasks_and_clients_use_every_network_of_a_host() {
    let swarm = Swarm::up(2).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let one = swarm.lab.host(1);
    let (_, office) = swarm.lab.namespace("office").unwrap();
    ip(&office, &format!("addr add {INTERNET}/32 dev lo"));
    let internet = Endpoint {
        netns: office.clone(),
        address: INTERNET,
    };
    let task = tasks.iter().find(|task| task.host == 1).unwrap();
    // `netplan apply` and the like recreate an interface.
    for _ in 0..2 {
        add_second_network(one, &office);
        let page = until_page(&office, SECOND);
        assert_eq!(page.client, OFFICE.to_string());
        let seen = seen_source(&task.netns(), &internet).unwrap();
        assert_eq!(seen.ip(), IpAddr::V4(SECOND));
        // The programs need forwarding on one interface, and this turns it off on all.
        for setting in ["net.ipv4.ip_forward=1", "net.ipv4.ip_forward=0"] {
            one.exec("sysctl", &["-w", setting]).unwrap();
        }
        until_page(&office, SECOND);
        ip(one.netns(), "link delete eth1");
    }
    through_a_narrow_interface(one, &office, &task.netns());
    from_a_local_bridge(&swarm);
    to_every_node(&swarm);
}

/// The other end allows segments that do not fit, as if it were beyond a router.
fn through_a_narrow_interface(host: &Host, office: &Netns, task: &Netns) {
    add_second_network(host, office);
    for (end, interface) in [(host.netns(), "eth1"), (office, "eth0")] {
        ip(end, &format!("link set {interface} mtu 1300"));
        shorten_frames(end, interface).unwrap();
    }
    ip(
        office,
        &format!("route add {SECOND}/32 dev eth0 advmss 1410"),
    );
    let internet = Endpoint {
        netns: office.clone(),
        address: INTERNET,
    };
    rely_on_icmp(task);
    bulk(task, &internet, 1_000_000).unwrap();
    ip(host.netns(), "link delete eth1");
}

/// Keeps TCP from trying shorter segments by itself, so that it stalls without an ICMP error.
pub(super) fn rely_on_icmp(task: &Netns) {
    let turn_off = || Ok(std::fs::write("/proc/sys/net/ipv4/tcp_mtu_probing", "0")?);
    task.run(turn_off).unwrap();
}

fn from_a_local_bridge(swarm: &Swarm) {
    let host = swarm.lab.host(1);
    let (_, container) = swarm.lab.namespace("box").unwrap();
    let other = container.path().display();
    ip(host.netns(), "link add bridge0 type bridge forward_delay 0");
    ip(host.netns(), &format!("addr add {BRIDGE}/24 dev bridge0"));
    ip(host.netns(), "link set bridge0 up");
    ip(
        host.netns(),
        &format!("link add box0 type veth peer name eth0 netns {other}"),
    );
    ip(host.netns(), "link set box0 master bridge0 up");
    ip(&container, "addr add 172.30.0.2/24 dev eth0");
    ip(&container, "link set eth0 up");
    ip(&container, &format!("route add default via {BRIDGE}"));
    for address in [BRIDGE, host.ip()] {
        let responders: BTreeSet<_> = (0..20)
            .map(|_| until_page(&container, address).hostname)
            .collect();
        assert_eq!(responders.len(), 2, "{address} reached only {responders:?}");
    }
}

/// A name that stands for all nodes works in every task, wherever it runs.
fn to_every_node(swarm: &Swarm) {
    for task in swarm.tasks().unwrap() {
        for host in swarm.lab.hosts() {
            let server = SocketAddr::from((host.ip(), PUBLISHED));
            for _ in 0..8 {
                let page = task.netns().run(|| page(server));
                page.with_context(|| format!("{task:?} asks {server}"))
                    .unwrap();
            }
        }
        let own = swarm.lab.host(task.host);
        let process = Endpoint {
            netns: own.netns().clone(),
            address: own.ip(),
        };
        seen_source(&task.netns(), &process).unwrap();
    }
}

/// The port that leads to a server of the test inside the task.
const ECHO: u16 = 8081;

/// Sends back what each connection brings, until the process ends.
fn echo_in(task: &Netns) {
    let listener = task.run(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 81))?));
    let listener = listener.unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
}

fn connect(to: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, CONVERGE_TIMEOUT)?;
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    Ok(stream)
}

fn exchange(mut stream: &TcpStream) -> anyhow::Result<()> {
    let mut heard = [0];
    stream.write_all(b"x")?;
    stream.read_exact(&mut heard)?;
    ensure!(heard == *b"x", "heard {heard:?}");
    Ok(())
}

#[test]
fn no_connection_is_lost_when_an_address_moves_to_another_host() {
    let swarm = Swarm::up(2).unwrap();
    let publish = format!("{ECHO}:81");
    // The server is started after the task.
    let flags = ["--detach", "--publish", &publish];
    let tasks = swarm.create("echo", 1, &flags).unwrap();
    echo_in(&tasks[0].netns());
    let client = swarm.lab.client();
    let [a, b, c, _] = swarm.lab.client_ip().octets();
    let moving = Ipv4Addr::new(a, b, c, 100);
    move_to(&swarm, 1, moving);
    let to = SocketAddr::from((moving, ECHO));
    // The second host learns of the task a little later than the first.
    for at in [to, (swarm.lab.host(2).ip(), ECHO).into()] {
        wait::until("the port to be served", CONVERGE_TIMEOUT, || {
            client.run(|| exchange(&connect(at)?))
        })
        .unwrap();
    }

    let lasting = client.run(|| connect(to)).unwrap();
    let (done, opened) = (AtomicBool::new(false), AtomicU32::new(0));
    thread::scope(|scope| {
        let opening = scope.spawn(|| {
            client.run(|| {
                while !done.load(Ordering::Relaxed) {
                    exchange(&connect(to)?)?;
                    opened.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            })
        });
        let moved = [2, 1, 2, 1].into_iter().try_for_each(|host| {
            move_to(&swarm, host, moving);
            exchange(&lasting).context("the lasting connection")?;
            let enough = opened.load(Ordering::Relaxed) + 20;
            wait::until_true("new connections", CONVERGE_TIMEOUT * 2, || {
                opened.load(Ordering::Relaxed) > enough || opening.is_finished()
            })
        });
        done.store(true, Ordering::Relaxed);
        let all_served: anyhow::Result<()> = opening.join().unwrap();
        all_served.unwrap();
        moved.unwrap();
    });
}

#[test]
fn a_moving_address_takes_connections_along_that_began_when_the_service_had_other_tasks() {
    let swarm = Swarm::up(3).unwrap();
    let publish = format!("--publish={ECHO}:81");
    let first = swarm.create("echo", 3, &["--detach", &publish]).unwrap();
    serve(&swarm, &first, 3);
    let [a, b, c, _] = swarm.lab.client_ip().octets();
    let moving = Ipv4Addr::new(a, b, c, 100);
    move_to(&swarm, 1, moving);
    let open = |_| {
        swarm
            .lab
            .client()
            .run(|| connect((moving, ECHO).into()))
            .unwrap()
    };
    let lasting: Vec<TcpStream> = (0..60).map(open).collect();
    swarm
        .manager()
        .swarm(&["service", "scale", "--detach", "echo=7"])
        .unwrap();
    let mut added = swarm.until_tasks(7).unwrap();
    added.retain(|task| !first.contains(task));
    serve(&swarm, &added, 7);
    for host in [2, 1, 2] {
        move_to(&swarm, host, moving);
        let lost = lasting.iter().filter(|stream| exchange(stream).is_err());
        assert_eq!(lost.count(), 0, "on host {host}");
    }
}

/// Each host prefers its own tasks, so the flow of one connection is wrong for another.
#[test]
fn neither_old_flows_nor_forged_ones_capture_the_connections_of_a_moving_address() {
    const FAR: u32 = 1 << 31;
    /// A flow whose number is so far behind a connection's has that one in its window.
    const NEAR: u32 = 1 << 20;
    let swarm = Swarm::up(2).unwrap();
    let publish = format!("--publish={ECHO}:81");
    let flags = ["--detach", &publish, "--label=swarm.traffic.prefer=local"];
    serve(&swarm, &swarm.create("echo", 2, &flags).unwrap(), 2);
    let (client, [a, b, c, d]) = (swarm.lab.client(), swarm.lab.client_ip().octets());
    let moving = [a, b, c, 100];
    let go = |host| move_to(&swarm, host, moving.into());
    let open = |port| client.run(|| connect_from(port, at(moving, ECHO))).unwrap();
    for (port, closed_on) in [(5000, None), (5001, Some(1)), (5002, Some(2))] {
        go(1);
        let mut earlier = open(port);
        go(closed_on.unwrap_or(1));
        earlier.write_all(b"x").unwrap();
        earlier.peek(&mut [0]).unwrap();
        let (_, old) = next_numbers(&earlier).unwrap();
        // With unread data it is reset, and its port is free. Without a route the peer does not
        // learn of that.
        let (kind, device) = closed_on.map_or(("blackhole", ""), |_| ("unicast", " dev eth0"));
        ip(
            &client,
            &format!("route add {kind} {a}.{b}.{c}.100{device}"),
        );
        drop(earlier);
        ip(&client, &format!("route del {a}.{b}.{c}.100"));
        go(2);
        let later = open(port);
        leave_window(&later, old);
        go(1);
        exchange(&later).unwrap();
    }
    // A SYN+ACK may be for the host's own stack, whose flows have a window from the start.
    let flags = [SYN, SYN | ACK, ACK, FIN | ACK, RST | ACK];
    for (port, flags) in (5003..).zip(flags) {
        go(1);
        let victim = open(port);
        let (seq, acked) = next_numbers(&victim).unwrap();
        let forged = Ip {
            seq: seq.wrapping_sub(FAR),
            acked: acked.wrapping_sub(if flags == SYN | ACK { FAR } else { NEAR }),
            ..packet::ip([a, b, c, d], moving, Body::Tcp(port, ECHO, flags))
        };
        for host in [1, 2] {
            let frame = packet::ethernet(go(host), [2; 6], 0x0800, &forged.bytes());
            send_frame(&client, "eth0", &frame).unwrap();
        }
        exchange(&victim)
            .with_context(|| format!("flags {flags}"))
            .unwrap();
    }
}

/// One connection in 1,000 begins in the window of an earlier one, and no node can tell the two
/// apart. Exchanges data until it has left that window.
fn leave_window(mut stream: &TcpStream, old: u32) {
    let mut data = [0; 1 << 14];
    while is_in_window(next_numbers(stream).unwrap().1, old) {
        stream.write_all(&data).unwrap();
        stream.read_exact(&mut data).unwrap();
    }
}

#[test]
fn a_task_reaches_its_silent_client_after_the_host_with_the_address_was_lost() {
    let swarm = Swarm::up_with_defaults(3, 1).unwrap();
    let publish = format!("--publish={ECHO}:81");
    let place = format!("--constraint=node.hostname=={}", swarm.lab.host(3).name());
    let tasks = swarm
        .create("echo", 1, &["--detach", &publish, &place])
        .unwrap();
    let listener = listen(&tasks[0].netns(), 81).unwrap();
    serve(&swarm, &[], 1);
    let [a, b, c, _] = swarm.lab.client_ip().octets();
    let moving = Ipv4Addr::new(a, b, c, 100);
    move_to(&swarm, 2, moving);
    let mut client = swarm
        .lab
        .client()
        .run(|| connect((moving, ECHO).into()))
        .unwrap();
    let (mut server, _) = listener.accept().unwrap();
    ip(swarm.lab.host(2).netns(), "link set eth0 down");
    move_to(&swarm, 1, moving);
    server.write_all(b"x").unwrap();
    client.read_exact(&mut [0]).unwrap();
    client.write_all(b"x").unwrap();
    server.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    server.read_exact(&mut [0]).unwrap();
}

/// Starts servers in these tasks, and waits until the published port has so many backends on every
/// host.
fn serve(swarm: &Swarm, tasks: &[Task], backends: usize) {
    for task in tasks {
        echo_in(&task.netns());
    }
    let all = format!(" {0}/{0} ", swarm.tasks().unwrap().len());
    let run = || {
        swarm
            .manager()
            .swarm(&["service", "ls"])
            .is_ok_and(|table| table.contains(&all))
    };
    wait::until_true("all tasks to serve", CONVERGE_TIMEOUT, run).unwrap();
    for host in swarm.lab.hosts() {
        wait::until("the backends", CONVERGE_TIMEOUT, || {
            let maps = host.datapath(&["show"])?;
            ensure!(
                maps.contains(&format!("backends {backends}\naddress ports")),
                "{maps}"
            );
            Ok(())
        })
        .unwrap();
    }
}

/// What keepalived does: the address leaves one host, comes to the other one, and a gratuitous ARP
/// announces its MAC address to the neighbours. Returns that address.
fn move_to(swarm: &Swarm, host: usize, address: Ipv4Addr) -> [u8; 6] {
    let (to, from) = (swarm.lab.host(host), swarm.lab.host(3 - host));
    if from
        .exec("ip", &["addr", "show", "dev", "eth0"])
        .unwrap()
        .contains(&address.to_string())
    {
        ip(from.netns(), &format!("addr del {address}/24 dev eth0"));
    }
    ip(to.netns(), &format!("addr replace {address}/24 dev eth0"));
    // A host of the lab has a network of its own, but reads the `/sys` of this machine.
    let link = to.exec("ip", &["-o", "link", "show", "dev", "eth0"]);
    let link = link.unwrap();
    let (_, after) = link.split_once("link/ether ").unwrap();
    let mac = after.split(' ').next().unwrap();
    let words = format!("neigh replace {address} lladdr {mac} nud reachable dev eth0");
    ip(&swarm.lab.client(), &words);
    std::array::from_fn(|octet| u8::from_str_radix(&mac[3 * octet..][..2], 16).unwrap())
}

#[test]
fn nodes_meet_through_a_vpn_without_ethernet() {
    const ENDS: [&str; 2] = ["10.99.0.1", "10.99.0.2"];
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    tunnel::connect("vpn0", lab.host(1).netns(), lab.host(2).netns()).unwrap();
    for (host, end) in lab.hosts().iter().zip(ENDS) {
        ip(host.netns(), &format!("addr add {end}/24 dev vpn0"));
        ip(host.netns(), "link set vpn0 up mtu 1420");
    }
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let swarm = Swarm { lab };
    let (one, two) = (swarm.lab.host(1), swarm.lab.host(2));
    // A path on which nothing would be left for tasks is refused, and leaves nothing behind.
    ip(one.netns(), "link add narrow0 type veth peer name narrow1");
    ip(one.netns(), "addr add 10.98.0.1/24 dev narrow0");
    ip(one.netns(), "link set narrow0 up mtu 400");
    let narrow = refusal(one, &["swarm", "init", "--advertise-addr", "10.98.0.1"]);
    assert!(narrow.contains("has an MTU of 400"), "{narrow}");

    one.swarm(&["swarm", "init", "--advertise-addr", "vpn0"])
        .unwrap();
    let token = swarm.worker_token().unwrap();
    let manager = format!("{}:2377", ENDS[0]);
    two.swarm(&["swarm", "join", "--token", &token, &manager])
        .unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let (here, there) = (tasks[0].on_app().unwrap(), tasks[1].on_app().unwrap());
    let address = there.address.to_string();
    wait::until("the overlay to carry packets", CONVERGE_TIMEOUT, || {
        tasks[0].exec(&["ping", "-c", "1", "-W", "1", &address])
    })
    .unwrap();
    for (from, to) in [(&here, &there), (&there, &here)] {
        bulk(&from.netns, to, 16 << 20).unwrap();
    }
    // Clients come through Ethernet, and reach tasks on both sides of the VPN.
    swarm.until_served().unwrap();
    let responders: BTreeSet<_> = (0..20)
        .map(|_| swarm.page_from_outside(1).unwrap().hostname)
        .collect();
    assert_eq!(responders.len(), 2, "host 1 reached only {responders:?}");
}

#[test]
fn a_host_behind_a_nat_and_a_narrow_path_takes_part() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let [a, b, c, _] = lab.client_ip().octets();
    let public = Ipv4Addr::new(a, b, c, 50);
    behind_nat(&lab, public);
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let swarm = Swarm { lab };
    let (one, two) = (swarm.lab.host(1), swarm.lab.host(2));
    let first = one.ip().to_string();
    one.swarm(&["swarm", "init", "--advertise-addr", &first])
        .unwrap();
    let token = swarm.worker_token().unwrap();
    let (manager, known) = (swarm.manager_address(), public.to_string());
    let join = ["swarm", "join", "--token", &token];
    two.swarm(&[&join[..], &["--advertise-addr", &known, &manager]].concat())
        .unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let (here, there) = (tasks[0].on_app().unwrap(), tasks[1].on_app().unwrap());
    let address = there.address.to_string();
    wait::until("the overlay to carry packets", CONVERGE_TIMEOUT, || {
        tasks[0].exec(&["ping", "-c", "1", "-W", "1", &address])
    })
    .unwrap();
    for (from, to) in [(&here, &there), (&there, &here)] {
        bulk(&from.netns, to, 4 << 20).unwrap();
    }
    until_page(&swarm.lab.client(), public);
}

/// Puts a router before host 2, whose own address no other host can use from then on. The path
/// behind the router is narrower than any host's interface.
fn behind_nat(lab: &Lab, public: Ipv4Addr) {
    let (_, router) = lab.namespace("nat").unwrap();
    let host = lab.host(2);
    let outside = router.path().display();
    // The host's cable to the switch becomes the router's.
    ip(host.netns(), &format!("link set eth0 netns {outside}"));
    ip(&router, &format!("addr add {public}/24 dev eth0"));
    ip(&router, "link set eth0 up");
    ip(
        host.netns(),
        &format!("link add eth0 type veth peer name inside netns {outside}"),
    );
    ip(host.netns(), "addr add 192.168.50.2/24 dev eth0");
    ip(host.netns(), "link set eth0 up mtu 1400");
    ip(&router, "addr add 192.168.50.1/24 dev inside");
    ip(&router, "link set inside up mtu 1400");
    ip(host.netns(), "route add default via 192.168.50.1");
    let rules = format!(
        "add table ip nat; \
         add chain ip nat in {{ type nat hook prerouting priority -100; }}; \
         add chain ip nat out {{ type nat hook postrouting priority 100; }}; \
         add rule ip nat in ip daddr {public} dnat to 192.168.50.2; \
         add rule ip nat out ip saddr 192.168.50.2 snat to {public}"
    );
    let run = |program: &str, words: &[&str]| {
        let mut command = router.command(program);
        swarm_testkit::netns::run(command.args(words)).unwrap();
    };
    run("sysctl", &["-w", "net.ipv4.ip_forward=1"]);
    run("nft", &[&rules]);
}

//! The local networks and published ports of standalone containers, with Docker's client. The test
//! opens its own sockets in the containers' namespaces.

use std::{
    net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::{
    connection::{Connection, DEADLINE, echo, listen},
    http,
    lab::{Host, Lab, Plan},
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// The port on which the test listens in a container.
const PORT: u16 = 81;
/// How long a connection that must not succeed is tried.
const ATTEMPT: Duration = Duration::from_millis(300);
const LOCALHOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
const HOST_GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);

/// A running container, with a TCP listener and a UDP echo on [`PORT`].
pub(super) struct Container {
    pub(super) netns: Netns,
    listener: TcpListener,
}

fn start() -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    lab
}

fn try_docker(lab: &Lab, line: &str) -> anyhow::Result<String> {
    let line = line.replace("IMAGE", &lab.web_image());
    let words: Vec<&str> = line.split_whitespace().collect();
    Ok(lab.host(1).docker(&words)?.trim().to_owned())
}

#[track_caller]
pub(super) fn docker(lab: &Lab, line: &str) -> String {
    match try_docker(lab, line) {
        Ok(text) => text,
        Err(error) => panic!("{error:#}\n{}", lab.host(1).log_tail()),
    }
}

#[track_caller]
pub(super) fn refused(lab: &Lab, line: &str, expected: &str) {
    let text = format!("{:#}", try_docker(lab, line).unwrap_err());
    assert!(text.contains(expected), "{text}");
}

#[track_caller]
pub(super) fn container(lab: &Lab, name: &str, flags: &str) -> Container {
    docker(lab, &format!("run -d --name {name} {flags} IMAGE"));
    let pid = docker(lab, &format!("inspect -f {{{{.State.Pid}}}} {name}"));
    let netns = Netns::of_process(pid.parse().unwrap());
    echo(&netns, PORT).unwrap();
    let listener = listen(&netns, PORT).unwrap();
    Container { netns, listener }
}

fn at(address: impl Into<Ipv4Addr>, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(address.into(), port)
}

/// A working connection, and the client's address as the server sees it.
#[track_caller]
fn open(from: &Netns, to: SocketAddrV4, listener: &TcpListener) -> (Connection, String) {
    let mut connection = Connection::open(from, 0, to, listener).unwrap();
    connection.check(1).unwrap();
    let client = connection.server.peer_addr().unwrap().ip().to_string();
    (connection, client)
}

fn reaches(from: &Netns, to: SocketAddrV4) -> bool {
    let connected = from.run(|| Ok(TcpStream::connect_timeout(&to.into(), ATTEMPT)?));
    connected.is_ok()
}

/// A UDP socket that is bound to `source` and connected to an echo.
fn datagrams(from: &Netns, source: Ipv4Addr, to: SocketAddrV4) -> UdpSocket {
    let socket = from.run(|| {
        let socket = UdpSocket::bind((source, 0))?;
        socket.connect(to)?;
        Ok(socket)
    });
    let socket = socket.unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket
}

/// The datagram is longer than the MTU.
#[track_caller]
fn assert_echoes(socket: &UdpSocket) {
    socket.send(&[7; 3000]).unwrap();
    assert_eq!(socket.recv(&mut [0; 4000]).unwrap(), 3000);
}

/// The last line of a lookup inside a container; empty if it fails.
fn lookup(lab: &Lab, container: &str, query: &str) -> String {
    let text = try_docker(lab, &format!("exec {container} nslookup {query}")).unwrap_or_default();
    let last = text.lines().last().unwrap_or_default();
    last.rsplit(' ').next().unwrap_or_default().to_owned()
}

fn address_of(lab: &Lab, container: &str, name: &str) -> String {
    lookup(lab, container, &format!("-type=a {name}"))
}

/// The names of our interfaces on a host, with `veth` for those of containers.
fn interfaces(host: &Host) -> Vec<String> {
    let text = host.exec("ip", &["-brief", "link"]).unwrap();
    let names = text
        .lines()
        .filter_map(|line| line.split(['@', ' ']).next());
    let ours = names.filter(|name| name.starts_with("sw"));
    let name = |name: &str| if name.len() == 13 { "veth" } else { name }.to_owned();
    let mut names: Vec<String> = ours.map(name).collect();
    names.sort();
    names
}

#[test]
fn containers_reach_their_own_networks_the_host_and_the_outside_and_nothing_else() {
    let lab = start();
    let (host, outside) = (lab.host(1).netns(), lab.client());
    docker(&lab, "network create front");
    docker(
        &lab,
        "network create --internal --subnet 10.9.0.0/24 --gateway 10.9.0.254 back",
    );
    let plain = container(&lab, "plain", "");
    let web = container(
        &lab,
        "web",
        "--network front --network-alias www --hostname h",
    );
    let mac = "02:00:00:00:00:07";
    let db = container(
        &lab,
        "db",
        &format!("--network back --ip 10.9.0.7 --mac-address {mac}"),
    );
    let addresses = [[172, 17, 0, 2], [172, 18, 0, 2], [10, 9, 0, 7]].map(|it| at(it, PORT));
    let gateways = [[172, 17, 0, 1], [172, 18, 0, 1], [10, 9, 0, 254]].map(|it| at(it, PORT));
    let (on_host, far) = (listen(host, PORT).unwrap(), listen(&outside, PORT).unwrap());
    echo(host, PORT).unwrap();
    for (index, own) in [&plain, &web, &db].into_iter().enumerate() {
        let (address, gateway) = (addresses[index], gateways[index]);
        assert_eq!(
            open(host, address, &own.listener).1,
            gateway.ip().to_string()
        );
        assert_eq!(
            open(&own.netns, gateway, &on_host).1,
            address.ip().to_string()
        );
        assert_echoes(&datagrams(host, Ipv4Addr::UNSPECIFIED, address));
        assert_echoes(&datagrams(&own.netns, Ipv4Addr::UNSPECIFIED, gateway));
        assert!(
            !reaches(&own.netns, addresses[(index + 1) % 3]),
            "{address}"
        );
    }
    let (_, client) = open(&web.netns, at(lab.client_ip(), PORT), &far);
    assert_eq!(client, lab.host(1).ip().to_string());
    echo(&outside, PORT).unwrap();
    let any = Ipv4Addr::UNSPECIFIED;
    assert_echoes(&datagrams(&web.netns, any, at(lab.client_ip(), PORT)));
    open(&web.netns, at(HOST_GATEWAY, PORT), &on_host);
    run(db
        .netns
        .command("ip")
        .args("route add default via 10.9.0.254".split(' ')))
    .unwrap();
    assert!(!reaches(&db.netns, at(lab.client_ip(), PORT)));
    assert!(!reaches(&db.netns, at(lab.host(1).ip(), PORT)));
    assert!(docker(&lab, "exec db ip link").contains(mac));

    let (mut outbound, _) = open(&web.netns, at(lab.client_ip(), PORT), &far);
    docker(&lab, "network connect --link db:sql back web");
    let (mut inner, _) = open(&web.netns, addresses[2], &db.listener);
    assert_names(&lab);
    outbound.check(2).unwrap();
    let flows = lab.host(1).datapath(&["flows"]).unwrap();
    assert!(flows.contains(" web"), "{flows}");
    refused(
        &lab,
        "network rm front",
        "has active endpoints (name:\"web\"",
    );
    docker(&lab, "network disconnect front web");
    inner.check(2).unwrap();
    assert!(!reaches(&web.netns, at(lab.client_ip(), PORT)));
    docker(&lab, "network disconnect back web");
    assert_eq!(address_of(&lab, "db", "web"), "");
    assert!(!docker(&lab, "exec web ip link").contains("eth"));
    assert!(docker(&lab, "network prune -f").ends_with(":\nfront"));
    assert!(
        !lab.host(1)
            .exec("ip", &["route"])
            .unwrap()
            .contains("172.18.")
    );
}

/// `web` is on `front` and `back`, `db` on `back`, and `plain` on the default network.
fn assert_names(lab: &Lab) {
    let short_id = docker(lab, "ps -q -f name=web");
    for (client, name, expected) in [
        ("web", "www", "172.18.0.2"),
        ("web", "sql", "10.9.0.7"),
        ("web", "db.back", "10.9.0.7"),
        ("db", "h", "10.9.0.1"),
        ("db", &short_id, "10.9.0.1"),
        ("db", "www", ""),
        ("plain", "plain", ""),
    ] {
        assert_eq!(address_of(lab, client, name), expected, "{client}: {name}");
    }
    assert_eq!(lookup(lab, "web", "10.9.0.7"), "db.back");
    let hosts = docker(
        lab,
        "run --rm --link plain:old --entrypoint cat IMAGE /etc/hosts",
    );
    assert!(hosts.contains("172.17.0.2\told "), "{hosts}");
    let links = |mode| {
        docker(
            lab,
            &format!("run --rm --network {mode} --entrypoint ip IMAGE link"),
        )
    };
    assert!(links("host").contains("swlocal0"));
    assert!(!links("none").contains("eth0"));
}

#[test]
fn a_port_leads_to_its_container_at_its_addresses_and_is_given_to_no_other() {
    let lab = start();
    let (host, outside, ip) = (lab.host(1).netns(), lab.client(), lab.host(1).ip());
    docker(&lab, "network create other");
    let all = container(
        &lab,
        "all",
        "-p 8081:81 -p 8081:81/udp -p 80 -p 9000-9001:82",
    );
    let local = container(
        &lab,
        "local",
        "-p 127.0.0.1:8082:81 -p 127.0.0.1:8082:81/udp -p 127.0.0.1:8083:81",
    );
    let public = container(&lab, "public", &format!("--network other -p {ip}:8082:81"));
    assert_eq!(
        open(&outside, at(ip, 8081), &all.listener).1,
        lab.client_ip().to_string()
    );
    for (from, address) in [
        (host, LOCALHOST),
        (host, ip),
        (host, HOST_GATEWAY),
        (&all.netns, ip),
        (&local.netns, HOST_GATEWAY),
        (&public.netns, [172, 18, 0, 1].into()),
    ] {
        assert_eq!(open(from, at(address, 8081), &all.listener).1, "172.17.0.1");
        assert_echoes(&datagrams(from, Ipv4Addr::UNSPECIFIED, at(address, 8081)));
    }
    assert_echoes(&datagrams(&outside, Ipv4Addr::UNSPECIFIED, at(ip, 8081)));
    open(host, at(LOCALHOST, 8082), &local.listener);
    assert_echoes(&datagrams(host, LOCALHOST, at(LOCALHOST, 8082)));
    for from in [host, &outside, &all.netns] {
        open(from, at(ip, 8082), &public.listener);
        assert!(!reaches(from, at(ip, 8083)));
    }
    let chosen = docker(&lab, "port all 80/tcp");
    let chosen: u16 = chosen.rsplit(':').next().unwrap().parse().unwrap();
    wait::until_true("the page", CONVERGE_TIMEOUT, || {
        reaches(&outside, at(ip, chosen))
    })
    .unwrap();
    assert!(listen(host, chosen).is_err());

    let _process = listen(host, 8084).unwrap();
    for (flags, expected) in [
        (
            "-p 8085:80 -p 8081:80",
            "Bind for 0.0.0.0:8081 failed: port is already allocated",
        ),
        ("-p 8082:80", "port is already allocated"),
        ("-p 8084:80", "address already in use"),
        ("-p 192.0.2.99:8085:80", "cannot assign requested address"),
        (
            "-p [2001:db8::99]:8085:80",
            "cannot assign requested address",
        ),
        ("--network absent", "network absent not found"),
    ] {
        refused(&lab, &format!("run --rm {flags} IMAGE"), expected);
    }
    docker(&lab, "rm -f local");
    assert!(!reaches(host, at(LOCALHOST, 8083)));
    let next = container(&lab, "next", "-p 8085:81 -p 8083:81 -p 9000-9001:81");
    open(&outside, at(ip, 9001), &next.listener);
    open(host, at([172, 17, 0, 3], PORT), &next.listener);
    docker(&lab, "rm -f all public next");
    wait::until("the veths to go", CONVERGE_TIMEOUT, || {
        let left = interfaces(lab.host(1));
        ensure!(
            left == ["swhost0", "swhost1", "swlocal0", "swlocal1"],
            "{left:?}"
        );
        Ok(())
    })
    .unwrap();
    let maps = lab.host(1).datapath(&["show"]).unwrap();
    for empty in ["published (0)", "address ports (0)", "backends (0)"] {
        assert!(maps.contains(empty), "{maps}");
    }
}

#[test]
fn connections_survive_a_killed_agent_and_joining_and_leaving_a_swarm() {
    let lab = start();
    let (host, outside, ip) = (lab.host(1).netns().clone(), lab.client(), lab.host(1).ip());
    docker(&lab, "network create net");
    let server = container(
        &lab,
        "server",
        "--network net -p 8081:81 -p 127.0.0.1:8081:81/udp",
    );
    let client = container(&lab, "client", "--network net");
    let (on_host, far) = (
        listen(&host, PORT).unwrap(),
        listen(&outside, PORT).unwrap(),
    );
    let address = at([172, 18, 0, 2], PORT);
    let paths = [
        (&client.netns, address, &server.listener),
        (&client.netns, at(ip, 8081), &server.listener),
        (&client.netns, at(ip, PORT), &on_host),
        (&client.netns, at(HOST_GATEWAY, PORT), &on_host),
        (&client.netns, at(lab.client_ip(), PORT), &far),
        (&host, address, &server.listener),
        (&host, at(LOCALHOST, 8081), &server.listener),
        (&outside, at(ip, 8081), &server.listener),
    ];
    let socket = datagrams(&host, Ipv4Addr::UNSPECIFIED, at(LOCALHOST, 8081));
    let mut connections: Vec<Connection> = Vec::new();
    let mut check = |step: &str| {
        connections.extend(paths.map(|(from, to, listener)| open(from, to, listener).0));
        for connection in &mut connections {
            let checked = connection.check(2);
            assert!(checked.is_ok(), "{step}: {connection:?}: {checked:?}");
        }
        assert_echoes(&socket);
    };
    check("at first");
    let mut swarm = Swarm { lab };
    restart(&mut swarm.lab, &client, &mut check);

    docker(&swarm.lab, "swarm init");
    let image = swarm.lab.web_image();
    docker(
        &swarm.lab,
        &format!("service create -q --name web -p 8080:80 {image}"),
    );
    check("in a swarm");
    swarm.until_served().unwrap();
    let connect = || Ok(TcpStream::connect_timeout(&at(ip, 8080).into(), DEADLINE)?);
    client.netns.run(connect).unwrap();
    refused(
        &swarm.lab,
        "run --rm -p 8080:80 IMAGE",
        "port is already allocated",
    );
    restart(&mut swarm.lab, &client, &mut check);

    swarm.lab.host_mut(1).kill_agent().unwrap();
    std::fs::write(swarm.manager().state_dir().join("node.json"), "damaged").unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    refused(&swarm.lab, "run --rm IMAGE", "this node has not started");
    swarm.page_from_outside(1).unwrap();
    check("with a node that cannot start");

    docker(&swarm.lab, "swarm leave --force");
    check("after the swarm");
    docker(
        &swarm.lab,
        "run --rm --network net --entrypoint ping IMAGE -c 1 server",
    );
}

/// Kills the agent and starts the next one. Names resolve in between.
fn restart(lab: &mut Lab, client: &Container, check: &mut impl FnMut(&str)) {
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x06server\0\0\x01\0\x01";
    let resolves = || -> std::io::Result<bool> {
        let resolver = datagrams(&client.netns, LOCALHOST, at([127, 0, 0, 11], 53));
        let mut reply = [0; 512];
        resolver.send(QUERY)?;
        let length = resolver.recv(&mut reply)?;
        Ok(reply[..length].ends_with(&[172, 18, 0, 2]))
    };
    let both = || lab.host(1).standby_names().matches("client.net").count() == 2;
    wait::until_true("the names to be saved", CONVERGE_TIMEOUT, both).unwrap();
    lab.host_mut(1).kill_agent().unwrap();
    wait::until_true("the standby resolver", CONVERGE_TIMEOUT, || {
        resolves().unwrap_or(false)
    })
    .unwrap();
    check("without an agent");
    lab.host_mut(1).spawn_agent().unwrap();
    assert!(resolves().unwrap());
    check("with the next agent");
}

#[test]
fn a_static_address_is_kept_free_and_a_container_can_be_made_again_from_inspect() {
    let mut lab = start();
    for (name, subnet) in [("app", "10.8.0.0/24"), ("main", "10.9.0.0/24")] {
        docker(&lab, &format!("network create --subnet {subnet} {name}"));
    }
    let on_main = |lab: &Lab, name: &str| {
        let format = "{{.NetworkSettings.Networks.main.IPAddress}},\
                      {{.NetworkSettings.Networks.main.MacAddress}}";
        docker(lab, &format!("inspect -f {format} {name}"))
    };
    let host = |last: u8| format!("10.9.0.{last},02:42:0a:09:00:{last:02x}");
    docker(
        &lab,
        "create --name fixed --network main --ip 10.9.0.2 IMAGE",
    );
    docker(&lab, "run -d --name web --network main --network app IMAGE");
    assert_eq!(on_main(&lab, "web"), host(3));
    lab.host_mut(1).kill_agent().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();

    // As Watchtower does it, while another container takes the old address.
    let shown: Value = serde_json::from_str(&docker(&lab, "inspect web")).unwrap();
    let (mut request, networks) = (shown[0]["Config"].clone(), &shown[0]["NetworkSettings"]);
    request["HostConfig"] = shown[0]["HostConfig"].clone();
    request["NetworkingConfig"] = json!({"EndpointsConfig": {"app": networks["Networks"]["app"]}});
    let post = |path: &str, body: &Value| {
        let reply = http::request_unix("POST", &lab.host(1).socket(), path, &body.to_string());
        let reply = reply.unwrap();
        assert!(reply.status < 300, "{path}: {}", reply.text());
    };
    docker(&lab, "rm -f web");
    docker(&lab, "run -d --name other --network main IMAGE");
    post("/containers/create?name=web", &request);
    docker(&lab, "network disconnect -f app web");
    for name in ["app", "main"] {
        let body = json!({"Container": "web", "EndpointConfig": networks["Networks"][name]});
        post(&format!("/networks/{name}/connect"), &body);
    }
    docker(&lab, "start web fixed");
    let found = ["fixed", "other", "web"].map(|name| on_main(&lab, name));
    assert_eq!(found, [2, 3, 4].map(host));
    let routes = docker(&lab, "exec web ip route");
    assert!(routes.contains("default via 10.9.0.1 dev eth0"), "{routes}");
    docker(&lab, "rm -f fixed");
    docker(&lab, "run -d --name next --network main IMAGE");
    assert_eq!(on_main(&lab, "next"), host(2));
}

#[test]
fn a_stopped_container_keeps_the_identifier_of_its_network() {
    let mut lab = start();
    let id = docker(&lab, "network create app");
    let shown = |lab: &Lab| {
        let format = "{{.NetworkSettings.Networks.app.NetworkID}}";
        let found = docker(
            lab,
            &format!("ps -a -f network={id} --format {{{{.State}}}}"),
        );
        [docker(lab, &format!("inspect -f {format} web")), found]
    };
    docker(&lab, "create --name web --network app IMAGE");
    assert_eq!(shown(&lab), ["", ""]);
    docker(&lab, "start web");
    docker(&lab, "stop -t 0 web");
    assert_eq!(shown(&lab), [id.as_str(), "exited"]);
    lab.host_mut(1).kill_agent().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    assert_eq!(shown(&lab), [id.as_str(), "exited"]);
    docker(&lab, "network disconnect app web");
    docker(&lab, "network connect app web");
    assert_eq!(shown(&lab), ["", ""]);
}

#[test]
fn a_host_without_an_address_runs_containers_beside_the_bridge_of_another_engine() {
    let lab = start();
    let host = lab.host(1);
    docker(&lab, "pull IMAGE");
    let ip = |line: &str| {
        host.exec("ip", &line.split(' ').collect::<Vec<_>>())
            .unwrap()
    };
    ip("-4 address flush scope global");
    let first = container(&lab, "first", "-p 8081:81");
    let on_host = listen(host.netns(), PORT).unwrap();
    open(host.netns(), at(LOCALHOST, 8081), &first.listener);
    open(&first.netns, at(HOST_GATEWAY, PORT), &on_host);

    ip("link add docker0 type veth peer name docker1");
    ip("link set docker0 up");
    ip("address add 172.17.0.1/16 dev docker0");
    ip("link delete swlocal0");
    docker(&lab, "network create net");
    let routes = ip("route show dev swlocal0");
    assert!(
        routes.contains("172.18.0.0/16") && !routes.contains("172.17."),
        "{routes}"
    );
    open(host.netns(), at(LOCALHOST, 8081), &first.listener);
    open(&first.netns, at(HOST_GATEWAY, PORT), &on_host);
}

//! Known traffic on every path. Each has a port of its own, and so an edge of its own.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::Context as _;
use serde_json::{Value, json};
use swarm_testkit::{netns::Netns, wait};
use swarm_tests_netns::{APP, CONVERGE_TIMEOUT, Swarm, Task, api, until_page};

use super::{CONNECTIONS, Expected, container, edge, items, matrix, name, number, port, talk};

/// `web` and `near` run on host 1, `db` on host 2.
struct World {
    swarm: Swarm,
    web: Task,
    near: Task,
    db: Task,
}

impl World {
    fn start() -> Self {
        let swarm = Swarm::up(2).unwrap();
        let create = "network create -d overlay --ipv6 --attachable app";
        swarm.run(create).unwrap();
        let start = |name, host, flags: &str| {
            let flags = format!("--network=app {flags}");
            swarm.start(name, host, &flags).unwrap()
        };
        let ports = "-p8080:80 -p9000-9009:7000-7009 -p9000-9009:7000-7009/udp \
                     --publish=mode=host,published=9100,target=7100";
        let labels = "--label=swarm.traffic.translate=packet --label=swarm.traffic.return=direct";
        let db = start("db", 2, ports);
        let near = start("near", 1, &format!("{labels} -p9200-9209:7200-7209"));
        let web = start("web", 1, "--label=com.docker.stack.namespace=shop");
        swarm.until_served().unwrap();
        Self {
            swarm,
            web,
            near,
            db,
        }
    }

    fn vip(&self, service: &str) -> Ipv4Addr {
        self.web.resolve(service).unwrap()[0]
    }

    #[rustfmt::skip]
    fn between_tasks(&self) -> Vec<Expected> {
        let [web, near, db] = [&self.web, &self.near, &self.db].map(Task::netns);
        let [at_near, at_db] = [&self.near, &self.db].map(|task| task.address(APP).unwrap());
        let [vip6, at_db6] = ["db", "tasks.db"].map(|name| self.web.resolve_ipv6(name).unwrap());
        let [near_vip, db_vip] = ["near", "db"].map(|service| self.vip(service));
        vec![
            // The task's address, on one node and on two.
            talk("service:web service:near 6001/tcp", &web, (at_near, 6001), &near),
            talk("service:web service:db 6002/tcp", &web, (at_db, 6002), &db),
            talk("service:web service:db 6003/tcp", &web, (at_db6, 6003), &db),
            datagrams("service:web service:db 6004/udp", &web, (at_db, 6004), &db),
            datagrams("service:web service:db 6005/udp", &web, (at_db6, 6005), &db),
            // The VIP, translated in the socket.
            talk("service:web service:db 6010/tcp", &web, (db_vip, 6010), &db),
            talk("service:web service:db 6011/tcp", &web, (vip6, 6011), &db),
            datagrams("service:web service:db 6012/udp", &web, (db_vip, 6012), &db),
            // The VIP, translated in each packet: on one node, on two, and back to the sender.
            talk("service:web service:near 6020/tcp", &web, (near_vip, 6020), &near),
            talk("service:db service:near 6021/tcp", &db, (near_vip, 6021), &near),
            talk("service:near service:near 6022/tcp", &near, (near_vip, 6022), &near),
            datagrams("service:db service:near 6023/udp", &db, (near_vip, 6023), &near),
        ]
    }

    #[rustfmt::skip]
    fn with_nodes_and_the_outside(&self) -> Vec<Expected> {
        let [web, near, db] = [&self.web, &self.near, &self.db].map(Task::netns);
        let (lab, outside) = (&self.swarm.lab, self.swarm.lab.client());
        let [one, two] = [1, 2].map(|number| lab.host(number).ip());
        let [host1, host2] = [1, 2].map(|number| lab.host(number).netns());
        vec![
            // The mesh: the task's node, another one, and another one with direct server return.
            talk("outside service:db 7000/tcp", &outside, (two, 9000), &db),
            talk("outside service:db 7001/tcp", &outside, (one, 9001), &db),
            talk("outside service:near 7200/tcp", &outside, (two, 9200), &near),
            datagrams("outside service:db 7001/udp", &outside, (one, 9001), &db),
            // A port in host mode.
            talk("outside service:db 7100/tcp", &outside, (two, 9100), &db),
            // A node's process, and a task, to a published port of their own node and of another.
            talk("node:host1 service:db 7002/tcp", host1, (Ipv4Addr::LOCALHOST, 9002), &db),
            talk("node:host2 service:db 7003/tcp", host2, (two, 9003), &db),
            talk("node:host1 service:db 7004/tcp", host1, (two, 9004), &db),
            talk("service:web service:db 7005/tcp", &web, (one, 9005), &db),
            talk("service:web service:db 7006/tcp", &web, (two, 9006), &db),
            // Outbound.
            talk("service:web outside 6030/tcp", &web, (lab.client_ip(), 6030), &outside),
            datagrams("service:web outside 6031/udp", &web, (lab.client_ip(), 6031), &outside),
            talk("service:web node:host1 6032/tcp", &web, (one, 6032), host1),
            talk("service:web node:host2 6033/tcp", &web, (two, 6033), host2),
        ]
    }

    /// `box` is on the overlay, and `tool` on a local network.
    #[rustfmt::skip]
    fn of_containers(&self) -> Vec<Expected> {
        let (lab, web) = (&self.swarm.lab, self.web.netns());
        let (host, outside) = (lab.host(2), lab.client());
        let on_app = container(&self.swarm, host, "box", "--network=app");
        let local = container(&self.swarm, host, "tool", "-p9300:7300");
        let resolve = || self.web.resolve("box")?.first().copied().context("no address");
        let at_box = wait::until("the container's name", CONVERGE_TIMEOUT, resolve).unwrap();
        until_page(&web, (at_box, 80)).unwrap();
        let tool = api::get(host, "/containers/tool/json").unwrap();
        let at_tool = tool["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].as_str();
        let at_tool: Ipv4Addr = at_tool.unwrap().parse().unwrap();
        vec![
            talk("service:web container:box@host2 6040/tcp", &web, (at_box, 6040), &on_app),
            talk("container:box@host2 service:web 6041/tcp", &on_app, (self.vip("web"), 6041), &web),
            talk("outside container:tool@host2 7300/tcp", &outside, (host.ip(), 9300), &local),
            talk("node:host2 container:tool@host2 6042/tcp", host.netns(), (at_tool, 6042), &local),
            talk("container:tool@host2 outside 6043/tcp", &local, (lab.client_ip(), 6043), &outside),
        ]
    }
}

/// Makes [`CONNECTIONS`] flows, each with ten short datagrams and their longer replies.
fn datagrams(edge: &str, client: &Netns, to: impl Into<SocketAddr>, server: &Netns) -> Expected {
    let socket = |netns: &Netns, port: u16| {
        let socket = netns.run(|| Ok(UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port))?));
        let socket = socket.unwrap();
        socket.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        socket
    };
    let (to, far, mut buffer) = (to.into(), socket(server, port(edge)), [0; 1_000]);
    // They are open together, so that each has another port.
    let flows: Vec<_> = (0..CONNECTIONS).map(|_| socket(client, 0)).collect();
    for near in flows.iter().cycle().take(10 * flows.len()) {
        near.send_to(&buffer[..100], to).unwrap();
        let (_, seen) = far.recv_from(&mut buffer).expect(edge);
        far.send_to(&buffer, seen).unwrap();
        near.recv(&mut buffer).expect(edge);
    }
    Expected {
        edge: edge.to_owned(),
        sent: CONNECTIONS * 1_000,
        received: CONNECTIONS * 10_000,
        repeated: 0,
    }
}

#[test]
fn known_traffic_on_each_path_gives_exactly_its_connections_and_its_bytes() {
    let world = World::start();
    let mut expected = world.between_tasks();
    expected.extend(world.with_nodes_and_the_outside());
    expected.extend(world.of_containers());
    let all = matrix(&world.swarm, "");
    let wrong = expected.iter().filter_map(|it| it.check(&all).err());
    let mut wrong: Vec<_> = wrong.map(|error| error.to_string()).collect();
    // No packet is counted a second time, in another edge. Port 80 has served the waits.
    let others = items(&all["Edges"]).iter().filter(|found| {
        number(found, "SentBytes") + number(found, "ReceivedBytes") > 0
            && ![0, 80, 8080].contains(&number(found, "Port"))
            && !expected.iter().any(|it| it.edge == name(found))
    });
    wrong.extend(others.map(|found| format!("unexpected: {found}")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(all["Overflow"], 0);

    let shop = matrix(&world.swarm, "?stack=shop");
    let has_web = |it: &Value| name(it).contains("service:web ");
    assert!(items(&shop["Edges"]).iter().all(has_web), "{shop}");
    let id = &api::get(world.swarm.manager(), "/services/web").unwrap()["ID"];
    let web = json!({"Key": "service:web", "Kind": "service", "Name": "web", "ServiceID": id, "Stack": "shop"});
    assert!(items(&shop["Parties"]).contains(&web), "{shop}");

    // The client's node has one direction of this edge, and the server's node the other.
    let query = "/history?source=service:web&destination=service:db&protocol=tcp&port=6002";
    let history = matrix(&world.swarm, query);
    let total = edge(&shop, "service:web service:db 6002/tcp").unwrap();
    for member in ["Connections", "SentBytes", "ReceivedBytes"] {
        let steps = items(&history[member]).iter().filter_map(Value::as_u64);
        assert_eq!(steps.sum::<u64>(), number(total, member), "{history}");
    }
}

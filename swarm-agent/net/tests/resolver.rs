//! Tests of the resolver inside a real namespace, with real sockets. They need root.

#![expect(
    clippy::unwrap_used,
    reason = "a panic shows the line of the failed step"
)]

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use swarm_agent_net::dns::{
    EgressPolicy, Found, Granted, NameTable, NetworkNames, RESOLVER_ADDRESS, Resolver, Servers,
    SharedNames, Sockets,
};
use swarm_agent_net::{Netlink, Netns, NetnsDir};

use crate::support;

const DEADLINE: Duration = Duration::from_secs(10);
/// Without the data path, port 53 does not lead there.
const RESOLVER: &str = "127.0.0.11:1011";

fn names(address: [u8; 4]) -> NameTable {
    let mut network = NetworkNames {
        network: "net".to_owned(),
        ..Default::default()
    };
    network.insert("web", [Ipv4Addr::from(address).into()]);
    network.insert("many", (0..=255).map(|n| Ipv4Addr::new(10, 9, 0, n).into()));
    NameTable {
        networks: vec![network],
        ..NameTable::default()
    }
}

fn request(name: &str) -> Vec<u8> {
    let mut message = Message::new(4711, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message.to_vec().unwrap()
}

fn query_udp(name: &str) -> Message {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.send_to(&request(name), RESOLVER).unwrap();
    let mut buffer = [0; 4096];
    let (length, from) = socket.recv_from(&mut buffer).expect("a reply within 10 s");
    // A data path on this machine shows port 53 instead.
    assert_eq!(from.ip(), RESOLVER_ADDRESS);
    Message::from_vec(&buffer[..length]).unwrap()
}

fn query_tcp(name: &str) -> Message {
    let mut stream = TcpStream::connect(RESOLVER).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let request = request(name);
    stream
        .write_all(&u16::try_from(request.len()).unwrap().to_be_bytes())
        .unwrap();
    stream.write_all(&request).unwrap();
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("a reply within 10 s");
    let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut reply).unwrap();
    Message::from_vec(&reply).unwrap()
}

async fn inside<T: Send + 'static>(task: &Netns, work: impl FnOnce() -> T + Send + 'static) -> T {
    task.run_in_async(work).await.unwrap()
}

fn addresses(message: &Message) -> Vec<String> {
    message
        .answers
        .iter()
        .map(|record| record.data.to_string())
        .collect()
}

fn socket(address: &str) -> UdpSocket {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

/// A DNS server that answers every query with one address.
fn upstream(socket: UdpSocket, address: Ipv4Addr) -> SocketAddr {
    let socket = tokio::net::UdpSocket::from_std(socket).unwrap();
    let own = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 4096];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let mut message = Message::from_vec(&buffer[..length])
                .unwrap()
                .into_response();
            let name = message.queries[0].name().clone();
            message.add_answer(Record::from_rdata(name, 5, RData::A(A(address))));
            socket
                .send_to(&message.to_vec().unwrap(), client)
                .await
                .unwrap();
        }
    });
    own
}

/// The host's server gets a query only while the task has a route out and is not confined.
async fn only_with_a_way_out(task: &Netns, shared: &SharedNames) {
    for (route, is_confined, expected) in [
        ("add 10.0.1.0/24 dev lo", false, &[][..]),
        ("add blackhole default", false, &[]),
        ("replace default dev lo", true, &[]),
        ("replace default dev lo", false, &["192.0.2.9"]),
        ("del default", false, &[]),
    ] {
        let ip = move || {
            Command::new("ip")
                .arg("route")
                .args(route.split(' '))
                .status()
        };
        assert!(inside(task, ip).await.unwrap().success());
        shared.replace(NameTable {
            is_confined,
            ..names([10, 0, 1, 2])
        });
        let reply = inside(task, || query_udp("example.com.")).await;
        assert_eq!(addresses(&reply), expected, "{route}");
    }
}

#[test]
fn tasks_resolve_names_of_the_swarm_and_all_others() {
    support::on_a_fresh_host("swnet-e", |run_dir| async move {
        Netlink::open().unwrap().set_up("lo").await.unwrap();
        let directory = NetnsDir::open(run_dir.join("netns")).unwrap();
        let task = directory.ensure("task").unwrap();
        Netlink::open_in(&task)
            .await
            .unwrap()
            .set_up("lo")
            .await
            .unwrap();
        let shared = Arc::new(SharedNames::new(names([10, 0, 1, 2])));
        let namespace = || directory.find("task").unwrap().unwrap();
        // The first server refuses the connection, and the second one answers.
        upstream(socket("127.0.0.3:53"), Ipv4Addr::new(192, 0, 2, 9));
        let file = run_dir.join("resolv.conf");
        std::fs::write(&file, "nameserver 127.0.0.2\nnameserver 127.0.0.3\n").unwrap();
        let servers = Servers::OfHost(file);
        let resolver = start(namespace(), shared.clone(), servers).await;

        assert_eq!(
            addresses(&inside(&task, || query_udp("web.")).await),
            ["10.0.1.2"]
        );
        assert_eq!(
            addresses(&inside(&task, || query_tcp("web.")).await),
            ["10.0.1.2"]
        );
        only_with_a_way_out(&task, &shared).await;

        let truncated = inside(&task, || query_udp("many.")).await;
        assert!(truncated.metadata.truncation);
        let whole = inside(&task, || query_tcp("many.")).await;
        assert_eq!(
            (whole.metadata.truncation, whole.answers.len()),
            (false, 256)
        );

        shared.replace(names([10, 0, 1, 77]));
        assert_eq!(
            addresses(&inside(&task, || query_udp("web.")).await),
            ["10.0.1.77"]
        );

        // A server that only the task can reach.
        resolver.stop().await;
        let of_task = inside(&task, || socket("127.0.0.1:0")).await;
        let servers = Servers::OfTask(vec![upstream(of_task, Ipv4Addr::new(192, 0, 2, 7))]);
        let resolver = start(namespace(), shared.clone(), servers).await;
        assert_eq!(
            addresses(&inside(&task, || query_udp("example.com.")).await),
            ["192.0.2.7"]
        );

        // The port is free immediately. Without upstream servers, unknown names cannot be resolved.
        resolver.stop().await;
        let alone = start(namespace(), shared, Servers::OfTask(Vec::new())).await;
        let refused = inside(&task, || query_udp("example.com.")).await;
        assert_eq!(refused.metadata.response_code, ResponseCode::ServFail);
        let refused = inside(&task, || query_tcp("example.com.")).await;
        assert_eq!(refused.metadata.response_code, ResponseCode::ServFail);
        alone.stop().await;
    });
}

#[test]
fn a_task_may_have_as_many_waiting_queries_as_in_docker() {
    support::on_a_fresh_host("swnet-q", |run_dir| async move {
        let directory = NetnsDir::open(run_dir.join("netns")).unwrap();
        let task = directory.ensure("task").unwrap();
        Netlink::open_in(&task)
            .await
            .unwrap()
            .set_up("lo")
            .await
            .unwrap();
        let silent = inside(&task, || UdpSocket::bind("127.0.0.1:0").unwrap()).await;
        // Each query waits three times, so none ends before the last is sent.
        let servers = Servers::OfTask(vec![silent.local_addr().unwrap(); 3]);
        let shared = Arc::new(SharedNames::new(names([10, 0, 1, 2])));
        let resolver = start(directory.find("task").unwrap().unwrap(), shared, servers).await;
        let flood = move || {
            silent.set_read_timeout(Some(DEADLINE)).unwrap();
            let (client, mut buffer) = (socket("127.0.0.1:0"), [0; 512]);
            let mut resolver = None;
            for number in 0..1024 {
                let query = request(&format!("n{number}.test."));
                client.send_to(&query, RESOLVER).unwrap();
                while !buffer.starts_with(&query) {
                    resolver = Some(silent.recv_from(&mut buffer).unwrap().1);
                }
            }
            // The queries are read in order, so the local name's reply shows that the last one waits.
            let last = request("last.test.");
            client.send_to(&last, RESOLVER).unwrap();
            query_udp("web.");
            let mut reply = request("n1023.test.");
            reply[2] |= 0x80; // QR
            silent.send_to(&reply, resolver.unwrap()).unwrap();
            let end = std::time::Instant::now() + DEADLINE;
            while !buffer.starts_with(&last) {
                assert!(
                    std::time::Instant::now() < end,
                    "the query is not forwarded"
                );
                silent.recv(&mut buffer).unwrap();
            }
        };
        inside(&task, flood).await;
        resolver.stop().await;
    });
}

#[test]
fn queries_that_wait_over_tcp_delay_no_other() {
    support::on_a_fresh_host("swnet-t", |run_dir| async move {
        let directory = NetnsDir::open(run_dir.join("netns")).unwrap();
        let task = directory.ensure("task").unwrap();
        let netlink = Netlink::open_in(&task).await.unwrap();
        netlink.set_up("lo").await.unwrap();
        let silent = inside(&task, || TcpListener::bind("127.0.0.1:0").unwrap()).await;
        let servers = Servers::OfTask(vec![silent.local_addr().unwrap()]);
        let shared = Arc::new(SharedNames::new(NameTable::default()));
        let resolver = start(directory.find("task").unwrap().unwrap(), shared, servers).await;
        let flood = move || {
            let query = request("mute.test.");
            let frame = [&[0, u8::try_from(query.len()).unwrap()], &query[..]].concat();
            let waiting = [(); 100].map(|()| {
                let mut client = TcpStream::connect(RESOLVER).unwrap();
                client.write_all(&frame).unwrap();
                (client, silent.accept().unwrap())
            });
            waiting[0].0.set_nonblocking(true).unwrap();
            waiting[0].0.peek(&mut [0]).map_err(|error| error.kind())
        };
        // All were forwarded before the first has timed out.
        assert_eq!(
            inside(&task, flood).await,
            Err(std::io::ErrorKind::WouldBlock)
        );
        resolver.stop().await;
    });
}

async fn start(namespace: Netns, names: Arc<SharedNames>, servers: Servers) -> Resolver {
    let sockets = Sockets::open(&namespace, None).await.unwrap();
    Resolver::start(sockets, namespace, names, servers, Arc::new(NoRules))
}

struct NoRules;

impl EgressPolicy for NoRules {
    fn applies_to(&self, _: &str) -> bool {
        false
    }

    fn permits(&self, _: &str, _: &str) -> bool {
        false
    }

    fn count_refusal(&self, _: &str, _: &str) {}

    fn grant(&self, _: &str, _: &str, _: &Found, _: bool) -> Granted {
        Granted::No
    }

    fn evict(&self, _: &str) -> bool {
        false
    }

    fn due_names(&self, _: &str) -> BTreeSet<String> {
        BTreeSet::new()
    }

    fn renew(&self, _: &str, _: &str, _: &[std::net::IpAddr]) {}
}

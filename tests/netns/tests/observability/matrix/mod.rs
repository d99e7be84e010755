//! The traffic matrix. The tests make the traffic themselves, with sockets in the namespaces of
//! tasks and hosts, so that they know every byte.

mod faults;
mod paths;

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{lab::Host, netns::Netns, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api};

const CONNECTIONS: u64 = 3;
/// The bytes of each connection: enough packets for the flow cache in both directions.
const REQUEST: u64 = 300_000;
const RESPONSE: u64 = 700_000;
/// No retransmitted segment is longer.
const SEGMENT: u64 = 1_500;

/// The first reply that all nodes have a part in. It has to include what was sent just before.
fn matrix(swarm: &Swarm, path: &str) -> Value {
    wait::until("the counts of all nodes", CONVERGE_TIMEOUT, || {
        let reply = api::get(swarm.manager(), &format!("/traffic/matrix{path}"))?;
        ensure!(items(&reply["Failures"]).is_empty(), "{reply}");
        Ok(reply)
    })
    .unwrap()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn number(object: &Value, member: &str) -> u64 {
    object[member].as_u64().unwrap_or_default()
}

/// `SOURCE DESTINATION PORT/PROTOCOL`
fn name(edge: &Value) -> String {
    let text = |member: &str| edge[member].as_str().unwrap();
    let [source, destination, protocol] = ["Source", "Destination", "Protocol"].map(text);
    format!("{source} {destination} {}/{protocol}", number(edge, "Port"))
}

fn edge<'a>(matrix: &'a Value, wanted: &str) -> anyhow::Result<&'a Value> {
    let found = items(&matrix["Edges"]).iter().find(|it| name(it) == wanted);
    found.with_context(|| format!("no edge {wanted} in {matrix}"))
}

/// A standalone container of the image that serves a page.
fn container(swarm: &Swarm, host: &Host, name: &str, flags: &str) -> Netns {
    let line = format!("run -d --name={name} {flags} {}", swarm.lab.web_image());
    let words: Vec<_> = line.split_whitespace().collect();
    host.swarm(&words).unwrap();
    let state = api::get(host, &format!("/containers/{name}/json")).unwrap();
    Netns::of_process(number(&state["State"], "Pid").try_into().unwrap())
}

fn listen(server: &Netns, port: u16) -> TcpListener {
    let bind = || Ok(TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))?);
    server.run(bind).unwrap()
}

/// Both ends of a new connection.
fn connect(client: &Netns, to: SocketAddr, listener: &TcpListener) -> [TcpStream; 2] {
    let near = client.run(|| Ok(TcpStream::connect_timeout(&to, CONVERGE_TIMEOUT)?));
    let near = near.unwrap_or_else(|error| panic!("connecting to {to}: {error}"));
    listener.set_nonblocking(true).unwrap();
    let accepted = wait::until(
        "the connection",
        CONVERGE_TIMEOUT,
        || Ok(listener.accept()?),
    );
    let ends = [near, accepted.unwrap().0];
    for end in &ends {
        end.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        end.set_write_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    }
    ends
}

fn transfer(mut from: &TcpStream, mut to: &TcpStream, bytes: u64) {
    let buffer = || vec![0; bytes.try_into().unwrap()];
    std::thread::scope(|scope| {
        scope.spawn(|| from.write_all(&buffer()).unwrap());
        to.read_exact(&mut buffer()).unwrap();
    });
}

/// The TCP segments that the sockets of a namespace have sent again.
fn retransmitted(netns: &Netns) -> u64 {
    let text = netns.run(|| Ok(fs::read_to_string("/proc/thread-self/net/snmp")?));
    let text = text.unwrap();
    let mut rows = text.lines().filter(|line| line.starts_with("Tcp:"));
    let [names, values] = [(); 2].map(|()| rows.next().unwrap().split(' '));
    let found = names.zip(values).find(|(name, _)| *name == "RetransSegs");
    found.unwrap().1.parse().unwrap()
}

/// What an edge must show.
#[derive(Debug)]
struct Expected {
    edge: String,
    sent: u64,
    received: u64,
    /// Bytes that a busy machine may have had sent twice.
    repeated: u64,
}

/// Makes [`CONNECTIONS`] connections to the port in the edge's name, each with a request and a
/// response.
fn talk(edge: &str, client: &Netns, to: impl Into<SocketAddr>, server: &Netns) -> Expected {
    let (to, listener) = (to.into(), listen(server, port(edge)));
    let before = retransmitted(client) + retransmitted(server);
    for _ in 0..CONNECTIONS {
        let [near, far] = connect(client, to, &listener);
        transfer(&near, &far, REQUEST);
        transfer(&far, &near, RESPONSE);
    }
    Expected {
        edge: edge.to_owned(),
        sent: CONNECTIONS * REQUEST,
        received: CONNECTIONS * RESPONSE,
        repeated: SEGMENT * (retransmitted(client) + retransmitted(server) - before),
    }
}

fn port(edge: &str) -> u16 {
    edge.rsplit([' ', '/']).nth(1).unwrap().parse().unwrap()
}

impl Expected {
    /// Exactly its connections, and its bytes with at most 1 % more.
    fn check(&self, matrix: &Value) -> anyhow::Result<()> {
        let found = edge(matrix, &self.edge)?;
        let has = |member, bytes: u64| {
            (bytes..=bytes + bytes / 100 + self.repeated).contains(&number(found, member))
        };
        ensure!(
            number(found, "Connections") == CONNECTIONS
                && has("SentBytes", self.sent)
                && has("ReceivedBytes", self.received)
                && (found["Protocol"] == "udp" || number(&found["Rtt"], "Samples") > 0),
            "{self:?} is {found}"
        );
        Ok(())
    }
}

//! A task's lookup of an outside name under a rule by DNS name, beside that of a task without rules.
//! The name server is on the host's loopback interface.

use std::{fs, net::UdpSocket, path::PathBuf, thread, time::Instant};

use anyhow::ensure;
use swarm_testkit::lab::{Lab, Plan, Underlay};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use crate::table::{Median, Peer, Row, Wanted};

const LOOKUPS_PER_ROUND: u32 = 2000;
/// The target: how much longer a lookup may take, in microseconds.
const ALLOWED: f64 = 200.0;
const HEADER: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0";
/// The questions, each with its row. The server gives the first one a new address each time.
const QUESTIONS: [(&str, &[u8]); 2] = [
    (
        "lookup with a new address",
        b"\x03new\x07example\x03org\0\0\x01\0\x01",
    ),
    (
        "lookup with a known address",
        b"\x03old\x07example\x03org\0\0\x01\0\x01",
    ),
];

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    let server = (swarm.manager().netns()).run(|| Ok(UdpSocket::bind("127.0.0.4:53")?))?;
    thread::spawn(move || serve(&server));
    fs::write(swarm.manager().resolv_conf(), "nameserver 127.0.0.4\n")?;
    swarm.run("network create -d overlay app")?;
    let rule = "--network=app --label=swarm.policy.egress=*.example.org:443";
    let ruled = client(&swarm.start("ruled", 1, rule)?)?;
    let plain = client(&swarm.start("plain", 1, "--network=app")?)?;
    let row = |(name, question)| {
        let (mut with, mut without) = (Vec::new(), Vec::new());
        for _ in 0..rounds * LOOKUPS_PER_ROUND {
            with.push(lookup(&ruled, question)?);
            without.push(lookup(&plain, question)?);
        }
        let (without, target) = (Median::of(&without), Some((Wanted::AtMost, 1.0)));
        let peer = |name, value, target| Peer {
            name,
            value,
            target,
        };
        Ok(Row {
            name,
            unit: "µs",
            ours: Median::of(&with),
            peers: vec![
                peer("without + 0.2 ms", without.map(|it| it + ALLOWED), target),
                peer("without", without, None),
            ],
        })
    };
    QUESTIONS.into_iter().map(row).collect()
}

fn client(task: &Task) -> anyhow::Result<UdpSocket> {
    task.netns().run(|| {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect("127.0.0.11:53")?;
        socket.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
        Ok(socket)
    })
}

fn lookup(socket: &UdpSocket, question: &[u8]) -> anyhow::Result<f64> {
    let (query, mut reply) = ([HEADER, question].concat(), [0; 512]);
    let began = Instant::now();
    socket.send(&query)?;
    socket.recv(&mut reply)?;
    let time = began.elapsed();
    ensure!(reply[7] == 1, "the reply has no address");
    Ok(time.as_secs_f64() * 1e6)
}

/// Replies with addresses of 198.18.0.0/15, and a TTL of 0.
fn serve(socket: &UdpSocket) -> std::io::Result<()> {
    let (mut query, length) = ([0; 512], HEADER.len() + QUESTIONS[0].1.len());
    for number in (1..0x2_0000_u32).cycle() {
        let (_, client) = socket.recv_from(&mut query)?;
        let is_new = query[..length].ends_with(QUESTIONS[0].1);
        let address = 0xc612_0000 + number * u32::from(is_new);
        query[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0]);
        let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4];
        socket.send_to(
            &[&query[..length], &record, &address.to_be_bytes()].concat(),
            client,
        )?;
    }
    Ok(())
}

//! Connections to a published port that stay open: a request after an idle second, when every cached
//! decision has expired, and a download beside an upload.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail};
use swarm_testkit::connection::{Connection, listen};

use crate::{
    datapath::peers::Route,
    table::{Median, Peer, Row, Wanted},
};

/// The idle connections of each route.
const IDLE_CONNECTIONS: usize = 100;
/// A transfer is so many writes of [`CHUNK`] bytes.
const CHUNKS: u32 = 400;
const CHUNK: u32 = 256 << 10;

fn open(route: &Route, count: usize) -> Result<Vec<Connection>> {
    let SocketAddr::V4(frontend) = route.frontend.address else {
        bail!("{} is not IPv4", route.frontend.address);
    };
    let listener = listen(&route.to.netns, route.frontend.port)?;
    let open = |_| Connection::open(&route.from, 0, frontend, &listener);
    (0..count).map(open).collect()
}

/// One thread is client and server, so the time has no wake-up.
pub(super) fn idle_request(
    name: &'static str,
    ours: &Route,
    peer: (&'static str, &Route),
    rounds: u32,
) -> Result<Row> {
    let mut both = [
        open(ours, IDLE_CONNECTIONS)?,
        open(peer.1, IDLE_CONNECTIONS)?,
    ];
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        thread::park_timeout(Duration::from_secs(1));
        for index in 0..IDLE_CONNECTIONS {
            for (connections, samples) in both.iter_mut().zip(&mut samples) {
                let start = Instant::now();
                connections[index].check(1)?;
                samples.push(start.elapsed().as_secs_f64() * 1e6);
            }
        }
    }
    Ok(row(
        name,
        "us/req",
        &samples,
        peer.0,
        (Wanted::AtMost, 1.0 / 1.2),
    ))
}

pub(super) fn download(route: &Route, rounds: u32) -> Result<Row> {
    let mut connections = open(route, 1)?;
    let Connection { client, server } = &mut connections[0];
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..rounds * 2 {
        samples[0].push(gigabits_per_second(server, client)?);
        samples[1].push(gigabits_per_second(client, server)?);
    }
    let target = (Wanted::AtLeast, 0.8);
    Ok(row(
        "download, 1,500-byte frames",
        "Gb/s",
        &samples,
        "upload",
        target,
    ))
}

fn gigabits_per_second(from: &mut TcpStream, to: &mut TcpStream) -> Result<f64> {
    let (sent, mut received) = (vec![0x5a; CHUNK as usize], vec![0; CHUNK as usize]);
    let start = Instant::now();
    thread::scope(|scope| {
        let sender = scope.spawn(|| (0..CHUNKS).try_for_each(|_| from.write_all(&sent)));
        (0..CHUNKS).try_for_each(|_| to.read_exact(&mut received))?;
        anyhow::Ok(
            sender
                .join()
                .map_err(|_| anyhow!("the sender has panicked"))??,
        )
    })?;
    Ok(f64::from(CHUNKS * CHUNK) * 8e-9 / start.elapsed().as_secs_f64())
}

fn row(
    name: &'static str,
    unit: &'static str,
    [ours, theirs]: &[Vec<f64>; 2],
    peer: &'static str,
    target: (Wanted, f64),
) -> Row {
    Row {
        name,
        unit,
        ours: Median::of(ours),
        peers: vec![Peer {
            name: peer,
            value: Median::of(theirs),
            target: Some(target),
        }],
    }
}

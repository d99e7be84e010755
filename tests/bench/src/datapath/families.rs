//! What IPv6 and a policy cost between tasks on two hosts, beside IPv4 without a policy in the same
//! swarm. The order of the paths rotates.

use std::{net::IpAddr, path::PathBuf};

use swarm_testkit::{
    netns::Netns,
    traffic::{Endpoint, bulk_unchecked, exchange_tcp},
    wait,
};
use swarm_tests_netns::{APP, CONVERGE_TIMEOUT};

use super::overlay::two_hosts;
use crate::table::{Median, Peer, Row, Wanted};

const RULES: u32 = 1_000;
const TURNS: u32 = 9;
const BULK_BYTES: u64 = 1 << 28;
const EXCHANGES: usize = 5_000;
/// Each is a handshake and the close.
const CONNECTIONS: u32 = 300;

type Step = fn(&Netns, &Endpoint<IpAddr>) -> anyhow::Result<f64>;

/// The unit, the direction, the measurement, and the rows for IPv6 and for the rules.
const STEPS: [(&str, Wanted, Step, [&str; 2]); 3] = [
    (
        "Gb/s",
        Wanted::AtLeast,
        stream,
        ["IPv6: one stream", "rules: one stream"],
    ),
    (
        "us",
        Wanted::AtMost,
        request,
        ["IPv6: request p50", "rules: request p50"],
    ),
    (
        "us",
        Wanted::AtMost,
        connection,
        ["IPv6: connection", "rules: connection"],
    ),
];
/// How much worse IPv6 and the rules may be.
const MARGINS: [f64; 2] = [0.05, 0.03];

fn stream(from: &Netns, to: &Endpoint<IpAddr>) -> anyhow::Result<f64> {
    Ok(bulk_unchecked(from, to, BULK_BYTES)?.gigabits_per_second())
}

fn request(from: &Netns, to: &Endpoint<IpAddr>) -> anyhow::Result<f64> {
    Ok(exchange_tcp(from, to, EXCHANGES)?
        .percentile(50)
        .as_secs_f64()
        * 1e6)
}

fn connection(from: &Netns, to: &Endpoint<IpAddr>) -> anyhow::Result<f64> {
    let listener = to
        .netns
        .run(|| Ok(std::net::TcpListener::bind((to.address, 0))?))?;
    let address = listener.local_addr()?;
    from.run(|| {
        let start = std::time::Instant::now();
        for _ in 0..CONNECTIONS {
            let _ends = (std::net::TcpStream::connect(address)?, listener.accept()?);
        }
        Ok(start.elapsed().as_secs_f64() * 1e6 / f64::from(CONNECTIONS))
    })
}

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let swarm = two_hosts(agent, manager)?;
    swarm.run("network create --driver overlay --ipv6 app")?;
    let others = (1..RULES).map(|it| format!("10.{}.{}.0/24:{it}/tcp", 100 + it / 256, it % 256));
    let rules = others
        .chain(["client".to_owned()])
        .collect::<Vec<_>>()
        .join(",");
    let client = swarm.start("client", 1, "--network=app")?;
    let open = swarm.start("open", 2, "--network=app")?;
    let guarded = swarm.start(
        "guarded",
        2,
        &format!("--network=app --label=swarm.policy.allow={rules}"),
    )?;
    let paths = [
        (&open, open.address(APP)?.into()),
        (&open, client.resolve_ipv6("tasks.open")?.into()),
        (&guarded, guarded.address(APP)?.into()),
    ];
    let paths = paths.map(|(task, address)| Endpoint {
        netns: task.netns(),
        address,
    });
    let (from, mut rows) = (client.netns(), Vec::new());
    for (unit, wanted, step, names) in STEPS {
        for path in &paths {
            wait::until("a path to carry packets", CONVERGE_TIMEOUT, || {
                step(&from, path)
            })?;
        }
        let mut samples: [Vec<f64>; 3] = Default::default();
        for turn in 0..(rounds * TURNS) as usize {
            for path in (0..3).map(|it| (it + turn) % 3) {
                samples[path].push(step(&from, &paths[path])?);
            }
        }
        for ((name, margin), own) in names.into_iter().zip(MARGINS).zip(&samples[1..]) {
            let ratio = if wanted == Wanted::AtLeast {
                1.0 - margin
            } else {
                1.0 + margin
            };
            let plain = Peer {
                name: "IPv4, no policy",
                value: Median::of(&samples[0]),
                target: Some((wanted, ratio)),
            };
            rows.push(Row {
                name,
                unit,
                ours: Median::of(own),
                peers: vec![plain],
            });
        }
    }
    Ok(rows)
}

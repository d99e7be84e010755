//! The time for which a stop-first update leaves a service of one replica without a reply: with an
//! image of 200 MB behind a slow registry, and with the same image on the node.

use std::path::PathBuf;

use swarm_testkit::{
    lab::{Lab, Plan, RegistryFault, RegistryProxy, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, load::Load};

use crate::table::{Median, Peer, Row, Wanted};

const IMAGE_BYTES: u64 = 200_000_000;
const REQUESTS_PER_SECOND: u32 = 100;
/// Replies as [`Load`] expects, and ends at SIGTERM.
pub(super) const SERVER: &str =
    "sh -c 'trap exit TERM; printf ok >/tmp/index.html; httpd -f -h /tmp & wait'";

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let (mut pulled, mut cached) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let mut lab = Lab::start(&plan)?;
        let proxy = RegistryProxy::start(&mut lab)?;
        let image = proxy.push(&lab, "2", IMAGE_BYTES)?;
        proxy.set(RegistryFault::Slow);
        let swarm = Swarm::with_defaults(lab, 1)?;
        let publish = format!("--publish={PUBLISHED}:80");
        swarm.create("web", 1, &[&publish, "--entrypoint", SERVER])?;
        pulled.push(gap(&swarm, &format!("--image={image}"))?);
        cached.push(gap(&swarm, "--force")?);
    }
    Ok(vec![Row {
        name: "gap with a slow pull",
        unit: "ms",
        ours: Median::of(&pulled),
        peers: vec![Peer {
            name: "cached",
            value: Median::of(&cached),
            target: Some((Wanted::AtMost, 1.2)),
        }],
    }])
}

/// The longest time without a reply during an update, in milliseconds.
fn gap(swarm: &Swarm, flag: &str) -> anyhow::Result<f64> {
    let server = (swarm.manager().ip(), PUBLISHED).into();
    let load = Load::open_loop("client", &swarm.lab.client(), server, REQUESTS_PER_SECOND);
    wait::until_true("a reply", CONVERGE_TIMEOUT, || {
        let tally = load.take();
        tally.sent > tally.failed
    })?;
    swarm.run(&format!("service update --update-monitor=2s {flag} web"))?;
    Ok(load.stop()?.gap.as_secs_f64() * 1e3)
}

//! The first commands on a host that has never had an engine.

use std::{thread, time::Duration};

use anyhow::Result;
use swarm_testkit::lab::Dockerd;

use super::{
    engine::{Client, Setup, Side},
    inputs,
    samples::{Goal, Samples},
};

/// The time between an engine's start and its first command, in which nobody types faster.
const PAUSE: Duration = Duration::from_secs(3);

#[expect(clippy::disallowed_methods, reason = "the pause is part of the method")]
pub(super) fn measure(setup: &Setup, samples: &mut Samples) -> Result<()> {
    for (_, side) in samples.turns([Side::Ours, Side::Peer]) {
        // `swarm init` is timed as the first command of a host, and as its second.
        for is_swarm_first in [false, true] {
            let mut lab = setup.lab()?;
            let _dockerd = if side == Side::Peer {
                Some(Dockerd::start(lab.host(2), &setup.dockerd, lab.registry())?)
            } else {
                lab.host_mut(1).spawn_agent()?;
                None
            };
            let (client, image) = (Client::of(&lab, side), lab.web_image());
            client.run(&format!("pull -q {image}"))?;
            inputs::flush(lab.directory())?;
            thread::sleep(PAUSE);

            if is_swarm_first {
                samples.time(Goal::new("swarm init", 1.0), side, || client.init_swarm())?;
                continue;
            }
            let run = format!("run --rm {image} true");
            samples.time(Goal::new("a host's first container", 1.0), side, || {
                client.run(&run)
            })?;
            samples.time(Goal::new("swarm init after it", 1.0), side, || {
                client.init_swarm()
            })?;
        }
    }
    Ok(())
}

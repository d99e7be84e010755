//! The end-to-end tests, one program with a module per subject: a second program would only take longer to link.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod addresses;
mod agent_image;
mod attacks;
mod autolock;
mod backup;
mod certificates;
mod commands;
mod crowds;
mod dockerd;
mod encryption;
mod flags;
mod host;
mod interfaces;
mod liveness;
mod managers;
mod mesh;
mod metrics;
mod names;
mod neighbours;
mod networks;
mod no_loss;
mod observability;
mod operating;
mod outbound;
mod overlay;
mod places;
mod ports;
mod processes;
mod rebuild;
mod roles;
mod secrets;
mod services;
mod shortcuts;
mod stacks;
mod stopping;
mod survival;
mod ugly;
mod upgrade;
mod walkthrough;
mod wires;

use swarm_testkit::lab::Host;

/// Whether the lines of `node ls` are the wanted ones, apart from which manager leads: an election can happen at any time.
fn same_but_for_the_leader(seen: &[String], wanted: &[&str]) -> bool {
    let leaders = seen.iter().filter(|line| line.ends_with(" Leader")).count();
    let role = |line: &str| line.replace(" Leader", " Reachable");
    let same = seen
        .iter()
        .map(|line| role(line))
        .eq(wanted.iter().map(|line| role(line)));
    leaders == 1 && same
}

/// The error that a command of our command line fails with.
fn refusal(host: &Host, words: &[&str]) -> String {
    match host.swarm(words) {
        Ok(text) => panic!("{words:?} was not refused: {text}"),
        Err(error) => format!("{error:#}"),
    }
}

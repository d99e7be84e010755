//! The end-to-end tests, one test binary with a directory per subject: a second binary would only
//! take longer to link.

mod background;
mod cli;
mod clients;
mod cluster;
mod dns;
mod evidence;
mod examples;
mod host;
mod host_rules;
mod import;
mod log_drivers;
mod network;
mod observability;
mod page;
mod policy_table;
mod private_registry;
mod service;
mod sick_hosts;
mod stacks;
mod standalone;
mod volumes;

use swarm_testkit::lab::Host;

/// Whether the lines of `node ls` are the wanted ones, apart from which manager leads: an election
/// can happen at any time.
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

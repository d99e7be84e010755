//! The rules of a host's owner: the programs apply them, or the node says that they do not.

mod firewall;
mod ipsec;
mod routing;

use swarm_testkit::netns::{Netns, run};

/// Runs a script in a namespace, and returns its output.
#[track_caller]
pub(crate) fn shell(netns: &Netns, script: &str) -> String {
    run(netns.command("sh").args(["-ec", script])).unwrap()
}

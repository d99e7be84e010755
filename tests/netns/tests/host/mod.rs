//! The agent as a part of its host: reboots, damaged files, sockets, users, and `swarm-agent check`.

mod api_socket;
mod check;
mod damaged_files;
mod manager_user;
mod reboot;

use swarm_testkit::lab::{Lab, Plan};

/// One host, without an agent.
fn lab() -> Lab {
    Lab::start(&Plan::from_environment(1).unwrap()).unwrap()
}

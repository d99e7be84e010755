//! The agent as a part of its host: crashes, reboots, damaged files, sockets, users, metrics, its
//! image, and `swarm-agent check`.

pub(crate) mod agent_image;
mod alerts;
mod api_socket;
mod check;
pub(crate) mod crash_recovery;
mod damaged_files;
mod manager_user;
pub(crate) mod metrics;
mod read_only_socket;
mod reboot;

use swarm_testkit::lab::{Lab, Plan};

/// One host, without an agent.
fn lab() -> Lab {
    Lab::start(&Plan::from_environment(1).unwrap()).unwrap()
}

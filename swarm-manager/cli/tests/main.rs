//! Whole commands: against recorded exchanges, and what they refuse.

mod captures;
mod contexts;
mod refusals;

use swarm_manager_cli::Environment;

/// Only `SWARM_HOST` is set, and there is no home directory.
fn with_host(host: &str) -> Environment {
    Environment {
        swarm_host: Some(host.to_owned()),
        ..Environment::default()
    }
}

//! This node in memory: one file for each trait of the host.

mod bans;
mod containers;
mod images;
mod lifecycle;
mod networks;
mod swarm;
mod system;
mod volumes;

use std::sync::Arc;

use swarm_agent_engine_api::HostError;

use super::world::World;

pub(crate) struct FakeHost(pub(crate) Arc<World>);

type Result<T> = core::result::Result<T, HostError>;

impl FakeHost {
    fn record(&self, what: String) {
        self.0.lock().asked.push(what);
    }
}

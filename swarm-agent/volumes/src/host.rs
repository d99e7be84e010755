//! The parts of the agent that the jobs need: the node's containers, and the way to the leader.

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use swarm_agent_core::volumes::{User, keeper::CopyError};
use swarm_model::{
    agent_call::{CallFailure, VolumePass},
    types::Task,
    volumes::VolumeReport,
};

/// The containers of this node.
#[async_trait]
pub trait Containers: Send + Sync {
    /// The containers that mount a volume.
    async fn users(&self, volume: &str) -> Result<Vec<User>, CopyError>;

    /// Makes sure that the node has the image of a task.
    async fn pull_image(&self, task: &Task) -> Result<(), CopyError>;

    /// Runs `work` while no container can write to a group of volumes, and returns the length of the
    /// freeze. `None` if the limit has ended the freeze first. Blocks.
    fn while_frozen(
        &self,
        group: &[String],
        limit: Duration,
        work: &mut dyn FnMut(),
    ) -> Result<Option<Duration>, CopyError>;
}

/// The swarm's leader, as this node reaches it.
#[async_trait]
pub trait Leader: Send + Sync {
    /// Asks for a pass, whose bytes the leader relays from the volume's home.
    async fn fetch(
        &self,
        pass: &VolumePass,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, CallFailure>>, CallFailure>;

    /// Sends a report in the present session. Without one it is dropped.
    fn report(&self, report: VolumeReport);
}

//! The clients that reach no published port.

use async_trait::async_trait;
use swarm_api::bans::BanList;
use swarm_model::types::BanChange;

use super::HostError;

/// What the routes need of the bans.
#[async_trait]
pub trait Bans: Send + Sync + 'static {
    /// The host's own bans and its swarm's.
    async fn bans(&self) -> Result<BanList, HostError>;

    /// Changes the swarm's bans on a manager, and the host's own elsewhere. Returns warnings.
    /// With `skips_nodes`, a range that covers a node is a warning and not an error.
    async fn change_bans(
        &self,
        change: BanChange,
        skips_nodes: bool,
    ) -> Result<Vec<String>, HostError>;
}

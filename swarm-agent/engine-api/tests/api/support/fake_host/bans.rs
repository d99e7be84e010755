//! A fake of [`Bans`], which has none and records the changes.

use async_trait::async_trait;
use swarm_agent_engine_api::Bans;
use swarm_api::bans::BanList;
use swarm_model::types::BanChange;

use super::{FakeHost, Result};

#[async_trait]
impl Bans for FakeHost {
    async fn bans(&self) -> Result<BanList> {
        Ok(BanList::default())
    }

    async fn change_bans(&self, change: BanChange, _skips_nodes: bool) -> Result<Vec<String>> {
        self.record(format!("{change:?}"));
        Ok(Vec::new())
    }
}

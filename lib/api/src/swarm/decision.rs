//! Our own member of a service: the latest decisions of the controllers about it.

use swarm_derive::docker;
use swarm_model::types;

/// What a controller has decided, and why.
#[docker(omitempty, output_only, types::Decision)]
pub struct Decision {
    /// When.
    #[core(at)]
    pub time: String,
    /// `versions`, `devices`, `cron`, `start`, `rebalance`, `update`, `sleep` or `canary`.
    pub controller: String,
    /// A stable word for scripts.
    pub action: String,
    /// `done`, `waiting` or `failed`. The last two stand until the controller decides again.
    pub outcome: String,
    /// Explanation for users.
    pub message: String,
    /// More about it, for those who may read the whole specification.
    pub detail: String,
    /// The task that it is about.
    #[serde(rename = "TaskID")]
    #[core(task)]
    #[or_default]
    pub task_id: String,
}

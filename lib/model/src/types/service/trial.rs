//! The trial of an update: canaries run beside the old tasks, while the rollout is held as for a
//! start order.

use serde::{Deserialize, Serialize};

use super::{Controller, Service, UpdateState, UpdateStatus};
use crate::time::Timestamp;

/// The leader's record of a trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trial {
    /// How far it is.
    pub state: TrialState,
    /// When that state began.
    pub since: Timestamp,
    /// The number of the release that is tried, which a promotion must name.
    pub release: u64,
}

/// How far a [`Trial`] is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialState {
    /// The start order is not met yet.
    #[default]
    Waiting,
    /// Some canaries do not run yet.
    Starting,
    /// All canaries run.
    Running,
    /// A canary has failed. The old tasks go on.
    Failed,
    /// The rollout is to begin.
    Promoted,
    /// The leader has yet to stop the last canaries, or to give them their slots.
    Over,
}

impl Service {
    /// The trial that holds the rollout back.
    pub fn open_trial(&self) -> Option<Trial> {
        self.trial.filter(|trial| trial.state != TrialState::Over)
    }

    /// A trial as an update, which is all that Docker's client knows.
    pub(super) fn trial_status(&self) -> Option<UpdateStatus> {
        let state = match self.trial?.state {
            TrialState::Waiting | TrialState::Over => return None,
            TrialState::Starting | TrialState::Running | TrialState::Promoted => {
                UpdateState::Updating
            }
            TrialState::Failed => UpdateState::Paused,
        };
        Some(UpdateStatus {
            state,
            started_at: self.start_hold?.since,
            completed_at: None,
            message: self.latest_decision(Controller::Canary)?.message.clone(),
        })
    }
}

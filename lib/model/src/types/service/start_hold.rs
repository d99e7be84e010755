//! A rollout that waits for other services, and the specification that applies until then.

use alloc::{format, string::String};

use serde::{Deserialize, Serialize};

use super::{Service, ServiceSpec, UpdateState, UpdateStatus};
use crate::{
    time::Timestamp,
    types::{Annotations, Controller, Outcome},
};

/// The label with the services that a rollout waits for.
pub const START_AFTER_LABEL: &str = "swarm.start.after";

/// No task of the service's current specification may start yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartHold {
    /// The version of the previous specification, whose tasks go on and are replaced as before.
    /// `None` if nothing runs meanwhile: before the first rollout, after 0 replicas, and in a job.
    pub in_force: Option<u64>,
    /// When the rollout was requested.
    pub since: Timestamp,
    /// Whether the specification in force has got a new secret or a restart since. The status of the
    /// update is then that of this repair.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_repaired: bool,
}

impl Service {
    /// The earlier specification whose tasks go on while a rollout waits.
    pub fn spec_in_force(&self) -> Option<&ServiceSpec> {
        self.start_hold?.in_force.and(self.previous_spec.as_ref())
    }

    /// The specification that a rollback returns to.
    pub fn rollback_spec(&self) -> Option<&ServiceSpec> {
        self.waiting_specs.last().or(self.previous_spec.as_ref())
    }

    /// The specification whose ports, networks and volumes are in use now.
    pub fn serving_spec(&self) -> &ServiceSpec {
        self.spec_in_force().unwrap_or(&self.spec)
    }

    /// A wait that only a user can end, as a paused update. Docker's client would wait for ever.
    pub(super) fn blocked_status(&self) -> Option<UpdateStatus> {
        let hold = self.start_hold?;
        let latest = self.latest_decision(Controller::Start)?;
        (latest.outcome == Outcome::Failed).then(|| UpdateStatus {
            state: UpdateState::Paused,
            started_at: hold.since,
            completed_at: None,
            message: latest.message.clone(),
        })
    }
}

impl Annotations {
    /// The services that a name in this one's labels can mean. The first that exists is meant.
    pub fn meanings_of(&self, name: &str) -> impl Iterator<Item = String> + use<> {
        let stack = self.stack();
        let in_stack = (!stack.is_empty()).then(|| format!("{stack}_{name}"));
        in_stack.into_iter().chain([String::from(name)])
    }
}

//! The first phase of a move at its source, which finds out whether the volume can move and how
//! large it is. Tasks may start meanwhile.

use swarm_model::{types::Labels, volumes::VolumeFact};

use super::{
    context::{Context, Owner},
    job::{Action, CopyError, Outcome},
};
use crate::volumes::check_only_tasks;

#[derive(Debug)]
pub(super) struct Measurement {
    /// The epoch of the move.
    pub(super) epoch: u64,
    labels: Labels,
    has_checked_users: bool,
}

impl Measurement {
    pub(super) fn begin(name: &str, epoch: u64, labels: Labels, context: &mut Context) -> Self {
        context.start(Owner::Measurement, name, Action::ListUsers);
        Self {
            epoch,
            labels,
            has_checked_users: false,
        }
    }

    /// Takes the outcome of its job, and returns the fact after the last one.
    pub(super) fn finish(
        &mut self,
        name: &str,
        outcome: Outcome,
        context: &mut Context,
    ) -> Result<Option<VolumeFact>, CopyError> {
        if self.has_checked_users {
            return Ok(Some(VolumeFact::Measured {
                bytes: outcome.into_number()?,
                labels: self.labels.clone(),
            }));
        }

        check_only_tasks(name, &outcome.into_users()?).map_err(CopyError::Node)?;
        self.has_checked_users = true;
        context.start(Owner::Measurement, name, Action::MeasureVolume);
        Ok(None)
    }
}

//! The care of a volume's standby slots between cycles: it gives up those that the record has no use
//! for, and reports the good copy.

use core::mem;

use swarm_model::volumes::VolumeFact;

use super::{
    context::{Context, LastReport, Owner},
    job::{Action, CopyError, Outcome, StandbyCopy},
};
use crate::volumes::standby;

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    Reading,
    CleaningUp,
}

#[derive(Debug, Default)]
pub(super) struct SlotCare {
    stage: Stage,
    /// Whether the record or the slots may have changed since the last read began.
    pub(super) is_due: bool,
    /// Whether the last read has found no slot.
    is_empty: bool,
    pub(super) reported: LastReport,
}

impl SlotCare {
    pub(super) fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    /// Whether nothing is left of the standby copy.
    pub(super) fn is_done(&self) -> bool {
        self.is_idle() && !self.is_due && self.is_empty
    }

    /// Reads the slots if that is due. No cycle may have them.
    pub(super) fn advance(&mut self, name: &str, context: &mut Context) {
        if self.is_idle() && self.is_due {
            self.is_due = false;
            self.is_empty = false;
            self.stage = Stage::Reading;
            context.start(Owner::SlotCare, name, Action::ReadSlots);
        }
    }

    /// Takes the result of its job. After an error, the next poll tries again.
    pub(super) fn finish(
        &mut self,
        name: &str,
        result: Result<Outcome, CopyError>,
        context: &mut Context,
    ) {
        if mem::take(&mut self.stage) == Stage::CleaningUp {
            self.is_due |= result.is_ok();
        } else if let Ok(copy) = result.and_then(Outcome::into_slots) {
            self.decide(name, *copy, context);
        }
    }

    fn decide(&mut self, name: &str, copy: StandbyCopy, context: &mut Context) {
        let volume = context.record(name);
        if let Some(step) = standby::cleanup(volume, &context.node, &copy.slots) {
            self.stage = Stage::CleaningUp;
            context.start(Owner::SlotCare, name, Action::CleanUp(step));
            return;
        }

        self.is_empty = copy.slots.iter().all(Option::is_none);
        let good = volume.and_then(|volume| standby::report(volume, &context.node, copy.good));
        if let Some(good) = good {
            self.reported.send(name, VolumeFact::Standby(good), context);
        }
    }
}

//! A round over one volume: it reads the disk and changes it until it follows the record, reports
//! what it finds, admits the tasks that wait, and deletes leftovers. A task's admission follows the
//! report, so that the report cannot reach the leader after that task's states.

use alloc::{boxed::Box, string::ToString as _, vec::Vec};
use core::mem;

use swarm_model::{types::Watch, volumes::VolumeFact};

use super::{
    context::{Context, LastReport, Owner},
    job::{Action, CopyError, Leftover, Outcome, RequestId},
    messages::{Admission, Command},
};
use crate::volumes::{NodeStep, OnDisk, User, admit, check_no_container, node_step, stray_step};

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Reading,
    Applying,
    /// The next step depends on the containers.
    ListingUsers(Box<OnDisk>),
    /// A former home's copy is compared with the state that was promoted.
    Comparing(Box<OnDisk>),
    /// A cancelled move has yet to leave the staging directory.
    AwaitingStaging,
    Tidying,
}

/// The point of a round at which the keeper has to act.
#[derive(Debug)]
pub(super) enum Turn {
    /// The move to this node is to be cancelled, because its directory must go.
    NeedsStaging,
    /// The disk follows the record. The keeper starts the step's work, and calls [`Round::tidy`].
    Settled(NodeStep, Box<OnDisk>),
}

#[derive(Debug, Default)]
pub(super) struct Round {
    stage: Stage,
    /// Whether the record or the disk may have changed since the last read began.
    pub(super) is_due: bool,
    pub(super) reported: LastReport,
    /// Whether the slots were verified just before the last read.
    is_verified: bool,
    /// The admissions that have arrived since the last read began.
    waiting: Vec<RequestId>,
    /// The admissions that the present round decides.
    admitting: Vec<RequestId>,
}

impl Round {
    pub(super) fn request_admission(&mut self, request: RequestId) {
        self.waiting.push(request);
        self.is_due = true;
    }

    pub(super) const fn is_at_rest(&self) -> bool {
        matches!(self.stage, Stage::Idle) && !self.is_due
    }

    /// Begins a round if one is due.
    pub(super) fn advance(&mut self, name: &str, has_move: bool, context: &mut Context) {
        if matches!(self.stage, Stage::AwaitingStaging) && !has_move {
            self.stage = Stage::Idle;
            self.is_due = true;
        }
        if matches!(self.stage, Stage::Idle) && self.is_due && !context.is_locked(name) {
            self.read(name, context);
        }
    }

    /// Takes the result of the round's job. `has_move` says whether a move may write to the staging
    /// directory.
    pub(super) fn finish(
        &mut self,
        name: &str,
        result: Result<Outcome, CopyError>,
        has_move: bool,
        context: &mut Context,
    ) -> Option<Turn> {
        let stage = mem::take(&mut self.stage);
        let turn = result.and_then(|outcome| match stage {
            Stage::Reading => Ok(self.decide(name, outcome.into_disk()?, has_move, context)),
            Stage::Applying => {
                self.read(name, context);
                Ok(None)
            }
            Stage::ListingUsers(disk) => {
                self.decide_by_users(name, disk, &outcome.into_users()?, context)
            }
            Stage::Comparing(disk) => {
                Ok(self.decide_by_fingerprint(name, disk, outcome.into_survey()?, context))
            }
            Stage::Tidying | Stage::Idle | Stage::AwaitingStaging => Ok(None),
        });

        turn.unwrap_or_else(|error| {
            self.reply(&Err(error.to_string()), context);
            self.fail(name, &error, context);
            None
        })
    }

    /// Ends a round that has settled.
    pub(super) fn tidy(&mut self, name: &str, leftovers: Vec<Leftover>, context: &mut Context) {
        self.start(Stage::Tidying, name, Action::Tidy(leftovers), context);
    }

    /// Gives up the volume's move. A search does not wait for a disk that cannot be read.
    pub(super) fn fail(&mut self, name: &str, error: &CopyError, context: &mut Context) {
        let Some(volume) = context.record(name) else {
            return;
        };
        if volume.moving.is_some() {
            let fact = VolumeFact::Failed(error.to_string());
            self.reported.send(name, fact, context);
        } else if volume.node.is_empty() && !volume.policy().searches_first() {
            self.reported.send(name, VolumeFact::Absent, context);
        }
    }

    fn start(&mut self, stage: Stage, name: &str, action: Action, context: &mut Context) {
        self.stage = stage;
        context.start(Owner::Round, name, action);
    }

    fn read(&mut self, name: &str, context: &mut Context) {
        self.is_due = false;
        self.admitting.append(&mut self.waiting);
        self.start(Stage::Reading, name, Action::Read, context);
    }

    fn decide(
        &mut self,
        name: &str,
        disk: Box<OnDisk>,
        has_move: bool,
        context: &mut Context,
    ) -> Option<Turn> {
        let step = next_step(name, &disk, context);
        if step.takes_staging() && has_move {
            self.stage = Stage::AwaitingStaging;
            return Some(Turn::NeedsStaging);
        }
        // `volume adopt` has the copy checked beforehand, and an automatic promotion does not.
        if is_small_promotion(&step, &disk) && !mem::replace(&mut self.is_verified, true) {
            self.start(Stage::Applying, name, Action::VerifySlots, context);
            return None;
        }
        self.is_verified = false;

        if step.changes_disk() {
            self.start(Stage::Applying, name, Action::Apply(step), context);
            return None;
        }

        let needs_users = matches!(
            step,
            NodeStep::Report(VolumeFact::Sealed)
                | NodeStep::SetAsideUnused
                | NodeStep::DeleteUnused
                | NodeStep::Compare(_)
        );
        if let NodeStep::Report(fact) = &step
            && !needs_users
        {
            self.reported.send(name, fact.clone(), context);
        }

        if let Some(first) = self.admit(name, &disk, context) {
            self.start(Stage::Applying, name, Action::Apply(first), context);
            return None;
        }
        if needs_users {
            self.start(Stage::ListingUsers(disk), name, Action::ListUsers, context);
            return None;
        }
        Some(Turn::Settled(step, disk))
    }

    /// Takes the step anew, because the record may have changed while the containers were listed.
    fn decide_by_users(
        &mut self,
        name: &str,
        disk: Box<OnDisk>,
        users: &[User],
        context: &mut Context,
    ) -> Result<Option<Turn>, CopyError> {
        let step = next_step(name, &disk, context);
        if step == NodeStep::Report(VolumeFact::Sealed) {
            check_no_container(name, users).map_err(CopyError::Node)?;
            self.reported.send(name, VolumeFact::Sealed, context);
        }

        let is_unused = users.iter().all(|user| !user.is_running);
        if step == NodeStep::SetAsideUnused && is_unused {
            let action = Action::Apply(NodeStep::SetAside);
            self.start(Stage::Applying, name, action, context);
            return Ok(None);
        }
        if step == NodeStep::DeleteUnused && users.iter().any(|user| !user.is_task) {
            self.reported.send(name, VolumeFact::Deleted, context);
        } else if step == NodeStep::DeleteUnused && is_unused {
            let action = Action::Apply(NodeStep::Delete);
            self.start(Stage::Applying, name, action, context);
            return Ok(None);
        }
        if matches!(step, NodeStep::Compare(_)) && is_unused {
            self.start(Stage::Comparing(disk), name, Action::Survey, context);
            return Ok(None);
        }
        Ok(Some(Turn::Settled(NodeStep::Rest, disk)))
    }

    /// Deletes a former home's copy only if it has nothing that the promoted one lacks.
    fn decide_by_fingerprint(
        &mut self,
        name: &str,
        disk: Box<OnDisk>,
        found: Option<u64>,
        context: &mut Context,
    ) -> Option<Turn> {
        if let NodeStep::Compare(promoted) = next_step(name, &disk, context) {
            if found == Some(promoted) {
                let action = Action::Apply(NodeStep::Delete);
                self.start(Stage::Applying, name, action, context);
                return None;
            }
            self.reported.send(name, VolumeFact::Diverged, context);
        }
        Some(Turn::Settled(NodeStep::Rest, disk))
    }

    /// Replies to the round's admissions, or returns the step that has to come first.
    fn admit(&mut self, name: &str, disk: &OnDisk, context: &mut Context) -> Option<NodeStep> {
        if self.admitting.is_empty() {
            return None;
        }
        let Some(volume) = context.record(name) else {
            self.reply(&Ok(None), context);
            return None;
        };

        let is_local = !disk.copy.as_ref().is_some_and(|copy| copy.has_options);
        let admission = match admit(volume, &context.node, disk) {
            Ok(first) if first.changes_disk() => return Some(first),
            Ok(_) => Ok(is_local.then(|| Box::new(volume.clone()))),
            Err(refusal) => Err(refusal),
        };
        self.reply(&admission, context);
        None
    }

    fn reply(&mut self, admission: &Admission, context: &mut Context) {
        for request in self.admitting.drain(..) {
            let reply = Command::Admitted(request, admission.clone());
            context.commands.push(reply);
        }
    }
}

/// Whether the step takes a copy that is as small as an automatic one.
fn is_small_promotion(step: &NodeStep, disk: &OnDisk) -> bool {
    let NodeStep::Promote(number, _) = step else {
        return false;
    };
    let slot = disk.standby[usize::from(*number)].as_ref();
    slot.is_some_and(|slot| slot.generation.files <= Watch::MAX_FILES)
}

fn next_step(name: &str, disk: &OnDisk, context: &Context) -> NodeStep {
    match context.record(name) {
        Some(volume) => node_step(volume, &context.node, disk),
        None => stray_step(disk),
    }
}

//! One copy of a group of volumes, at the node that receives it: a move, a standby's cycle, or the
//! local copy of a backup. All three check the room, copy until the passes converge, stop the
//! writers, copy once more, sync and mark.
//!
//! This file walks through the phases. `plan` lists their steps, and `steps` has each step's job.

mod conclusion;
mod member;
mod pacing;
mod plan;
mod steps;

use alloc::{
    collections::{BTreeMap, VecDeque},
    format,
    string::String,
    vec,
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    agent_call::BackupProgress,
    assignments::VolumeInfo,
    types::{MovePhase, Volume},
    volumes::VolumeFact,
};

pub(super) use self::{
    conclusion::{Conclusion, EndedCycle},
    member::Baseline,
};
use self::{
    member::Member,
    pacing::Pacing,
    plan::{Kind, Phase, Step, has_converged, sweeps},
};
use super::{
    context::{Context, Owner, ReplicationKey},
    job::{CopyError, Destination, JobId, Outcome, RequestId},
    messages::{BackupGroup, Command},
};

/// The rounds that are remembered. [`has_converged`] needs no more.
const KNOWN_ROUNDS: usize = 8;

/// The state that only one kind of copy has.
#[derive(Debug)]
enum Purpose {
    Move(Pacing),
    Cycle {
        is_disk_full: bool,
    },
    Backup {
        request: RequestId,
        max_freeze: Duration,
    },
}

/// The step whose job runs.
#[derive(Debug)]
struct RunningStep {
    job: JobId,
    /// The position of its member.
    position: usize,
    step: Step,
    began: Duration,
}

#[derive(Debug)]
pub(super) struct Replication {
    purpose: Purpose,
    /// Ordered by name, and never empty.
    members: Vec<Member>,
    /// `None` once it has ended.
    phase: Option<Phase>,
    phase_began: Duration,
    /// The steps that are left of the phase, with the positions of their members.
    steps: VecDeque<(usize, Step)>,
    running: Option<RunningStep>,
    /// The lengths of the last rounds of live passes.
    rounds: Vec<Duration>,
    is_cancelled: bool,
    failure: Option<CopyError>,
}

impl Replication {
    pub(super) fn of_move(info: VolumeInfo) -> Self {
        let member = Member::new(info, Destination::Incoming);
        Self::new(Purpose::Move(Pacing::new()), vec![member])
    }

    /// `group` is not empty, and its records have the same cycle.
    pub(super) fn of_cycle(group: Vec<VolumeInfo>) -> Self {
        let member = |info| Member::new(info, Destination::StandbySlot(0));
        let purpose = Purpose::Cycle {
            is_disk_full: false,
        };
        Self::new(purpose, group.into_iter().map(member).collect())
    }

    /// `group` is not empty. Its volumes' `baselines` are taken.
    pub(super) fn of_backup(
        request: RequestId,
        group: BackupGroup,
        baselines: &mut BTreeMap<String, Baseline>,
    ) -> Self {
        let mut members = Vec::new();
        for (name, id) in group.volumes {
            let baseline = baselines.remove(&name).unwrap_or_default();
            let volume = Volume {
                name,
                id,
                ..Volume::default()
            };
            let tasks = Vec::new();
            let mut member = Member::new(VolumeInfo { volume, tasks }, Destination::BackupCopy);
            member.baseline = baseline;
            members.push(member);
        }

        let purpose = Purpose::Backup {
            request,
            max_freeze: group.max_freeze,
        };
        Self::new(purpose, members)
    }

    fn new(purpose: Purpose, members: Vec<Member>) -> Self {
        let mut replication = Self {
            purpose,
            members,
            phase: None,
            phase_began: Duration::ZERO,
            steps: VecDeque::new(),
            running: None,
            rounds: Vec::new(),
            is_cancelled: false,
            failure: None,
        };
        replication.enter(Phase::Checking, Duration::ZERO);
        replication
    }

    pub(super) fn key(&self) -> ReplicationKey {
        match self.kind() {
            Kind::Move => ReplicationKey::Move(self.first().name().into()),
            Kind::Cycle => ReplicationKey::Cycle(self.first().name().into()),
            Kind::Backup => ReplicationKey::Backup,
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(Member::name)
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.phase.is_none()
    }

    pub(super) fn serves(&self, id: RequestId) -> bool {
        matches!(self.purpose, Purpose::Backup { request, .. } if request == id)
    }

    /// The time of the next pass, if a move waits for that.
    pub(super) fn wake_at(&self, context: &Context) -> Option<Duration> {
        let Purpose::Move(pacing) = &self.purpose else {
            return None;
        };
        let next = pacing.next_pass(self.move_phase(context)?);
        next.filter(|_| self.phase == Some(Phase::Quiescing))
    }

    /// Ends the copy as soon as its job has finished.
    pub(super) fn cancel(&mut self, context: &mut Context) {
        if let Some(running) = &self.running
            && running.step.is_interruptible()
            && !self.is_cancelled
        {
            context.commands.push(Command::Cancel(running.job));
        }
        self.is_cancelled = true;
    }

    /// Reports that a move is ready for the writers to stop, if it is.
    pub(super) fn report_convergence(&self, context: &mut Context) {
        if let Purpose::Move(pacing) = &self.purpose
            && let Some(estimate) = pacing.estimate
            && self.move_phase(context) == Some(MovePhase::Copying)
        {
            context.report(self.first().name(), VolumeFact::Copied(estimate));
        }
    }

    /// Passes on how far the running pass is.
    pub(super) fn report_progress(&self, done_bytes: u64, context: &mut Context) {
        let Some(running) = &self.running else {
            return;
        };
        let member = &self.members[running.position];

        match self.purpose {
            Purpose::Move(_) if running.step == Step::LivePass && !self.is_cancelled => {
                context.report(member.name(), VolumeFact::Progress(done_bytes));
            }
            Purpose::Backup { request, .. } => {
                let progress = BackupProgress {
                    step: format!("copying {}", member.name()),
                    done_bytes,
                    total_bytes: member.volume_bytes,
                    ..BackupProgress::default()
                };
                let command = Command::BackupProgress(request, progress);
                context.commands.push(command);
            }
            Purpose::Move(_) | Purpose::Cycle { .. } => {}
        }
    }

    /// Starts the next job, unless one runs or the copy has to wait.
    pub(super) fn advance(&mut self, context: &mut Context) {
        if !self.is_wanted(context) {
            self.cancel(context);
        }

        while let Some(phase) = self.phase.filter(|_| self.running.is_none()) {
            let next = self.steps.front().copied();
            if self.must_abandon(phase, next.map(|(_, step)| step)) {
                self.fail(CopyError::Cancelled, context.now);
            } else if let Some((position, step)) = next {
                if !self.start(position, step, context) {
                    return;
                }
            } else if !self.end_phase(phase, context) {
                return;
            }
        }
    }

    /// Takes the result of the running job.
    pub(super) fn finish(&mut self, result: Result<Outcome, CopyError>, context: &Context) {
        let Some(RunningStep {
            position,
            step,
            began,
            ..
        }) = self.running.take()
        else {
            return;
        };
        let taken =
            result.and_then(|outcome| self.take_outcome(position, step, outcome, began, context));
        let Err(error) = taken else {
            return;
        };

        let is_pass = matches!(step, Step::LivePass | Step::LastPass);
        let is_untouched = matches!(error, CopyError::Source { has_begun, .. } if !has_begun);
        if (is_pass && !is_untouched) || step == Step::CheckUnchanged {
            self.members[position].baseline.pass = 0;
        }

        // A copy that cannot be checked is sent again.
        if step == Step::CheckUnchanged || self.phase >= Some(Phase::Abandoning) {
            return;
        }
        if let Purpose::Move(pacing) = &mut self.purpose
            && matches!(error, CopyError::Source { .. })
            && pacing.retry(step == Step::LastPass, context.now)
        {
            self.rounds.clear();
            return self.enter(Phase::Quiescing, context.now);
        }
        self.fail(error, context.now);
    }

    const fn kind(&self) -> Kind {
        match self.purpose {
            Purpose::Move(_) => Kind::Move,
            Purpose::Cycle { .. } => Kind::Cycle,
            Purpose::Backup { .. } => Kind::Backup,
        }
    }

    fn first(&self) -> &Member {
        &self.members[0]
    }

    /// The phase in the present record, if that still has this move.
    fn move_phase(&self, context: &Context) -> Option<MovePhase> {
        let own = self.first().volume();
        let volume = context.record(&own.name)?;
        let is_same = volume.id == own.id && volume.epoch == own.epoch;
        volume
            .phase()
            .filter(|phase| is_same && *phase >= MovePhase::Copying && !volume.is_unconfirmed())
    }

    fn is_wanted(&self, context: &Context) -> bool {
        let has_cycle = |member: &Member| {
            let volume = context.record(member.name());
            volume.and_then(|volume| volume.cycle_to(&context.node)) == Some(member.cycle())
        };
        match self.kind() {
            Kind::Move => self.move_phase(context).is_some(),
            Kind::Cycle => self.members.iter().all(has_cycle),
            Kind::Backup => true,
        }
    }

    /// A whole pass is still synced, and a group that has all its last passes is still marked. Only a
    /// move must not mark a directory whose epoch has ended.
    fn must_abandon(&self, phase: Phase, next: Option<Step>) -> bool {
        let last_phase = match self.kind() {
            Kind::Move => Phase::Marking,
            Kind::Cycle | Kind::Backup => Phase::Final,
        };
        self.is_cancelled && phase <= last_phase && next != Some(Step::SyncPass)
    }

    fn fail(&mut self, error: CopyError, now: Duration) {
        self.failure = Some(error);
        self.enter(Phase::Abandoning, now);
    }

    fn enter(&mut self, phase: Phase, now: Duration) {
        self.phase = Some(phase);
        self.phase_began = now;

        self.steps.clear();
        for sweep in sweeps(self.kind(), phase) {
            for position in 0..self.members.len() {
                let own = sweep
                    .iter()
                    .filter(|step| position == 0 || !step.is_for_group());
                self.steps.extend(own.map(|step| (position, *step)));
            }
        }
    }

    /// Starts or skips the next step. Returns false if it has to wait for the volume's lock.
    fn start(&mut self, position: usize, step: Step, context: &mut Context) -> bool {
        let member = &self.members[position];
        if let Some(action) = self.action(step, member, context.now) {
            if action.is_exclusive() && context.is_locked(member.name()) {
                return false;
            }
            let owner = Owner::Replication(self.key());
            self.running = Some(RunningStep {
                job: context.start(owner, member.name(), action),
                position,
                step,
                began: context.now,
            });
        }

        self.steps.pop_front();
        if self.kind() == Kind::Backup && step == Step::LivePass {
            self.report_progress(0, context);
        }
        true
    }

    /// Leaves a phase whose steps are done. Returns false if a move has to wait for its next pass.
    fn end_phase(&mut self, phase: Phase, context: &mut Context) -> bool {
        let next = match phase {
            // An agent that has restarted may have completed the cycle already.
            Phase::Checking if self.has_cycle_on_disk() => Phase::Concluding,
            Phase::Checking => Phase::Preparing,
            Phase::Preparing if self.kind() == Kind::Move => Phase::Quiescing,
            Phase::Preparing => Phase::Live,
            Phase::Live => self.end_round(context),
            Phase::Quiescing if self.kind() == Kind::Move => {
                if self.wake_at(context).is_none_or(|due| due > context.now) {
                    return false;
                }
                let is_sealed = self.move_phase(context) == Some(MovePhase::Final);
                if is_sealed { Phase::Final } else { Phase::Live }
            }
            Phase::Quiescing => Phase::Final,
            Phase::Final => Phase::Marking,
            Phase::Marking => Phase::Concluding,
            Phase::Concluding | Phase::Abandoning => Phase::Reporting,
            Phase::Reporting => {
                self.phase = None;
                return true;
            }
        };
        self.enter(next, context.now);
        true
    }

    /// Ends a round of live passes, and returns the next phase. A move asks its record for that.
    fn end_round(&mut self, context: &mut Context) -> Phase {
        let length = context.now.saturating_sub(self.phase_began);
        if self.rounds.len() == KNOWN_ROUNDS {
            self.rounds.remove(0);
        }
        self.rounds.push(length);
        let is_converged = has_converged(&self.rounds);

        if let Purpose::Move(pacing) = &mut self.purpose {
            pacing.note_pass(is_converged.then_some(length), context.now);
            self.report_convergence(context);
            return Phase::Quiescing;
        }
        if is_converged {
            Phase::Quiescing
        } else {
            Phase::Live
        }
    }

    fn has_cycle_on_disk(&self) -> bool {
        self.members.iter().all(|member| {
            let good = member.good.as_ref();
            good.is_some_and(|good| good.cycle == member.cycle())
        })
    }
}

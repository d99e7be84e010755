//! The home's side of a move or a cycle, which sends the passes that the target asks for.
//!
//! In a cycle, the request for the last pass of a group's first volume freezes the writers of all,
//! and takes a snapshot of each. Nothing is sent before the thaw.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    agent_call::VolumePass,
    types::{MovePhase, Standby, Volume},
};

use super::{
    context::{Context, Owner},
    index_age::IndexAge,
    job::{Action, CopyError, FreezePurpose, Leftover, Outcome, RequestId, Sending},
    messages::Command,
};
use crate::volumes::OnDisk;

/// How long a request waits for its cycle. The target's assignments may arrive before the home's.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
const RESTARTED: &str = "its agent has restarted during the copy";

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// Waits for the record, or for its turn.
    Waiting,
    Reading,
    Freezing(Vec<String>),
    Sending {
        began: Duration,
    },
}

#[derive(Debug)]
struct Request {
    pass: VolumePass,
    stage: Stage,
    /// The end of its wait for the record.
    deadline: Duration,
}

impl Request {
    const fn is_of_cycle(&self) -> bool {
        self.pass.cycle != 0
    }

    /// Whether both cannot run together. A volume has one index for moves, and a home serves one
    /// pass of a cycle at a time.
    fn excludes(&self, other: &Self) -> bool {
        self.is_of_cycle() == other.is_of_cycle()
            && (self.is_of_cycle() || self.pass.name == other.pass.name)
    }
}

/// The pass of a cycle that the shell holds for the next step, with that cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeldPass {
    Live(u64),
    Frozen(u64),
}

/// The memory of a volume's cycles.
#[derive(Debug, Default)]
struct Cycles {
    indexes: [IndexAge; 2],
    held: Option<HeldPass>,
    /// The last cycle that has frozen the group which begins with this volume.
    last_freeze: u64,
}

#[derive(Debug, Default)]
pub(super) struct Source {
    requests: BTreeMap<RequestId, Request>,
    /// The last pass of each moving volume that this agent has sent. The index of another one may
    /// have been through a power cut.
    sent: BTreeMap<String, u64>,
    cycles: BTreeMap<String, Cycles>,
}

fn refusal(text: &str) -> CopyError {
    CopyError::Node(text.into())
}

/// The standby's record, if it has the cycle of a pass and this node is the home.
fn standby_of<'c>(pass: &VolumePass, context: &'c Context) -> Option<&'c Standby> {
    let volume = context.record(&pass.name)?;
    let is_home = volume.id == pass.id && volume.node == context.node;
    let standby = volume.standby.as_ref()?;
    (is_home && standby.running() == Some(pass.cycle)).then_some(standby)
}

impl Source {
    pub(super) fn request(&mut self, id: RequestId, pass: VolumePass, context: &Context) {
        let request = Request {
            pass,
            stage: Stage::Waiting,
            deadline: context.now + RECORD_TIMEOUT,
        };
        self.requests.insert(id, request);
    }

    /// Ends a request that has not begun. The job of another one fails at its next write.
    pub(super) fn withdraw(&mut self, id: RequestId, context: &mut Context) {
        let request = self.requests.get(&id);
        if request.is_some_and(|request| request.stage == Stage::Waiting) {
            self.reply(id, Err(CopyError::Cancelled), context);
        }
    }

    pub(super) fn wake_at(&self, context: &Context) -> Option<Duration> {
        let waiting = self
            .requests
            .values()
            .filter(|request| request.stage == Stage::Waiting && request.deadline > context.now);
        waiting.map(|request| request.deadline).min()
    }

    /// Begins the requests whose turn it is.
    pub(super) fn advance(&mut self, context: &mut Context) {
        let ids: Vec<RequestId> = self.requests.keys().copied().collect();
        for id in ids {
            if let Err(error) = self.begin(id, context) {
                self.reply(id, Err(error), context);
            }
        }
    }

    pub(super) fn finish(
        &mut self,
        id: RequestId,
        result: Result<Outcome, CopyError>,
        context: &mut Context,
    ) {
        if let Err(error) = result.and_then(|outcome| self.proceed(id, outcome, context)) {
            self.reply(id, Err(error), context);
        }
    }

    /// Forgets what the record has no use for, and returns the shell's part of that. `None` while a
    /// request may use it.
    pub(super) fn release(&mut self, name: &str, context: &Context) -> Option<Vec<Leftover>> {
        let is_in_use = |request: &Request| match &request.stage {
            Stage::Waiting => false,
            Stage::Freezing(group) => group.iter().any(|member| member == name),
            Stage::Reading | Stage::Sending { .. } => request.pass.name == name,
        };
        if self.requests.values().any(is_in_use) {
            return None;
        }

        let mut leftovers = Vec::new();
        let volume = context.record(name);
        let phase = volume.and_then(Volume::phase);
        if phase.is_none_or(|phase| phase == MovePhase::Checking) {
            self.sent.remove(name);
            leftovers.push(Leftover::MoveIndex);
        }

        let at_home = volume.filter(|volume| volume.node == context.node);
        let standby = at_home.and_then(|volume| volume.standby.as_ref());
        if let Some(cycles) = self.cycles.get_mut(name)
            && standby.and_then(Standby::running).is_none()
        {
            cycles.held = None;
            leftovers.push(Leftover::HeldPass(FreezePurpose::Standby));
        }
        if standby.is_none() {
            self.cycles.remove(name);
            leftovers.push(Leftover::StandbyIndexes);
        }
        Some(leftovers)
    }

    fn reply(&mut self, id: RequestId, result: Result<(), CopyError>, context: &mut Context) {
        self.requests.remove(&id);
        context.commands.push(Command::Sent(id, result));
    }

    fn start(&mut self, id: RequestId, stage: Stage, action: Action, context: &mut Context) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.stage = stage;
            context.start(Owner::Source(id), &request.pass.name, action);
        }
    }

    fn send(&mut self, id: RequestId, sending: Sending, context: &mut Context) {
        let stage = Stage::Sending { began: context.now };
        self.start(id, stage, Action::Send(id, sending), context);
    }

    fn begin(&mut self, id: RequestId, context: &mut Context) -> Result<(), CopyError> {
        let Some(request) = self.requests.get(&id) else {
            return Ok(());
        };
        if request.stage != Stage::Waiting {
            return Ok(());
        }
        if request.is_of_cycle() && standby_of(&request.pass, context).is_none() {
            let is_assigned = context.record(&request.pass.name).is_some();
            if is_assigned && context.now < request.deadline {
                return Ok(());
            }
            return Err(refusal("the home does not know this cycle"));
        }

        let mut others = self.requests.values();
        let has_rival =
            others.any(|other| other.stage != Stage::Waiting && other.excludes(request));
        if !has_rival && !context.is_locked(&request.pass.name) {
            self.start(id, Stage::Reading, Action::Read, context);
        }
        Ok(())
    }

    fn proceed(
        &mut self,
        id: RequestId,
        outcome: Outcome,
        context: &mut Context,
    ) -> Result<(), CopyError> {
        let Some(request) = self.requests.get(&id) else {
            return Ok(());
        };
        let pass = request.pass.clone();

        match &request.stage {
            Stage::Reading if pass.cycle == 0 => {
                let sending = self.pass_of_move(&pass, &*outcome.into_disk()?)?;
                self.send(id, sending, context);
            }
            Stage::Reading if pass.is_last => self.begin_last_pass(id, &pass, context)?,
            Stage::Reading => {
                let volume = context.record(&pass.name);
                let volume = volume
                    .filter(|volume| volume.id == pass.id)
                    .ok_or(CopyError::Cancelled)?;
                outcome.into_disk()?.data(volume).map_err(refusal)?;
                let sending = self.live_pass(&pass, context.now);
                self.send(id, sending, context);
            }
            Stage::Freezing(group) => {
                for name in group {
                    let cycles = self.cycles.entry(name.clone()).or_default();
                    cycles.held = Some(HeldPass::Frozen(pass.cycle));
                }
                self.send_snapshot(id, &pass, context)?;
            }
            Stage::Sending { began } => {
                self.note_sent(&pass, outcome.into_number()?, *began);
                self.reply(id, Ok(()), context);
            }
            Stage::Waiting => {}
        }
        Ok(())
    }

    /// Refuses other data, and a last pass without the seal of its epoch.
    fn pass_of_move(&mut self, pass: &VolumePass, disk: &OnDisk) -> Result<Sending, CopyError> {
        let stamp = disk.copy.as_ref().and_then(|copy| copy.stamp.as_ref());
        let Some(stamp) = stamp.filter(|stamp| stamp.id == pass.id) else {
            return Err(refusal("the source does not have the data"));
        };
        if pass.is_last && stamp.sealed != pass.epoch {
            return Err(refusal("the source is not sealed"));
        }

        let base = self.sent.remove(&pass.name).filter(|id| *id == pass.base);
        Ok(Sending::Move {
            base: base.unwrap_or_default(),
            is_last: pass.is_last,
        })
    }

    fn live_pass(&mut self, pass: &VolumePass, now: Duration) -> Sending {
        let cycles = self.cycles.entry(pass.name.clone()).or_default();
        cycles.held = None;

        let slot = pass.slot % 2;
        let base = cycles.indexes[usize::from(slot)].checked_base(pass.base, now);
        Sending::Live { slot, base }
    }

    /// Freezes once for each cycle. The target asks for it, and could do so without end.
    fn begin_last_pass(
        &mut self,
        id: RequestId,
        pass: &VolumePass,
        context: &mut Context,
    ) -> Result<(), CopyError> {
        let standby = standby_of(pass, context).ok_or(CopyError::Cancelled)?;
        if standby.group.first() != Some(&pass.name) {
            return self.send_snapshot(id, pass, context);
        }

        let first = self.cycles.entry(pass.name.clone()).or_default();
        if first.last_freeze == pass.cycle {
            return Err(refusal(
                "this cycle has had its freeze: the next one makes the copy",
            ));
        }
        first.last_freeze = pass.cycle;
        for name in &standby.group {
            self.take_held(name, HeldPass::Live(pass.cycle))?;
        }

        let group = standby.group.clone();
        let action = if standby.is_automatic {
            Action::Snapshot {
                group: group.clone(),
            }
        } else {
            Action::Freeze {
                purpose: FreezePurpose::Standby,
                group: group.clone(),
                limit: standby.max_freeze,
            }
        };

        let begun = group.iter().map(|name| (name.clone(), pass.cycle));
        context.snapshots.extend(begun);
        self.start(id, Stage::Freezing(group), action, context);
        Ok(())
    }

    fn send_snapshot(
        &mut self,
        id: RequestId,
        pass: &VolumePass,
        context: &mut Context,
    ) -> Result<(), CopyError> {
        self.take_held(&pass.name, HeldPass::Frozen(pass.cycle))?;
        self.send(id, Sending::Frozen, context);
        Ok(())
    }

    fn take_held(&mut self, name: &str, expected: HeldPass) -> Result<(), CopyError> {
        let held = self
            .cycles
            .get_mut(name)
            .and_then(|cycles| cycles.held.take());
        if held != Some(expected) {
            return Err(refusal(RESTARTED));
        }
        Ok(())
    }

    fn note_sent(&mut self, pass: &VolumePass, number: u64, began: Duration) {
        if pass.is_last {
            return;
        }
        if pass.cycle == 0 {
            self.sent.insert(pass.name.clone(), number);
            return;
        }

        let cycles = self.cycles.entry(pass.name.clone()).or_default();
        cycles.indexes[usize::from(pass.slot % 2)].note_pass(began);
        cycles.held = Some(HeldPass::Live(pass.cycle));
    }
}

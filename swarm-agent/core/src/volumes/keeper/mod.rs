//! The step machine of a node's volumes. [`Keeper::step`] takes an [`Event`] and returns
//! [`Command`]s. Most of them start a [`Job`], whose result is a later event.
//!
//! ```text
//!                 ┌─ round        the disk follows the record; tasks are admitted
//!   each volume ──┼─ measurement  the source of a move checks and measures it
//!                 ├─ watcher      the home reports the changes of a small volume
//!                 └─ slot_care    standby slots between cycles
//!   each copy ────── replication  a move to this node, a cycle to it, or a backup's local copy
//!   each request ─── source       a pass for the target of a move or a cycle
//! ```
//!
//! Each of these parts runs one job at a time. Two rules keep them apart:
//!
//! 1. A volume has one exclusive job at a time. No pass is exclusive, so no task waits for one.
//! 2. A directory belongs to its replication until that has ended, which is after its last job has
//!    finished. So a cancelled pass never writes to a directory that has got another use.
//!
//! The keeper stores nothing. A new one finds its way from the records and the disk.

mod context;
mod index_age;
mod job;
mod measurement;
mod messages;
mod replication;
mod round;
mod slot_care;
mod source;
#[cfg(test)]
mod tests;
mod watcher;

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
    vec::Vec,
};
use core::{mem, time::Duration};

use swarm_model::{assignments::VolumeInfo, id::NodeId, volumes::VolumeFact};

use self::{
    context::{Context, Owner, ReplicationKey},
    measurement::Measurement,
    replication::{Baseline, Conclusion, EndedCycle, Replication},
    round::{Round, Turn},
    slot_care::SlotCare,
    source::Source,
    watcher::Watcher,
};
pub use self::{
    job::{
        Action, CopyError, Destination, FreezePurpose, Frozen, Job, JobId, Leftover, Mark, Outcome,
        Passed, Quantity, RequestId, Sending, StandbyCopy,
    },
    messages::{Admission, BackupGroup, Command, Event},
};
use super::{NodeStep, OnDisk};

/// How often the disk is read while no record changes. The operator may remove a volume, or bring a
/// disk back.
const POLL: Duration = Duration::from_secs(5);

/// A volume that is assigned, or has left files.
#[derive(Debug, Default)]
struct Tracked {
    round: Round,
    measurement: Option<Measurement>,
    slot_care: SlotCare,
    watcher: Watcher,
    /// The last cycle of the group that begins with this volume.
    ended_cycle: Option<EndedCycle>,
    /// Whether the last round has deleted all leftovers of a volume without a record.
    is_cleared: bool,
}

impl Tracked {
    const fn poll(&mut self) {
        self.round.is_due = true;
        self.slot_care.is_due = true;
    }
}

/// See the module.
#[derive(Debug)]
pub struct Keeper {
    context: Context,
    volumes: BTreeMap<String, Tracked>,
    replications: BTreeMap<ReplicationKey, Replication>,
    source: Source,
    waiting_backups: VecDeque<(RequestId, BackupGroup)>,
    /// The state of the backups' local copies. A new agent knows none, and sends everything again.
    backup_baselines: BTreeMap<String, Baseline>,
    /// The volumes that may have something to start in the present step.
    touched: BTreeSet<String>,
    next_poll: Duration,
}

impl Keeper {
    pub fn new(node: NodeId, hostname: String) -> Self {
        Self {
            context: Context::new(node, hostname),
            volumes: BTreeMap::new(),
            replications: BTreeMap::new(),
            source: Source::default(),
            waiting_backups: VecDeque::new(),
            backup_baselines: BTreeMap::new(),
            touched: BTreeSet::new(),
            next_poll: Duration::ZERO,
        }
    }

    /// Takes an event. `now` is the time on a clock that never goes back.
    pub fn step(&mut self, event: Event, now: Duration) -> Vec<Command> {
        self.context.now = now;
        if self.volumes.is_empty() {
            self.next_poll = now + POLL;
        }

        self.take(event);
        self.advance();
        mem::take(&mut self.context.commands)
    }

    /// The time for the next [`Event::Timer`]. It changes with every step.
    pub fn wake_at(&self) -> Option<Duration> {
        let poll = (!self.volumes.is_empty()).then_some(self.next_poll);
        let replications = self.replications.values();
        let passes = replications.filter_map(|replication| replication.wake_at(&self.context));
        let deadline = self.source.wake_at(&self.context);
        let tracked = self.volumes.values();
        let surveys = tracked.filter_map(|tracked| tracked.watcher.wake_at());
        passes.chain(surveys).chain(poll).chain(deadline).min()
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Assigned(records) => self.assign(records),
            Event::LeftoversFound(names) => {
                for name in names {
                    self.track(&name).poll();
                }
            }
            Event::SessionOpened => self.open_session(),
            Event::TaskEnded(name) => {
                if self.volumes.contains_key(&name) {
                    self.report_again(&name);
                }
            }
            Event::Changed(name) => {
                if let Some(tracked) = self.volumes.get_mut(&name) {
                    tracked.watcher.note_change(self.context.now);
                    self.touched.insert(name);
                }
            }
            Event::AdmissionRequested(request, name) => {
                if self.volumes.contains_key(&name) {
                    self.track(&name).round.request_admission(request);
                } else {
                    self.command(Command::Admitted(request, Ok(None)));
                }
            }
            Event::PassRequested(request, pass) => {
                self.source.request(request, pass, &self.context);
            }
            Event::BackupRequested(request, group) if group.volumes.is_empty() => {
                self.command(Command::Copied(request, Ok(Vec::new())));
            }
            Event::BackupRequested(request, group) => {
                self.waiting_backups.push_back((request, group));
            }
            Event::Withdrawn(request) => self.withdraw(request),
            Event::Progress(job, bytes) => {
                if let Some(Owner::Replication(key)) = self.context.owner(job)
                    && let Some(replication) = self.replications.get(key)
                {
                    replication.report_progress(bytes, &mut self.context);
                }
            }
            Event::Finished(job, result) => self.finish(job, result),
            Event::Timer => {
                self.poll_if_due();
                self.touch_due_watchers();
            }
        }
    }

    fn command(&mut self, command: Command) {
        self.context.commands.push(command);
    }

    fn track(&mut self, name: &str) -> &mut Tracked {
        self.touched.insert(name.into());
        self.volumes.entry(name.into()).or_default()
    }

    fn report_again(&mut self, name: &str) {
        let tracked = self.track(name);
        tracked.poll();
        tracked.round.reported.forget();
        tracked.slot_care.reported.forget();
        tracked.watcher.reported.forget();
    }

    fn assign(&mut self, records: Vec<VolumeInfo>) {
        let mut former = mem::take(&mut self.context.records);
        for info in records {
            let name = info.volume.name.clone();
            if former.remove(&name).as_ref() != Some(&info) {
                self.report_again(&name);
            }
            self.context.records.insert(name, info);
        }

        for name in former.keys() {
            self.report_again(name);
        }
    }

    fn open_session(&mut self) {
        let names: Vec<String> = self.volumes.keys().cloned().collect();
        for name in names {
            self.report_again(&name);
        }

        for replication in self.replications.values() {
            replication.report_convergence(&mut self.context);
        }
    }

    fn poll_if_due(&mut self) {
        if self.context.now < self.next_poll {
            return;
        }
        self.next_poll = self.context.now + POLL;

        for (name, tracked) in &mut self.volumes {
            tracked.poll();
            self.touched.insert(name.clone());
        }
    }

    fn touch_due_watchers(&mut self) {
        for (name, tracked) in &self.volumes {
            let due = tracked.watcher.wake_at();
            if due.is_some_and(|due| due <= self.context.now) {
                self.touched.insert(name.clone());
            }
        }
    }

    /// Tells the watchers which snapshots the source has begun.
    fn note_snapshots(&mut self) {
        for (name, cycle) in mem::take(&mut self.context.snapshots) {
            self.track(&name).watcher.note_snapshot(cycle);
        }
    }

    fn withdraw(&mut self, request: RequestId) {
        self.source.withdraw(request, &mut self.context);

        if let Some(backup) = self.replications.get_mut(&ReplicationKey::Backup)
            && backup.serves(request)
        {
            backup.cancel(&mut self.context);
        }

        let mut waiting = self.waiting_backups.iter();
        if let Some(position) = waiting.position(|(id, _)| *id == request) {
            self.waiting_backups.remove(position);
            self.command(Command::Copied(request, Err(CopyError::Cancelled)));
        }
    }

    /// Gives the result of a job to the part that has started it.
    fn finish(&mut self, id: JobId, result: Result<Outcome, CopyError>) {
        let Some(job) = self.context.finish(id) else {
            return;
        };
        let name = job.volume.as_str();
        self.touched.insert(name.into());

        match job.owner {
            Owner::Round => self.continue_round(name, result),
            Owner::Measurement => self.continue_measurement(name, result),
            Owner::SlotCare => {
                if let Some(tracked) = self.volumes.get_mut(name) {
                    tracked.slot_care.finish(name, result, &mut self.context);
                }
                self.touch_group(name);
            }
            Owner::Watcher => {
                if let Some(tracked) = self.volumes.get_mut(name) {
                    tracked.watcher.finish(result, self.context.now);
                }
            }
            Owner::Replication(key) => {
                if let Some(replication) = self.replications.get_mut(&key) {
                    replication.finish(result, &self.context);
                }
            }
            Owner::Source(request) => self.source.finish(request, result, &mut self.context),
        }
    }

    /// Starts all jobs that can start now.
    fn advance(&mut self) {
        loop {
            self.advance_replications();
            self.source.advance(&mut self.context);
            self.note_snapshots();
            if self.begin_backup() {
                continue;
            }

            let Some(name) = self.touched.pop_first() else {
                return;
            };
            self.advance_volume(&name);
        }
    }

    fn advance_volume(&mut self, name: &str) {
        self.advance_slots(name);

        let has_move = self.has_move(name);
        let Some(tracked) = self.volumes.get_mut(name) else {
            return;
        };
        tracked.round.advance(name, has_move, &mut self.context);
        tracked.watcher.advance(name, &mut self.context);

        let is_done = tracked.is_cleared
            && tracked.round.is_at_rest()
            && tracked.slot_care.is_done()
            && tracked.watcher.is_idle()
            && tracked.measurement.is_none();
        if is_done && self.context.record(name).is_none() {
            self.volumes.remove(name);
        }
    }

    fn continue_round(&mut self, name: &str, result: Result<Outcome, CopyError>) {
        let has_move = self.has_move(name);
        let Some(tracked) = self.volumes.get_mut(name) else {
            return;
        };
        tracked.is_cleared &= result.is_ok();

        match tracked
            .round
            .finish(name, result, has_move, &mut self.context)
        {
            Some(Turn::NeedsStaging) => {
                let key = ReplicationKey::Move(name.into());
                if let Some(replication) = self.replications.get_mut(&key) {
                    replication.cancel(&mut self.context);
                }
            }
            Some(Turn::Settled(step, disk)) => {
                self.begin_move(name, &step, *disk);
                self.tidy(name);
            }
            None => {}
        }
    }

    /// Begins this node's work for a move, if the step asks for that. After a failure it waits for
    /// the leader to abort the move.
    fn begin_move(&mut self, name: &str, step: &NodeStep, disk: OnDisk) {
        let has_move = self.has_move(name);
        let Some(tracked) = self.volumes.get_mut(name) else {
            return;
        };
        let Some(info) = self.context.records.get(name) else {
            return;
        };
        let reported = tracked.round.reported.fact();

        if *step == NodeStep::Measure && reported.is_none() && tracked.measurement.is_none() {
            let epoch = info.volume.epoch;
            let labels = disk.copy.unwrap_or_default().labels;
            tracked.measurement = Some(Measurement::begin(name, epoch, labels, &mut self.context));
        } else if matches!(step, NodeStep::Copy { .. })
            && !has_move
            && !matches!(reported, Some(VolumeFact::Failed(_)))
        {
            self.add(Replication::of_move(info.clone()));
        }
    }

    fn continue_measurement(&mut self, name: &str, result: Result<Outcome, CopyError>) {
        let context = &mut self.context;
        let Some(tracked) = self.volumes.get_mut(name) else {
            return;
        };
        let Some(mut measurement) = tracked.measurement.take() else {
            return;
        };
        if context.record(name).map(|volume| volume.epoch) != Some(measurement.epoch) {
            tracked.round.is_due = true;
            return;
        }

        match result.and_then(|outcome| measurement.finish(name, outcome, context)) {
            Ok(None) => tracked.measurement = Some(measurement),
            Ok(Some(fact)) => tracked.round.reported.send(name, fact, context),
            Err(error) => tracked.round.fail(name, &error, context),
        }
    }

    /// Ends a round with the leftovers that no copy uses. A later round deletes the others.
    fn tidy(&mut self, name: &str) {
        let of_source = self.source.release(name, &self.context);
        let backup = self.replications.get(&ReplicationKey::Backup);
        let has_backup = backup.is_some_and(|backup| backup.names().any(|member| member == name));
        let is_unused = of_source.is_some() && !has_backup;
        let mut leftovers = of_source.unwrap_or_default();

        let volume = self.context.record(name);
        let is_saved_here =
            volume.is_some_and(|volume| volume.node == self.context.node && volume.is_backed_up());
        if !is_saved_here && !has_backup {
            self.backup_baselines.remove(name);
            leftovers.push(Leftover::BackupCopy);
        }
        if volume.is_none() {
            leftovers.push(Leftover::Removal);
        }

        if let Some(tracked) = self.volumes.get_mut(name) {
            tracked.is_cleared = is_unused && volume.is_none();
            tracked.round.tidy(name, leftovers, &mut self.context);
        }
    }

    /// Runs the cycle that the volume's record has for this node, or else cares for its slots.
    fn advance_slots(&mut self, name: &str) {
        if self.has_cycle(name) {
            return;
        }
        let context = &mut self.context;
        let Some(tracked) = self.volumes.get_mut(name) else {
            return;
        };
        let volume = context.record(name);
        let Some(cycle) = volume.and_then(|volume| volume.cycle_to(&context.node)) else {
            return tracked.slot_care.advance(name, context);
        };

        match &tracked.ended_cycle {
            Some(ended) if ended.cycle == cycle => {
                if mem::take(&mut tracked.slot_care.is_due) {
                    for (member, fact) in &ended.facts {
                        context.report(member, fact.clone());
                    }
                }
            }
            Some(_) | None => self.begin_cycle(name, cycle),
        }
    }

    /// Begins the cycle of the group that begins with this volume, once all have it in their records
    /// and nothing else has their slots. The leader ends a cycle that a volume has lost.
    fn begin_cycle(&mut self, name: &str, cycle: u64) {
        let group = self.group_of(name);
        if group.first().is_none_or(|first| first != name) {
            return;
        }

        let ready = |member: &String| {
            let info = self.context.records.get(member)?;
            let is_free = self.volumes.get(member)?.slot_care.is_idle() && !self.has_cycle(member);
            let has_it = info.volume.cycle_to(&self.context.node) == Some(cycle);
            (is_free && has_it).then(|| info.clone())
        };
        if let Some(records) = group.iter().map(ready).collect() {
            self.add(Replication::of_cycle(records));
        }
    }

    fn group_of(&self, name: &str) -> &[String] {
        let volume = self.context.record(name);
        let standby = volume.and_then(|volume| volume.standby.as_ref());
        standby.map_or(&[], |standby| &standby.group)
    }

    /// Lets a cycle begin that has waited for the slots of this volume.
    fn touch_group(&mut self, name: &str) {
        let first = self.group_of(name).first().cloned();
        self.touched.extend(first);
    }

    /// Begins the next backup, if none runs. Returns whether it has.
    fn begin_backup(&mut self) -> bool {
        if self.replications.contains_key(&ReplicationKey::Backup) {
            return false;
        }
        let Some((request, group)) = self.waiting_backups.pop_front() else {
            return false;
        };

        let backup = Replication::of_backup(request, group, &mut self.backup_baselines);
        self.add(backup);
        true
    }

    fn add(&mut self, replication: Replication) {
        self.replications.insert(replication.key(), replication);
    }

    fn has_move(&self, name: &str) -> bool {
        let key = ReplicationKey::Move(name.into());
        self.replications.contains_key(&key)
    }

    fn has_cycle(&self, name: &str) -> bool {
        self.replications.iter().any(|(key, replication)| {
            matches!(key, ReplicationKey::Cycle(_))
                && replication.names().any(|member| member == name)
        })
    }

    fn advance_replications(&mut self) {
        for replication in self.replications.values_mut() {
            replication.advance(&mut self.context);
        }

        let ended = self
            .replications
            .extract_if(.., |_, replication| replication.has_ended());
        let ended: Vec<Replication> = ended.map(|(_, replication)| replication).collect();
        for replication in ended {
            self.conclude(replication);
        }
    }

    fn conclude(&mut self, replication: Replication) {
        let names: Vec<String> = replication.names().map(Into::into).collect();
        let has_changed_data = replication.key() != ReplicationKey::Backup;
        for name in &names {
            let tracked = self.track(name);
            if has_changed_data {
                tracked.poll();
                self.touch_group(name);
            }
        }

        let context = &mut self.context;
        let first = &names[0];
        let tracked = self.volumes.entry(first.clone()).or_default();
        match replication.conclude(&context.hostname) {
            Conclusion::Move { failure: None } => {}
            Conclusion::Move {
                failure: Some(error),
            } => tracked.round.fail(first, &error, context),
            Conclusion::Cycle(ended) => tracked.ended_cycle = Some(ended),
            Conclusion::Backup {
                request,
                snapshots,
                baselines,
            } => {
                self.backup_baselines.extend(baselines);
                context.commands.push(Command::Copied(request, snapshots));
            }
        }
    }
}

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString as _},
    vec,
};

use swarm_model::{
    agent_call::VolumePass,
    types::{BackupFault, MovePhase, Standby, Volume, VolumeData, VolumeMove},
    volumes::VolumeReport,
};

use super::*;
use crate::{
    fixtures::id,
    volumes::{Incoming, LocalCopy, Stamp, room::DiskUsage},
};

mod watcher;

const GIB: u64 = 1 << 30;
const REQUEST: RequestId = RequestId(1);

/// A keeper whose jobs succeed at once, except those that a test holds.
struct Bench {
    keeper: Keeper,
    now: Duration,
    disk: OnDisk,
    free: u64,
    is_held: fn(&Action) -> bool,
    held: Vec<JobId>,
    passes: u64,
    /// The result of a survey.
    fingerprint: Option<u64>,
    /// The commands since the last event, without the routine of every round.
    log: Vec<String>,
    commands: Vec<Command>,
}

impl Bench {
    fn on(node: &str) -> Self {
        Self {
            keeper: Keeper::new(id(node), node.into()),
            now: Duration::ZERO,
            disk: OnDisk::default(),
            free: 50 * GIB,
            is_held: |_| false,
            held: Vec::new(),
            passes: 0,
            fingerprint: Some(1),
            log: Vec::new(),
            commands: Vec::new(),
        }
    }

    /// The home n1, which has the data.
    fn at_home() -> Self {
        let mut bench = Self::on("n1");
        let stamp = Stamp {
            id: id("data"),
            ..Stamp::default()
        };
        bench.disk.copy = Some(LocalCopy {
            stamp: Some(stamp),
            ..LocalCopy::default()
        });
        bench
    }

    fn assign(&mut self, volumes: &[Volume]) -> Vec<String> {
        let info = |volume: &Volume| VolumeInfo {
            volume: volume.clone(),
            tasks: Vec::new(),
        };
        self.take(Event::Assigned(volumes.iter().map(info).collect()))
    }

    fn finish_held(&mut self, result: Result<Outcome, CopyError>) -> Vec<String> {
        let job = self.held.remove(0);
        self.take(Event::Finished(job, result))
    }

    fn take(&mut self, event: Event) -> Vec<String> {
        self.commands.clear();
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for command in self.keeper.step(event, self.now) {
                self.log.extend(describe(&command));
                match &command {
                    Command::Start(job, Job { action, .. }) if (self.is_held)(action) => {
                        self.held.push(*job);
                    }
                    Command::Start(job, Job { action, .. }) => {
                        events.push_back(Event::Finished(*job, Ok(self.perform(action))));
                    }
                    Command::Cancel(_)
                    | Command::Report(_)
                    | Command::Admitted(..)
                    | Command::Sent(..)
                    | Command::BackupProgress(..)
                    | Command::Copied(..) => self.commands.push(command),
                }
            }
        }
        mem::take(&mut self.log)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no value")]
    fn perform(&mut self, action: &Action) -> Outcome {
        match action {
            Action::Stage(incoming, _) | Action::Mark(Mark::Incoming(incoming)) => {
                self.disk.incoming = Some(incoming.clone());
            }
            Action::Apply(NodeStep::Write(stamp)) => {
                self.disk.copy.as_mut().unwrap().stamp = Some(stamp.clone());
            }
            Action::Apply(NodeStep::DeleteIncoming) => self.disk.incoming = None,
            Action::Read => return Outcome::Disk(Box::new(self.disk.clone())),
            Action::ReadSlots => return Outcome::Slots(Box::default()),
            Action::ListUsers => return Outcome::Users(Vec::new()),
            Action::MeasureVolume | Action::Send(..) => return Outcome::Number(GIB),
            Action::MeasureCopy(..) => return Outcome::Number(0),
            Action::Survey => return Outcome::Survey(self.fingerprint),
            Action::ReadUsage => {
                let used = 50 * GIB;
                let free = self.free;
                return Outcome::Usage(DiskUsage { used, free });
            }
            Action::Pass(..) => {
                self.passes += 1;
                return Outcome::Passed(Passed {
                    id: self.passes,
                    ..Passed::default()
                });
            }
            _ => {}
        }
        Outcome::Done
    }
}

/// The name of a variant, from its debug output.
fn variant(value: &impl core::fmt::Debug) -> String {
    let text = format!("{value:?}");
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others need no detail")]
fn describe(command: &Command) -> Option<String> {
    let Command::Start(_, Job { volume, action }) = command else {
        return match command {
            Command::Report(VolumeReport { fact, .. }) => Some(format!("report {}", variant(fact))),
            Command::BackupProgress(..) => None,
            other => Some(variant(other)),
        };
    };
    let what = match action {
        Action::Read | Action::ReadSlots | Action::Tidy(_) => return None,
        Action::Apply(step) => variant(step),
        Action::Pass(_, pass) if pass.is_last => format!("last pass on {}", pass.base),
        Action::Pass(_, pass) => format!("live pass on {}", pass.base),
        Action::Mark(Mark::Slot(_, slot, _)) => format!("mark {:?}", slot.state),
        Action::MeasureCopy(_, quantity) => variant(quantity),
        other => variant(other),
    };
    Some(format!("{volume}: {what}"))
}

fn at_rest(name: &str) -> Volume {
    Volume {
        name: name.into(),
        id: id("data"),
        node: id("n1"),
        data: VolumeData::Present,
        epoch: 7,
        ..Volume::default()
    }
}

fn moving(phase: MovePhase) -> Volume {
    let moving = VolumeMove {
        target: id("n2"),
        phase,
        ..VolumeMove::default()
    };
    Volume {
        moving: Some(moving),
        ..at_rest("db")
    }
}

fn in_cycle(cycle: u64) -> [Volume; 2] {
    let standby = Standby {
        node: id("n2"),
        group: vec!["db".into(), "wal".into()],
        cycle,
        ..Standby::default()
    };
    ["db", "wal"].map(|name| Volume {
        standby: Some(standby.clone()),
        ..at_rest(name)
    })
}

fn backup() -> Event {
    let group = BackupGroup {
        volumes: [("db".into(), id("data"))].into(),
        max_freeze: Duration::from_secs(1),
    };
    Event::BackupRequested(REQUEST, group)
}

fn is_pass(action: &Action) -> bool {
    matches!(action, Action::Pass(..))
}

fn broken_off(has_begun: bool) -> Result<Outcome, CopyError> {
    let reason = "it broke off".to_string();
    Err(CopyError::Source { reason, has_begun })
}

#[test]
fn a_move_copies_until_it_converges_waits_for_the_seal_and_syncs_before_it_reports() {
    let mut target = Bench::on("n2");
    assert_eq!(
        target.assign(&[moving(MovePhase::Copying)]),
        [
            "db: ListUsers",
            "db: Stage",
            "db: Allocated",
            "db: ReadUsage",
            "db: PullImages",
            "db: live pass on 0",
            "db: Sync",
            "db: live pass on 1",
            "db: Sync",
            "report Copied",
        ]
    );

    target.now = Duration::from_secs(10);
    assert_eq!(
        target.take(Event::Timer),
        ["db: live pass on 2", "db: Sync", "report Copied"]
    );

    target.now = Duration::from_secs(30);
    assert_eq!(target.assign(&[moving(MovePhase::Sealing)]), [""; 0]);
    assert_eq!(
        target.assign(&[moving(MovePhase::Final)]),
        [
            "db: last pass on 3",
            "db: Sync",
            "db: Mark",
            "report Synced"
        ]
    );
}

#[test]
fn the_directory_of_an_aborted_move_goes_only_after_its_pass_has_finished() {
    let mut target = Bench::on("n2");
    target.is_held = is_pass;
    target.assign(&[moving(MovePhase::Final)]);
    assert_eq!(target.assign(&[]), ["Cancel"]);

    // The last pass was whole before the cancellation reached it.
    let passed = Ok(Outcome::Passed(Passed::default()));
    assert_eq!(
        target.finish_held(passed),
        ["db: Sync", "db: DeleteIncoming"]
    );
    assert_eq!(target.keeper.wake_at(), None);
}

#[test]
fn a_pass_that_breaks_off_is_repeated_after_a_pause_and_at_most_twelve_times() {
    let mut target = Bench::on("n2");
    target.assign(&[moving(MovePhase::Copying)]);
    target.is_held = is_pass;
    assert_eq!(
        target.assign(&[moving(MovePhase::Final)]),
        ["db: last pass on 2"]
    );

    for failure in 1..12 {
        let has_begun = failure > 1;
        assert_eq!(target.finish_held(broken_off(has_begun)), [""; 0]);
        target.now += Duration::from_secs(5);
        let base = if has_begun { 0 } else { 2 };
        assert_eq!(
            target.take(Event::Timer),
            [format!("db: last pass on {base}")]
        );
    }

    target.finish_held(broken_off(true));
    let failed = VolumeFact::Failed("cannot read from the source: it broke off".into());
    let report = VolumeReport::of(&moving(MovePhase::Final), failed);
    assert_eq!(target.commands, [Command::Report(report)]);
}

#[test]
fn a_task_is_admitted_while_a_pass_of_its_volume_runs() {
    let mut home = Bench::at_home();
    home.is_held = is_pass;
    home.assign(&[at_rest("db")]);
    home.take(backup());
    assert_eq!(home.held.len(), 1);

    home.take(Event::AdmissionRequested(RequestId(2), "db".into()));
    let admitted = Ok(Some(Box::new(at_rest("db"))));
    assert_eq!(home.commands, [Command::Admitted(RequestId(2), admitted)]);
}

#[test]
fn a_task_is_admitted_only_by_a_read_that_has_begun_after_its_request() {
    let mut home = Bench::at_home();
    home.is_held = |action| *action == Action::Read;
    home.assign(&[at_rest("db")]);
    home.take(Event::AdmissionRequested(REQUEST, "db".into()));

    let disk = Ok(Outcome::Disk(Box::new(home.disk.clone())));
    assert_eq!(home.finish_held(disk.clone()), [""; 0]);
    assert_eq!(home.finish_held(disk), ["Admitted"]);
}

#[test]
fn a_cycle_marks_its_whole_group_as_complete_before_it_supersedes_a_slot() {
    let log = Bench::on("n2").assign(&in_cycle(9));
    let expected = [
        "db: VerifySlots, wal: VerifySlots",
        "db: mark Incomplete, wal: mark Incomplete",
        "db: live pass on 0, db: Sync, wal: live pass on 0, wal: Sync",
        "db: live pass on 1, db: Sync, wal: live pass on 2, wal: Sync",
        "db: last pass on 3, db: Sync, db: JournalBytes",
        "wal: last pass on 4, wal: Sync, wal: JournalBytes",
        "db: DurableFingerprint, db: mark Complete, wal: DurableFingerprint, wal: mark Complete",
        "db: Supersede, wal: Supersede, db: PullImages, report CycleEnded",
    ];
    assert_eq!(log.join(", "), expected.join(", "));
}

#[test]
fn a_failed_cycle_keeps_its_whole_passes_and_is_not_run_again() {
    let mut target = Bench::on("n2");
    target.is_held = |action| matches!(action, Action::Pass(_, pass) if pass.name == "wal");
    target.assign(&in_cycle(9));
    assert_eq!(
        target.finish_held(broken_off(true)),
        [
            "db: ReadUsage",
            "db: DurableFingerprint",
            "db: mark Incomplete",
            "report CycleEnded"
        ]
    );
    assert_eq!(target.take(Event::SessionOpened), ["report CycleEnded"]);
}

#[test]
fn a_home_freezes_a_group_once_for_each_cycle() {
    let mut home = Bench::at_home();
    let ask = |home: &mut Bench, name: &str, cycle, is_last| {
        let pass = VolumePass {
            cycle,
            is_last,
            ..VolumePass::of(&at_rest(name))
        };
        let log = home.take(Event::PassRequested(REQUEST, pass));
        let is_sent = home.commands == [Command::Sent(REQUEST, Ok(()))];
        (log.contains(&"db: Freeze".into()), is_sent)
    };

    // A restored leader has a slower clock.
    for (cycle, is_new) in [(7, true), (7, false), (8, true), (5, true)] {
        home.assign(&in_cycle(cycle));
        assert_eq!(ask(&mut home, "db", cycle, false), (false, true));
        assert_eq!(ask(&mut home, "wal", cycle, false), (false, true));
        assert_eq!(ask(&mut home, "db", cycle, true), (is_new, is_new));
        assert_eq!(ask(&mut home, "wal", cycle, true), (false, is_new));
    }
}

#[test]
fn a_source_sends_no_last_pass_without_the_seal_of_its_epoch() {
    for (sealed, is_sent) in [(0, false), (6, false), (7, true)] {
        let mut home = Bench::at_home();
        home.disk
            .copy
            .as_mut()
            .unwrap()
            .stamp
            .as_mut()
            .unwrap()
            .sealed = sealed;
        let pass = VolumePass {
            is_last: true,
            ..VolumePass::of(&at_rest("db"))
        };
        let log = home.take(Event::PassRequested(REQUEST, pass));
        assert_eq!(log.contains(&"db: Send".into()), is_sent, "{sealed}");
    }
}

#[test]
fn a_backup_freezes_after_its_live_passes_and_the_next_one_builds_on_it() {
    let mut home = Bench::at_home();
    let expected = [
        "db: MeasureVolume, db: Space, db: ReadUsage",
        "db: live pass on 0, db: Sync, db: live pass on 1, db: Sync",
        "db: Freeze, db: last pass on 2, db: Sync",
        "db: Fingerprint, db: Space, db: DataBytes, db: Mark, Copied",
    ];
    assert_eq!(home.take(backup()).join(", "), expected.join(", "));
    assert!(home.take(backup()).contains(&"db: live pass on 3".into()));
}

#[test]
fn a_backup_that_would_fill_the_disk_is_skipped_before_its_first_pass() {
    let mut home = Bench::at_home();
    home.free = 9 * GIB;
    home.take(backup());

    let [Command::Copied(REQUEST, Err(error))] = &home.commands[..] else {
        panic!("{:?}", home.commands);
    };
    assert_eq!(error.backup_fault(), BackupFault::Skipped);
    assert_eq!(home.passes, 0);
}

#[test]
fn a_withdrawn_backup_replies_only_after_its_pass_has_finished() {
    let mut home = Bench::at_home();
    home.is_held = is_pass;
    home.take(backup());

    assert_eq!(home.take(Event::Withdrawn(REQUEST)), ["Cancel"]);
    assert_eq!(
        home.finish_held(Err(CopyError::Cancelled)),
        ["db: ReadUsage", "Copied"]
    );
}

#[test]
fn a_new_agent_deletes_the_staging_directory_of_a_move_that_it_is_not_assigned() {
    let mut target = Bench::on("n2");
    target.disk.incoming = Some(Incoming::default());
    let leftovers = Event::LeftoversFound(vec!["db".into()]);
    assert_eq!(target.take(leftovers), ["db: DeleteIncoming"]);
    assert_eq!(target.keeper.wake_at(), None);
}

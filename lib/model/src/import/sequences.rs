//! A model of one service and its volume in both engines, under random operators, pipelines and
//! kills. The steps of a run are in the command line's order, and the decisions are the real ones.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use super::*;
use crate::hash::mix;

#[derive(Clone, Debug, Default)]
struct Volume {
    directory: u64,
    version: u64,
    writes: BTreeSet<u64>,
}

/// The run has been refused or killed.
struct Ended;

struct Model {
    random: u64,
    docker: Docker,
    own: Own,
    /// Docker's and ours.
    volumes: [Option<Volume>; 2],
    record: VolumeRecord,
    set_aside: BTreeSet<u64>,
    /// The writes that the operator has not given up by name.
    acknowledged: BTreeSet<u64>,
    /// The mistake that the test must find: labels alone decide.
    is_sabotaged: bool,
    runs_finished: u64,
    log: Vec<String>,
}

impl Model {
    fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random)
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.draw().is_multiple_of(count)
    }

    fn fingerprint(&self, side: Side) -> Option<Fingerprint> {
        self.volumes[side as usize].as_ref().map(|it| Fingerprint {
            directory: it.directory,
            files: it.version,
            is_empty: it.writes.is_empty(),
        })
    }

    fn writes(&self, side: Side) -> BTreeSet<u64> {
        self.volumes[side as usize]
            .clone()
            .unwrap_or_default()
            .writes
    }

    /// Creates the volume if it is missing, as a container's start does.
    fn change(&mut self, side: Side) -> &mut Volume {
        let directory = self.draw();
        let volume = self.volumes[side as usize].get_or_insert_with(|| Volume {
            directory,
            ..Volume::default()
        });
        volume.version += 1;
        volume
    }

    fn write(&mut self, side: Side) {
        let write = self.draw();
        self.change(side).writes.insert(write);
        self.acknowledged.insert(write);
        self.log.push(format!("write {write} in {side:?}"));
    }

    /// The operator gives up what only this copy has.
    fn give_up(&mut self, side: Side) {
        for write in self.writes(side).difference(&self.writes(side.other())) {
            self.acknowledged.remove(write);
        }
    }

    fn runs_in(&self, side: Side) -> bool {
        match side {
            Side::Docker => matches!(self.docker, Docker::Active | Docker::Revived(_)),
            Side::Own => self.own == Own::Active,
        }
    }

    /// Between two steps, the service and plain containers write, and the run may be killed.
    fn meanwhile(&mut self) -> Result<(), Ended> {
        for side in [Side::Docker, Side::Own] {
            if self.one_in(if self.runs_in(side) { 3 } else { 60 }) {
                self.write(side);
            }
        }
        if self.one_in(15) { Err(Ended) } else { Ok(()) }
    }

    fn verdict(&self, to: Side) -> Verdict {
        let (source, destination) = (self.fingerprint(to.other()), self.fingerprint(to));
        match (self.is_sabotaged, source) {
            (true, Some(_)) => Verdict::Copy,
            _ => self.record.verdict(to, source, destination),
        }
    }

    /// The agent's part.
    fn pass(&mut self, to: Side, is_last: bool) -> Result<(), Ended> {
        self.meanwhile()?;
        let (verdict, source) = (self.verdict(to), self.writes(to.other()));
        self.log.push(format!("pass to {to:?}: {verdict:?}"));
        match verdict {
            _ if self.runs_in(to) => return Err(Ended),
            Verdict::Conflict => return Err(Ended),
            Verdict::Keep if self.record.outdated() == Some(to.other()) => return Ok(()),
            Verdict::Keep => {
                assert!(source.is_subset(&self.writes(to)), "{:#?}", self.log);
                return Ok(());
            }
            Verdict::SetAside | Verdict::Unrecorded => {
                self.set_aside.extend(self.writes(to));
                self.volumes[to as usize] = None;
            }
            Verdict::Copy => {}
        }
        self.change(to);
        if self.one_in(20) {
            return Err(Ended);
        }
        self.record = VolumeRecord::copying(to, self.fingerprint(to.other()).unwrap());
        if self.one_in(8) {
            let mut mixed = &source | &self.writes(to);
            mixed.retain(|_| self.one_in(2));
            self.change(to).writes = mixed;
            // A killed client leaves the agent time for its record, and a killed agent has none.
            if self.one_in(2) {
                self.record = self.record.paused(to, self.fingerprint(to).unwrap(), None);
            }
            return Err(Ended);
        }
        self.change(to).writes = source;
        let copy = self.fingerprint(to).unwrap();
        self.record = if is_last {
            self.record.copied(to, copy)
        } else {
            self.record.paused(to, copy, Some(1))
        };
        Ok(())
    }

    /// The service's stage, and whether the run deals with the volume.
    fn plan(&self, to: Side, discards: bool) -> Result<(Stage, bool), Ended> {
        let stage = stage(self.docker, self.own).map_err(|_| Ended)?;
        let goal = [Stage::InDocker, Stage::Moved][to as usize];
        let is_due = self
            .verdict(to)
            .is_due(is_ours([stage]) == (to == Side::Docker));
        let is_refused = if discards {
            self.docker == Docker::Parked(Phase::Returning)
        } else {
            is_due && self.verdict(to) == Verdict::Conflict
        };
        if stage == goal || is_refused {
            return Err(Ended);
        }
        Ok((stage, is_due && !discards))
    }

    fn park(&mut self, is_meant: bool, phase: Phase) -> Result<(), Ended> {
        if is_meant && self.docker != Docker::Job {
            self.docker = Docker::Parked(phase);
        }
        self.meanwhile()
    }

    fn take(&mut self) -> Result<(), Ended> {
        let (stage, is_due) = self.plan(Side::Own, false)?;
        self.own = Own::Parked;
        is_due.then(|| self.pass(Side::Own, false)).transpose()?;
        self.park(stage < Stage::Copied, Phase::Stopped)?;
        is_due.then(|| self.pass(Side::Own, true)).transpose()?;
        self.park(stage < Stage::Copied, Phase::Moved)?;
        self.own = Own::Active;
        Ok(())
    }

    fn give_back(&mut self, discards: bool) -> Result<(), Ended> {
        let (stage, is_due) = self.plan(Side::Docker, discards)?;
        self.park(is_due && stage >= Stage::Copied, Phase::Returning)?;
        is_due.then(|| self.pass(Side::Docker, false)).transpose()?;
        if self.own == Own::Active && self.docker != Docker::Job {
            self.own = Own::Parked;
        }
        is_due.then(|| self.pass(Side::Docker, true)).transpose()?;
        if let Some(own) = self
            .fingerprint(Side::Own)
            .filter(|_| discards && is_ours([stage]))
        {
            self.give_up(Side::Own);
            self.record = VolumeRecord::discarded(self.fingerprint(Side::Docker), own);
        }
        self.meanwhile()?;
        self.deploy();
        self.meanwhile()?;
        self.own = Own::Missing;
        Ok(())
    }

    fn deploy(&mut self) {
        if self.docker != Docker::Job {
            self.docker = Docker::Active;
        }
    }

    fn step(&mut self) {
        let side = if self.one_in(2) {
            Side::Docker
        } else {
            Side::Own
        };
        let choice = self.draw() % 32;
        self.log.push(format!(
            "{choice} {side:?} {:?} {:?}",
            self.docker, self.own
        ));
        match (choice, self.docker) {
            (0..9, _) => self.runs_finished += u64::from(self.take().is_ok()),
            (9..18, _) => self.runs_finished += u64::from(self.give_back(choice == 9).is_ok()),
            (18..22, _) if self.runs_in(side) || choice == 18 => self.write(side),
            (22 | 23, _) => self.deploy(),
            (24..27, _) => self.own = Own::Missing,
            (27, Docker::Parked(phase)) => self.docker = Docker::Revived(phase),
            (27 | 28, Docker::Revived(phase)) => self.docker = Docker::Parked(phase),
            (29 | 30, _) if !self.runs_in(side) => {
                self.give_up(side);
                self.volumes[side as usize] = None;
                if side == Side::Own {
                    self.record = VolumeRecord::default();
                } else if self.one_in(2) {
                    self.change(side);
                }
            }
            // Release 0.3.0 has done all that came before.
            (31, _) => self.record = VolumeRecord::default(),
            _ => {}
        }
    }
}

/// The number of runs that came to their end, or the log up to the loss of a write.
fn run(seed: u64, is_sabotaged: bool) -> Result<u64, Vec<String>> {
    let mut model = Model {
        random: mix(seed),
        docker: if seed.is_multiple_of(4) {
            Docker::Job
        } else {
            Docker::Active
        },
        own: Own::Missing,
        volumes: [None, None],
        record: VolumeRecord::default(),
        set_aside: BTreeSet::new(),
        acknowledged: BTreeSet::new(),
        is_sabotaged,
        runs_finished: 0,
        log: Vec::new(),
    };
    model.write(Side::Docker);
    for _ in 0..40 {
        model.step();
        let found = &(&model.writes(Side::Docker) | &model.writes(Side::Own)) | &model.set_aside;
        if !model.acknowledged.is_subset(&found) {
            return Err(model.log);
        }
    }
    Ok(model.runs_finished)
}

#[test]
fn no_sequence_of_moves_undos_deploys_and_kills_loses_a_write() {
    const SEEDS: u64 = 3000;
    let finished = |seed| run(seed, false).unwrap_or_else(|log| panic!("seed {seed}: {log:#?}"));
    let finished: u64 = (0..SEEDS).map(finished).sum();
    assert!(
        finished > 2 * SEEDS,
        "only {finished} runs were not refused"
    );
}

#[test]
fn the_model_loses_writes_if_labels_alone_decide() {
    assert!((0..100).any(|seed| run(seed, true).is_err()));
}

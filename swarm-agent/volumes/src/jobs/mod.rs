//! Executes the keeper's jobs, and decides nothing. `receive` and `send` are the two ends of a pass,
//! `header` precedes one of a cycle, `freeze` takes snapshots, `integrity` finds damaged slots, and
//! `survey` watches small volumes.

mod error;
mod freeze;
mod header;
mod integrity;
mod receive;
mod send;
mod survey;

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use swarm_agent_copier::{self as copier, Unsynced};
use swarm_agent_core::volumes::{
    NodeStep,
    keeper::{Action, CopyError, Destination, Job, Leftover, Mark, Outcome, Quantity, StandbyCopy},
    room,
    standby::{self, SlotState, is_journal},
};
use swarm_executor_base::{Error, sys::blocking::sync_tree};
use swarm_model::types::{Generation, Task};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tracing::info;

use self::{
    error::{JobError, storage_full},
    freeze::HeldPasses,
};
pub(crate) use self::{integrity::SlotMarks, survey::Watches};
use crate::{Containers, Leader, Volume, VolumeDisk};

/// The least time between two events about the progress of a pass.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The connections of one job to its driver.
pub(crate) struct JobLink {
    pub(crate) cancelled: CancellationToken,
    pub(crate) progress: Progress,
    /// The stream to the target, for [`Action::Send`].
    pub(crate) out: Option<Box<dyn Write + Send>>,
}

/// Passes on how far a job is.
pub(crate) struct Progress {
    report: Box<dyn Fn(u64) + Send>,
    reported: Instant,
}

impl Progress {
    pub(crate) fn new(report: impl Fn(u64) + Send + 'static) -> Self {
        Self {
            report: Box::new(report),
            reported: Instant::now(),
        }
    }

    fn note(&mut self, done_bytes: u64) {
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            self.reported = Instant::now();
            (self.report)(done_bytes);
        }
    }
}

/// The directories of a destination.
struct Directories {
    data: PathBuf,
    /// A directory outside the data, for temporary files. It has both slots of a standby copy, and
    /// is the index of a backup's copy.
    scratch: PathBuf,
}

/// The means of all jobs, and what they hand over to each other.
pub(crate) struct Jobs {
    disk: VolumeDisk,
    marks: SlotMarks,
    watches: Arc<Watches>,
    containers: Arc<dyn Containers>,
    leader: Arc<dyn Leader>,
    held: HeldPasses,
    /// The passes that await their [`Action::Sync`], by volume and destination.
    unsynced: Mutex<BTreeMap<(String, Destination), Unsynced>>,
}

impl Jobs {
    pub(crate) fn new(
        disk: VolumeDisk,
        marks: SlotMarks,
        watches: Arc<Watches>,
        containers: Arc<dyn Containers>,
        leader: Arc<dyn Leader>,
    ) -> Self {
        Self {
            disk,
            marks,
            watches,
            containers,
            leader,
            held: HeldPasses::default(),
            unsynced: Mutex::default(),
        }
    }

    /// Runs a job to its end.
    pub(crate) async fn run(
        self: Arc<Self>,
        job: Job,
        link: JobLink,
    ) -> Result<Outcome, CopyError> {
        self.perform(job, link).await.map_err(|error| error.0)
    }

    async fn perform(self: Arc<Self>, job: Job, link: JobLink) -> Result<Outcome, JobError> {
        let name = job.volume;
        match job.action {
            Action::ListUsers => Ok(Outcome::Users(self.containers.users(&name).await?)),
            Action::PullImages(tasks) => {
                let pulled = link.cancelled.run_until_cancelled(self.pull_images(&tasks));
                pulled.await.unwrap_or(Err(CopyError::Cancelled))?;
                Ok(Outcome::Done)
            }
            Action::Pass(destination, pass) => Ok(Outcome::Passed(
                self.receive(destination, pass, link).await?,
            )),
            Action::Read => self.on_disk(move |jobs| jobs.read(&name)).await,
            Action::ReadSlots => self.on_disk(move |jobs| jobs.read_slots(&name)).await,
            Action::ReadUsage => {
                self.on_disk(|jobs| Ok(Outcome::Usage(jobs.disk.usage()?)))
                    .await
            }
            Action::MeasureVolume => self.count(move |jobs| jobs.measure_volume(&name)).await,
            Action::MeasureCopy(destination, quantity) => {
                self.count(move |jobs| jobs.measure_copy(&name, destination, quantity))
                    .await
            }
            Action::Send(_, sending) => {
                let mut out = link.out.ok_or(CopyError::Cancelled)?;
                self.count(move |jobs| jobs.send(&name, sending, &mut out))
                    .await
            }
            Action::Apply(step) => self.change(move |jobs| jobs.apply(&name, &step)).await,
            Action::Tidy(leftovers) => self.change(move |jobs| jobs.tidy(&name, &leftovers)).await,
            Action::Stage(incoming, labels) => {
                self.change(move |jobs| {
                    Ok(jobs.disk.staging(&name, &incoming, &labels).map(drop)?)
                })
                .await
            }
            Action::Sync(destination) => {
                self.change(move |jobs| jobs.sync(name, destination)).await
            }
            Action::Freeze {
                purpose,
                group,
                limit,
            } => {
                self.change(move |jobs| jobs.freeze(purpose, &group, limit))
                    .await
            }
            Action::Snapshot { group } => self.change(move |jobs| jobs.snapshot(&group)).await,
            Action::Survey => {
                self.on_disk(move |jobs| jobs.survey(&name).map(Outcome::Survey))
                    .await
            }
            Action::Mark(mark) => self.change(move |jobs| jobs.mark(&name, mark)).await,
            Action::VerifySlots => {
                self.change(move |jobs| jobs.marks.mark_damaged(&name, |_| true).map(drop))
                    .await
            }
            Action::CleanUp(step) => {
                self.change(move |jobs| Ok(jobs.disk.clean_up(&name, step)?))
                    .await
            }
            Action::Supersede { cycle } => {
                self.change(move |jobs| jobs.supersede(&name, cycle)).await
            }
        }
    }

    /// Runs work that blocks in a thread of its own.
    async fn on_disk<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, JobError> + Send + 'static,
    ) -> Result<T, JobError> {
        spawn_blocking(move || work(&self)).await?
    }

    async fn change(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> Result<(), JobError> + Send + 'static,
    ) -> Result<Outcome, JobError> {
        self.on_disk(work).await.map(|()| Outcome::Done)
    }

    async fn count(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> Result<u64, JobError> + Send + 'static,
    ) -> Result<Outcome, JobError> {
        self.on_disk(work).await.map(Outcome::Number)
    }

    async fn pull_images(&self, tasks: &[Task]) -> Result<(), CopyError> {
        for task in tasks {
            self.containers.pull_image(task).await?;
        }
        Ok(())
    }

    fn volume(&self, name: &str) -> Result<Volume, JobError> {
        let volume = self.disk.volume(name)?;
        volume.ok_or_else(|| JobError::node("the volume was removed"))
    }

    fn directories(&self, name: &str, destination: Destination) -> Result<Directories, Error> {
        Ok(match destination {
            Destination::Incoming => {
                let data = self.disk.staging_data(name)?;
                let scratch = data.with_file_name("");
                Directories { data, scratch }
            }
            Destination::StandbySlot(number) => Directories {
                data: self.disk.slot_data(name, number)?,
                scratch: self.disk.standby(name)?,
            },
            Destination::BackupCopy => {
                let copy = self.disk.local_copy(name)?;
                Directories {
                    data: copy.join("_data"),
                    scratch: copy.join("index"),
                }
            }
        })
    }

    fn check_standby_reserve(&self) -> io::Result<()> {
        let disk = self.disk.usage().map_err(io::Error::other)?;
        room::standby_reserve(disk).map_err(storage_full)
    }

    fn read(&self, name: &str) -> Result<Outcome, JobError> {
        Ok(Outcome::Disk(Box::new(self.disk.read(name)?)))
    }

    fn read_slots(&self, name: &str) -> Result<Outcome, JobError> {
        let copy = StandbyCopy {
            slots: self.disk.slots(name)?,
            good: self.disk.good_copy(name)?,
        };
        Ok(Outcome::Slots(Box::new(copy)))
    }

    fn measure_volume(&self, name: &str) -> Result<u64, JobError> {
        Ok(copier::uncompressed_bytes(&self.volume(name)?.mountpoint))
    }

    fn measure_copy(
        &self,
        name: &str,
        destination: Destination,
        quantity: Quantity,
    ) -> Result<u64, JobError> {
        let Directories { data, scratch } = self.directories(name, destination)?;
        Ok(match quantity {
            Quantity::Allocated => copier::allocated_bytes(&data),
            Quantity::Space => copier::uncompressed_bytes(&data),
            Quantity::JournalBytes => copier::named_bytes(&data, is_journal),
            Quantity::DataBytes => crate::disk::data_bytes(&data),
            Quantity::Fingerprint => copier::fingerprint(&data, &scratch)?.files,
            Quantity::DurableFingerprint => {
                sync_tree(&data)?;
                copier::fingerprint(&data, &scratch)?.files
            }
        })
    }

    fn apply(&self, name: &str, step: &NodeStep) -> Result<(), JobError> {
        let _marks = matches!(step, NodeStep::Promote(..)).then(|| self.marks.lock());
        self.disk.apply(name, step)?;
        Ok(())
    }

    fn sync(&self, name: String, destination: Destination) -> Result<(), JobError> {
        let unsynced = self.unsynced.lock().remove(&(name, destination));
        let unsynced = unsynced.ok_or_else(|| JobError::node("there is no pass to sync"))?;
        unsynced.sync().map_err(|error| {
            let text = format!("cannot write the copy: {error}");
            JobError::of_io(&error, text)
        })
    }

    fn mark(&self, name: &str, mark: Mark) -> Result<(), JobError> {
        match mark {
            Mark::Incoming(incoming) => self.disk.note_incoming(name, &incoming)?,
            Mark::BackupCopy(labels) => self.disk.label_local_copy(name, &labels)?,
            Mark::Slot(number, slot, labels) => {
                let _marks = self.marks.lock();
                let is_complete = slot.state == SlotState::Complete;
                if is_complete {
                    self.disk.label_slot(name, number, labels)?;
                }
                self.disk.mark_slot(name, number, &slot)?;

                if is_complete {
                    let Generation { bytes, freeze, .. } = slot.generation;
                    info!(volume = name, bytes, ?freeze, "the standby copy is renewed");
                }
            }
        }
        Ok(())
    }

    fn supersede(&self, name: &str, cycle: u64) -> Result<(), JobError> {
        let _marks = self.marks.lock();
        for (number, mark) in standby::superseded(&self.disk.slots(name)?, cycle) {
            self.disk.mark_slot(name, number, &mark)?;
        }
        Ok(())
    }

    fn tidy(&self, name: &str, leftovers: &[Leftover]) -> Result<(), JobError> {
        for leftover in leftovers {
            match leftover {
                Leftover::MoveIndex => self.disk.forget_index(name)?,
                Leftover::HeldPass(purpose) => self.held.forget(*purpose, name),
                Leftover::StandbyIndexes => self.disk.forget_standby_indexes(name)?,
                Leftover::Removal => self.disk.forget_removal(name)?,
                Leftover::SkippedBackupCopy => drop(self.disk.take_local_copy(name)?),
                Leftover::BackupCopy => {
                    // A large copy takes long to delete, and a task may wait for this job.
                    if let Some(copy) = self.disk.take_local_copy(name)? {
                        thread::Builder::new().spawn(|| drop(copy))?;
                    }
                }
            }
        }
        Ok(())
    }
}

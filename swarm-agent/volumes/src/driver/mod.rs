//! The loop around the keeper: it turns requests, results and timers into events, and carries out the
//! commands. `handle` is the agent's way to it, and `outgoing` the stream of a pass that it sends.

mod handle;
mod outgoing;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, io::Write, panic, sync::Arc};

use futures::future::OptionFuture;
use swarm_agent_core::volumes::keeper::{
    Action, Admission, Command, CopyError, Event, Job, JobId, Keeper, Outcome, RequestId,
};
use swarm_model::{
    agent_call::BackupProgress,
    types::Snapshot,
    volumes::{VolumeFact, VolumeReport},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

pub use self::{handle::VolumeKeeper, outgoing::OutgoingPass};
use crate::{
    Containers, Leader, VolumeDisk,
    jobs::{JobLink, Jobs, Progress, SlotMarks, Watches},
};

/// The caller of a request, until it has its reply.
enum Caller {
    Task(oneshot::Sender<Admission>),
    Target {
        /// Goes to the job that sends the pass.
        out: Option<Box<dyn Write + Send>>,
        reply: oneshot::Sender<Result<(), CopyError>>,
    },
    Backup {
        progress: watch::Sender<BackupProgress>,
        reply: oneshot::Sender<Result<Vec<Snapshot>, CopyError>>,
    },
}

/// An event, with its caller if it is a request.
struct Message {
    event: Event,
    caller: Option<(RequestId, Caller)>,
}

impl From<Event> for Message {
    fn from(event: Event) -> Self {
        Self {
            event,
            caller: None,
        }
    }
}

/// A job that runs. Dropping it cancels the job.
struct RunningJob {
    volume: String,
    cancellation: Option<DropGuard>,
}

/// The loop of a node's volumes. Requests wait until it runs, and fail once it is dropped.
#[derive(derive_more::Debug)]
pub struct Driver {
    keeper: Keeper,
    disk: VolumeDisk,
    marks: SlotMarks,
    watches: Arc<Watches>,
    inbox: mpsc::UnboundedReceiver<Message>,
    /// For the progress of jobs, and the changes of watched volumes.
    events: mpsc::UnboundedSender<Message>,
    #[debug(skip)]
    callers: BTreeMap<RequestId, Caller>,
    #[debug(skip)]
    running: BTreeMap<JobId, RunningJob>,
    jobs: JoinSet<(JobId, Result<Outcome, CopyError>)>,
}

impl Driver {
    /// Runs until the future is dropped, which cancels all jobs.
    pub async fn run(self, containers: Arc<dyn Containers>, leader: Arc<dyn Leader>) {
        let jobs = self.make_jobs(containers, Arc::clone(&leader));
        let perform = move |job, link| Arc::clone(&jobs).run(job, link);

        let watches = Arc::clone(&self.watches);
        let events = self.events.clone();
        let report_changes = async move {
            let changed = |name| drop(events.send(Event::Changed(name).into()));
            if let Err(error) = watches.follow(changed).await {
                warn!(%error, "cannot watch volumes; small ones get no standby copy in time");
            }
        };
        tokio::join!(self.run_with(&*leader, perform), report_changes);
    }

    fn make_jobs(&self, containers: Arc<dyn Containers>, leader: Arc<dyn Leader>) -> Arc<Jobs> {
        let watches = Arc::clone(&self.watches);
        let jobs = Jobs::new(
            self.disk.clone(),
            self.marks.clone(),
            watches,
            containers,
            leader,
        );
        Arc::new(jobs)
    }

    async fn run_with<F>(mut self, leader: &dyn Leader, perform: impl Fn(Job, JobLink) -> F)
    where
        F: Future<Output = Result<Outcome, CopyError>> + Send + 'static,
    {
        let started = Instant::now();
        loop {
            let event = self.next_event(started).await;
            for command in self.keeper.step(event, started.elapsed()) {
                self.execute(command, leader, &perform);
            }
        }
    }

    async fn next_event(&mut self, started: Instant) -> Event {
        let timer = self.keeper.wake_at().map(|due| sleep_until(started + due));
        tokio::select! {
            biased;
            Some(joined) = self.jobs.join_next() => {
                let (id, result) = joined.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()));
                self.note_end(id, &result);
                Event::Finished(id, result)
            }
            Some(()) = OptionFuture::from(timer) => Event::Timer,
            Some(message) = self.inbox.recv() => {
                self.callers.extend(message.caller);
                message.event
            }
        }
    }

    fn note_end(&mut self, id: JobId, result: &Result<Outcome, CopyError>) {
        if let Some(job) = self.running.remove(&id)
            && job.cancellation.is_some()
            && let Err(error) = result
        {
            warn!(volume = job.volume, %error, "a step of a volume or its copy has failed");
        }
    }

    /// A reply to a caller that has given up is dropped.
    fn execute<F>(
        &mut self,
        command: Command,
        leader: &dyn Leader,
        perform: impl Fn(Job, JobLink) -> F,
    ) where
        F: Future<Output = Result<Outcome, CopyError>> + Send + 'static,
    {
        match command {
            Command::Start(id, job) => {
                let link = self.link(id, &job);
                let work = perform(job, link);
                self.jobs.spawn(async move { (id, work.await) });
            }
            Command::Cancel(id) => {
                if let Some(job) = self.running.get_mut(&id) {
                    job.cancellation = None;
                }
            }
            Command::Report(report) => {
                log_failure(&report);
                leader.report(report);
            }
            Command::Admitted(request, admission) => {
                if let Some(Caller::Task(reply)) = self.callers.remove(&request) {
                    drop(reply.send(admission));
                }
            }
            Command::Sent(request, result) => {
                if let Some(Caller::Target { reply, .. }) = self.callers.remove(&request) {
                    drop(reply.send(result));
                }
            }
            Command::BackupProgress(request, present) => {
                if let Some(Caller::Backup { progress, .. }) = self.callers.get(&request) {
                    progress.send_replace(present);
                }
            }
            Command::Copied(request, snapshots) => {
                if let Some(Caller::Backup { reply, .. }) = self.callers.remove(&request) {
                    drop(reply.send(snapshots));
                }
            }
        }
    }

    /// Registers a job, and returns its end of the connections to it.
    fn link(&mut self, id: JobId, job: &Job) -> JobLink {
        let cancelled = CancellationToken::new();
        let running = RunningJob {
            volume: job.volume.clone(),
            cancellation: Some(cancelled.clone().drop_guard()),
        };
        self.running.insert(id, running);

        let events = self.events.clone();
        let progress = Progress::new(move |bytes| {
            drop(events.send(Event::Progress(id, bytes).into()));
        });

        let out = if let Action::Send(request, _) = &job.action
            && let Some(Caller::Target { out, .. }) = self.callers.get_mut(request)
        {
            out.take()
        } else {
            None
        };
        JobLink {
            cancelled,
            progress,
            out,
        }
    }
}

fn log_failure(report: &VolumeReport) {
    let volume = &report.name;
    if let VolumeFact::Failed(error) = &report.fact {
        warn!(volume, error, "giving up the move of a volume");
    } else if let VolumeFact::CycleEnded { error, .. } = &report.fact
        && !error.is_empty()
    {
        warn!(volume, error, "a standby's cycle has failed");
    }
}

//! Waits for, signals, stops and removes containers. The end of a container is recorded in its
//! directory before containerd's task is deleted, so an agent that is killed in between repeats the
//! step and loses nothing.

use std::time::Duration;

use containerd_client::services::v1::{DeleteTaskRequest, KillRequest, WaitRequest};
use containerd_client::types::v1::Status as TaskStatus;
use swarm_disk::Survives;
use swarm_executor_base::sys::time;
use tokio::sync::OwnedMutexGuard;

use super::record::Record;
use crate::container_dir::History;
use crate::containerd::client::unless_missing;
use crate::containerd::{Engine, cgroup, shims, tolerate};
use crate::executor::{Event, Exit};
use crate::signal::SIGKILL;
use crate::spec::{ContainerId, stop_grace_period};
use crate::{Error, ImageReference, Timestamp};

/// Between attempts to reach a containerd that is being restarted.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// Pause between attempts on a task whose shim has died. containerd cleans up after such a shim
/// within five seconds.
pub(super) const CLEANUP_DELAY: Duration = Duration::from_millis(20);
pub(super) const CLEANUP_ATTEMPTS: u32 = 500;
/// How long killed processes may take to end. What takes longer waits in the kernel, and may never
/// end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

impl Engine {
    pub(crate) async fn wait(&self, id: &ContainerId) -> Result<Exit, Error> {
        loop {
            match self.end(id).await {
                // containerd is being restarted; the container is not.
                Err(Error::Unreachable { .. }) => tokio::time::sleep(RECONNECT_DELAY).await,
                known => return self.unless_forgotten(id, known).await,
            }
        }
    }

    /// Waits for the end of a container as long as containerd can be asked about it.
    async fn end(&self, id: &ContainerId) -> Result<Exit, Error> {
        let mut attempts = CLEANUP_ATTEMPTS;
        loop {
            match self.wait_for_task(id).await {
                // Its shim died: containerd will say how it ended after having killed it.
                Err(error)
                    if is_dead_shim(&error)
                        && attempts > 0
                        && !self.containers.directory(id).history().closed =>
                {
                    attempts -= 1;
                    tokio::time::sleep(CLEANUP_DELAY).await;
                }
                Err(error @ Error::ExitUnknown { .. }) => {
                    self.close(id).await?;
                    return Err(error);
                }
                known => return known,
            }
        }
    }

    async fn wait_for_task(&self, id: &ContainerId) -> Result<Exit, Error> {
        self.containers.record(id).await?;
        let directory = self.containers.directory(id);
        if let History {
            exit: Some(exit),
            closed: true,
            ..
        } = directory.history()
        {
            return Ok(exit);
        }
        let wait = WaitRequest {
            container_id: id.to_string(),
            exec_id: String::new(),
        };
        let waited = unless_missing(self.api.tasks().wait(self.api.request(wait)).await);
        if let Some(response) = waited.map_err(self.api.failed("wait for task"))? {
            let response = response.into_inner();
            let at = timestamp(response.exited_at);
            return self.record_exit(id, response.exit_status, at).await;
        }
        let history = directory.history();
        // The call that has deleted the task may still be closing the run.
        if history.exit.is_some() && !history.closed {
            self.close(id).await?;
        }
        ended_elsewhere(id, &history)
    }

    /// Records the end of a container, publishes the event and deletes the task. May be repeated.
    /// Fails with [`Error::NotRunning`] if the task was never started: another call has cleaned it
    /// up, and the container can still be started.
    pub(crate) async fn record_exit(
        &self,
        id: &ContainerId,
        code: u32,
        at: Timestamp,
    ) -> Result<Exit, Error> {
        let _recording = self.containers.lock(id).await;
        let history = self.containers.directory(id).history();
        // The report may be about an earlier run, or the task of a start that failed.
        if (history.earlier_runs > 0 || Some(at) < history.started_at)
            && history.is_running()
            && let Some(task) = self.containers.task(id).await?
        {
            if task.status() != TaskStatus::Stopped {
                return Ok(exit_of(code, at));
            }
            let at = timestamp(task.exited_at);
            return self.close_task(id, task.exit_status, at).await;
        }
        self.close_task(id, code, at).await
    }

    /// [`Self::record_exit`] for a caller that holds the container's lock.
    pub(super) async fn close_task(
        &self,
        id: &ContainerId,
        code: u32,
        at: Timestamp,
    ) -> Result<Exit, Error> {
        let directory = self.containers.directory(id);
        let mut history = directory.history();
        let exit = if let Some(exit) = history.exit.clone() {
            exit
        } else if history.started_at.is_none() {
            return Err(Error::NotRunning { id: id.clone() });
        } else {
            // containerd's own report may come after that of the exit.
            let is_unreported_oom = !history.oom_killed
                && cgroup::was_oom_killed(&self.containers.record(id).await?.cgroups_path);
            history.oom_killed |= is_unreported_oom;
            let oom_killed = history.oom_killed && code == 128 + SIGKILL;
            let exit = Exit {
                oom_killed,
                oom_of_host: oom_killed
                    && cgroup::has_hit_memory_limit(
                        &self.containers.record(id).await?.cgroups_path,
                    ) == Some(false),
                ..exit_of(code, at)
            };
            history.exit = Some(exit.clone());
            // The step below syncs it.
            let survives = if history.closed {
                Survives::PowerCut
            } else {
                Survives::Crash
            };
            directory.record_history_with(history.clone(), survives);
            if is_unreported_oom {
                self.events.publish(Event::OutOfMemory { id: id.clone() });
            }
            self.events.publish(Event::Exited {
                id: id.clone(),
                exit: exit.clone(),
            });
            self.attachments.end(id);
            exit
        };
        if !history.closed {
            let (deleted, record) = tokio::join!(self.delete_task(id), self.containers.record(id));
            deleted?;
            self.close_run(id, record.ok().as_ref(), history).await?;
        }
        Ok(exit)
    }

    /// Ends a run of which containerd has no task. Its processes are killed first, because
    /// containerd may only have forgotten it. The caller holds the container's lock.
    pub(crate) async fn close_without_task(
        &self,
        id: &ContainerId,
        record: &Record,
        history: History,
    ) -> Result<(), Error> {
        cgroup::kill_processes(id, &record.cgroups_path).await?;
        self.attachments.end(id);
        self.close_run(id, Some(record), history).await
    }

    /// Removes what only a run needs, and records that nothing more will be logged.
    async fn close_run(
        &self,
        id: &ContainerId,
        record: Option<&Record>,
        mut history: History,
    ) -> Result<(), Error> {
        self.remove_oom_score(id);
        self.streams.wait_for_log_shim(id).await;
        self.streams.remove(id)?;
        self.mounts.remove_tmpfs(id).await?;
        if let Some(record) = record {
            self.mounts.release_volumes(id, &record.setup.spec).await;
        }
        history.closed = true;
        self.containers.directory(id).record_history(history);
        Ok(())
    }

    /// Deletes containerd's task. Succeeds as well if there is none.
    pub(crate) async fn delete_task(&self, id: &ContainerId) -> Result<(), Error> {
        let delete = DeleteTaskRequest {
            container_id: id.to_string(),
        };
        let mut attempts = CLEANUP_ATTEMPTS;
        loop {
            let request = self.api.request(delete.clone());
            let call = async { self.api.tasks().delete(request).await };
            let deleted = unless_missing(self.containers.change_task(id, call).await);
            match deleted.map_err(self.api.failed("delete task")) {
                Err(error) if is_dead_shim(&error) && attempts > 0 => attempts -= 1,
                Err(error) => return Err(error),
                Ok(_) => return Ok(()),
            }
            tokio::time::sleep(CLEANUP_DELAY).await;
        }
    }

    pub(crate) async fn kill(&self, id: &ContainerId, signal: u32) -> Result<(), Error> {
        let kill = KillRequest {
            container_id: id.to_string(),
            signal,
            ..KillRequest::default()
        };
        let killed = unless_missing(self.api.tasks().kill(self.api.request(kill)).await);
        let killed = match killed.map_err(self.api.failed("kill task")) {
            // The shim has ended with its container, or it has died and containerd kills that.
            Err(error) if is_dead_shim(&error) => None,
            Err(
                error @ Error::Unreachable {
                    timed_out: true, ..
                },
            ) => {
                return self
                    .kill_without_shim(id, signal)
                    .await?
                    .then_some(())
                    .ok_or(error);
            }
            known => known?,
        };
        if killed.is_some() {
            self.events.publish(Event::Signalled {
                id: id.clone(),
                signal,
            });
            return self.resume_for_signal(id, signal).await;
        }
        Err(self.containers.not_running(id).await)
    }

    /// Signals a container whose shim hangs, as dockerd does. Returns whether that was possible.
    async fn kill_without_shim(&self, id: &ContainerId, signal: u32) -> Result<bool, Error> {
        // This fails if it is containerd that hangs, which could not report the exit.
        let cgroups_path = self.containers.record(id).await?.cgroups_path;
        let init = shims::init_pid(&self.config.socket, &self.config.namespace, id.as_str());
        let is_sent = init.is_some_and(|init| cgroup::signal(&cgroups_path, init, signal));
        if is_sent {
            tracing::warn!(container = %id, signal, "the shim does not reply; signalled the container directly");
            self.events.publish(Event::Signalled {
                id: id.clone(),
                signal,
            });
        }
        Ok(is_sent)
    }

    /// Ends a task that was made and not started.
    pub(crate) async fn discard_task(&self, id: &ContainerId) -> Result<(), Error> {
        self.kill_if_running(id, SIGKILL).await?;
        self.delete_task(id).await?;
        let directory = self.containers.directory(id);
        let history = directory.history();
        // A closed history is that of the run before.
        if !history.closed {
            directory.record_history(History {
                earlier_runs: history.earlier_runs,
                ..History::default()
            });
        }
        Ok(())
    }

    /// A container that does not run needs no signal.
    async fn kill_if_running(&self, id: &ContainerId, signal: u32) -> Result<(), Error> {
        match self.kill(id, signal).await {
            Err(Error::NotRunning { .. } | Error::NoSuchContainer { .. }) => Ok(()),
            known => known,
        }
    }

    /// The lock of a container that is to be stopped or removed.
    async fn lock_to_end(&self, id: &ContainerId) -> OwnedMutexGuard<()> {
        tokio::select! {
            lock = self.containers.lock(id) => lock,
            never = self.interrupts.interrupt(id) => match never {},
        }
    }

    pub(crate) async fn stop(
        &self,
        id: &ContainerId,
        grace: Option<Duration>,
    ) -> Result<Exit, Error> {
        // A start that is in progress must end first. Otherwise the container would run after it
        // was reported as stopped.
        drop(self.lock_to_end(id).await);
        let record = self.containers.record(id).await;
        let record = self.unless_forgotten(id, record).await?;
        let grace = grace.unwrap_or_else(|| stop_grace_period(&record.setup.spec));
        let had_ended = self.containers.directory(id).history().exit.is_some();
        self.kill_if_running(id, record.stop_signal).await?;
        let exit = match tokio::time::timeout(grace, self.end(id)).await {
            Ok(exit) => exit?,
            Err(_still_running) => self.force_kill(id).await?,
        };
        if !had_ended {
            self.events.publish(Event::Stopped { id: id.clone() });
        }
        Ok(exit)
    }

    async fn force_kill(&self, id: &ContainerId) -> Result<Exit, Error> {
        self.kill_if_running(id, SIGKILL).await?;
        if let Ok(exit) = tokio::time::timeout(KILL_TIMEOUT, self.end(id)).await {
            return exit;
        }
        if !cgroup::is_empty(&self.containers.record(id).await?.cgroups_path) {
            return Err(Error::Unkillable { id: id.clone() });
        }
        // The shim hangs. With containerd 1.7 and 2.1 it may after an agent has ended during a
        // health check.
        shims::kill_stuck(&self.config.socket, &self.config.namespace, id.as_str());
        let ended = tokio::time::timeout(KILL_TIMEOUT, self.end(id)).await;
        ended.unwrap_or_else(|_still_there| Err(Error::Unkillable { id: id.clone() }))
    }

    pub(crate) async fn delete(&self, id: &ContainerId, force: bool) -> Result<(), Error> {
        let inspecting = self.lock_to_end(id).await;
        let (stored, task) = tokio::join!(self.containers.stored(id), self.containers.task(id));
        if let Err(Error::NoSuchContainer { .. }) = stored {
            self.end_forgotten(id).await?;
            // An earlier deletion may have been interrupted after containerd's object was gone.
            self.remove_files(id, &self.config.snapshotter).await?;
        }
        let stored = stored?;
        let record = Record::of(id, &stored)?;
        drop(inspecting);
        if task?.is_some_and(|task| task.status() != TaskStatus::Stopped) {
            if !force {
                return Err(Error::StillRunning { id: id.clone() });
            }
            match self.force_kill(id).await {
                Ok(_) | Err(Error::NotRunning { .. } | Error::ExitUnknown { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let _deleting = self.containers.lock(id).await;
        self.attachments.end(id);
        self.delete_task(id).await?;
        cgroup::kill_processes(id, &record.cgroups_path).await?;
        if let Ok(reference) = ImageReference::parse(&record.setup.spec.image) {
            tolerate(
                "record the use of an image",
                self.images.touch_image(&reference).await,
            )?;
        }
        self.mounts.recover_misplaced_data(id, &record.setup.spec)?;
        let keeps_volumes = self.containers.directory(id).keeps_volumes().exists();
        self.containers.directory(id).mark_transient();
        // After this step containerd can no longer end anything that belongs to the container.
        let removed = self.remove_object_and_files(id, &stored.snapshotter).await;
        if let Err(error) = &removed {
            self.remove_later(id, &stored.snapshotter, error);
        }
        self.mounts.release_volumes(id, &record.setup.spec).await;
        removed?;
        self.mounts.remove_task_volumes(id).await;
        let removal = self
            .mounts
            .remove_anonymous_volumes(id, &record.setup.spec, keeps_volumes);
        if let Err(error) = removal.await {
            tracing::warn!(%error, "cannot remove an anonymous volume; it stays until `docker volume prune`");
        }
        self.health.forget(id);
        self.events.publish(Event::Deleted { id: id.clone() });
        Ok(())
    }
}

fn exit_of(code: u32, at: Timestamp) -> Exit {
    Exit {
        code,
        at,
        oom_killed: false,
        oom_of_host: false,
        error: None,
    }
}

/// The connection between containerd and a shim that is gone, or what is left when it has been
/// cleared up but the exit is not recorded yet.
fn is_dead_shim(error: &Error) -> bool {
    let closed = |message: &String| message.contains("ttrpc: closed");
    matches!(error, Error::Containerd { message, .. } if closed(message))
        || matches!(error, Error::ExitUnknown { .. })
}

/// The outcome of a container without a task, from its history.
fn ended_elsewhere(id: &ContainerId, history: &History) -> Result<Exit, Error> {
    match (&history.exit, history.started_at) {
        (Some(exit), _) => Ok(exit.clone()),
        (None, None) => Err(Error::NotRunning { id: id.clone() }),
        (None, Some(_)) => Err(Error::ExitUnknown { id: id.clone() }),
    }
}

pub(crate) fn timestamp(time: Option<prost_types::Timestamp>) -> Timestamp {
    time.map_or_else(time::now, |time| time::from_parts(time.seconds, time.nanos))
}

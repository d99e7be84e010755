//! Starts, signals, stops and removes containers. The end of a container is recorded in its
//! directory before containerd's task is deleted, so an agent that is killed in between repeats the
//! step and loses nothing.

use std::time::Duration;

use containerd_client::services::v1::snapshots::MountsRequest;
use containerd_client::services::v1::{
    CreateTaskRequest, DeleteContainerRequest, DeleteTaskRequest, GetRequest, KillRequest,
    StartRequest, WaitRequest,
};
use containerd_client::types::Mount;
use containerd_client::types::v1::{Process, Status as TaskStatus};
use swarm_disk::Survives;
use tonic::Code;

use super::record::Record;
use crate::container_dir::{ContainerDir, History};
use crate::containerd::client::unless_missing;
use crate::containerd::{Engine, cgroup, shims, tolerate};
use crate::executor::{Event, Exit};
use crate::signal::SIGKILL;
use crate::spec::{ContainerId, stop_grace_period};
use crate::{Error, ImageReference, Timestamp, sys::time};

/// Between attempts to reach a containerd that is being restarted.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// Pause between attempts on a task whose shim has died. containerd cleans up after such a shim
/// within five seconds.
const CLEANUP_DELAY: Duration = Duration::from_millis(20);
const CLEANUP_ATTEMPTS: u32 = 500;
/// How long killed processes may take to end. What takes longer waits in the kernel, and may never
/// end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

impl Engine {
    pub(crate) async fn start(&self, id: &ContainerId) -> Result<u32, Error> {
        let _starting = self.containers.lock(id.as_str()).await;
        let record = self.record(id).await?;
        let directory = self.directories.directory(id);
        let history = directory.history();
        if history.exit.is_some() || history.closed {
            return Err(Error::Ended { id: id.clone() });
        }
        match self.task(id).await? {
            None => {}
            // containerd could not be reached between the two steps of an earlier start.
            Some(task) if task.status() == TaskStatus::Created => self.discard_task(id).await?,
            Some(task) if task.status() == TaskStatus::Stopped => {
                return Err(Error::Ended { id: id.clone() });
            }
            Some(task) => return Ok(task.pid),
        }
        let started = self.run_task(id, &record, &directory).await;
        match &started {
            Ok(pid) => self.publish(Event::Started {
                id: id.clone(),
                pid: *pid,
            }),
            Err(Error::Start { exit_code, message }) => {
                cgroup::kill_processes(id, &record.cgroups_path).await?;
                self.secrets.remove(id)?;
                let exit = never_started(*exit_code, message, &directory);
                self.publish(Event::Exited {
                    id: id.clone(),
                    exit,
                });
            }
            // The container may run, and only the response was lost. `resync` finds out.
            Err(_) => {}
        }
        started
    }

    async fn run_task(
        &self,
        id: &ContainerId,
        record: &Record,
        directory: &ContainerDir,
    ) -> Result<u32, Error> {
        let logger = self.prepare_start(id, record, directory).await;
        self.create_task(id, record, logger.map_err(|error| start_failure(&error))?)
            .await?;
        let started = History {
            started_at: Some(time::now()),
            ..History::default()
        };
        // Without this on the disk, the container could be started a second time.
        if let Err(error) = directory.save_history(&started, Survives::PowerCut) {
            self.discard_task(id).await?;
            return Err(start_failure(&error));
        }
        let start = StartRequest {
            container_id: id.to_string(),
            exec_id: String::new(),
        };
        match self.api.tasks().start(self.api.request(start)).await {
            Ok(response) => Ok(response.into_inner().pid),
            Err(status) => {
                self.delete_task(id).await?;
                Err(self.start_error(status))
            }
        }
    }

    async fn create_task(
        &self,
        id: &ContainerId,
        record: &Record,
        logger: String,
    ) -> Result<(), Error> {
        let rootfs = self.snapshot_mounts(id).await?;
        let create = CreateTaskRequest {
            container_id: id.to_string(),
            rootfs,
            stderr: if record.setup.spec.tty {
                String::new()
            } else {
                logger.clone()
            },
            stdout: logger,
            terminal: record.setup.spec.tty,
            ..CreateTaskRequest::default()
        };
        let mut attempts = CLEANUP_ATTEMPTS;
        loop {
            let request = self.api.request(create.clone());
            match self.api.tasks().create(request).await {
                Err(status) if is_interrupted(&status) && attempts > 0 => attempts -= 1,
                Err(status) => return Err(self.start_error(status)),
                Ok(_) => return Ok(()),
            }
            tokio::time::sleep(CLEANUP_DELAY).await;
            let made = self.task(id).await?;
            if made.is_some_and(|task| task.status() == TaskStatus::Created) {
                self.discard_task(id).await?;
            }
        }
    }

    pub(crate) async fn snapshot_mounts(&self, id: &ContainerId) -> Result<Vec<Mount>, Error> {
        let (snapshotter, key) = (self.stored(id).await?.snapshotter, id.to_string());
        let request = self.api.request(MountsRequest { snapshotter, key });
        let response = self.api.snapshots().mounts(request).await;
        Ok(response
            .map_err(self.api.failed("snapshot mounts"))?
            .into_inner()
            .mounts)
    }

    /// If the runtime refused the container, the container has ended. Any other failure says
    /// nothing about the container.
    fn start_error(&self, status: tonic::Status) -> Error {
        // tonic's message, without a source, for a call that was never sent because the agent is
        // ending.
        let is_unsent = status.message().starts_with("Service was not ready");
        if !is_unsent
            && status.code() != Code::Unavailable
            && std::error::Error::source(&status).is_none()
        {
            let message = status.message().to_owned();
            return Error::Start {
                exit_code: start_exit_code(&message),
                message,
            };
        }
        self.api.failed("start task")(status)
    }

    pub(crate) async fn task(&self, id: &ContainerId) -> Result<Option<Process>, Error> {
        let get = GetRequest {
            container_id: id.to_string(),
            exec_id: String::new(),
        };
        let response = unless_missing(self.api.tasks().get(self.api.request(get)).await)
            .map_err(self.api.failed("get task"))?;
        Ok(response.and_then(|response| response.into_inner().process))
    }

    pub(crate) async fn wait(&self, id: &ContainerId) -> Result<Exit, Error> {
        loop {
            match self.end(id).await {
                // containerd is being restarted; the container is not.
                Err(Error::Unreachable { .. }) => tokio::time::sleep(RECONNECT_DELAY).await,
                known => return known,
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
                        && !self.directories.directory(id).history().closed =>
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
        self.record(id).await?;
        let directory = self.directories.directory(id);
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
        match waited.map_err(self.api.failed("wait for task"))? {
            Some(response) => {
                let response = response.into_inner();
                self.record_exit(id, response.exit_status, timestamp(response.exited_at))
                    .await
            }
            None => ended_elsewhere(id, &directory.history()),
        }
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
        let _recording = self.containers.lock(id.as_str()).await;
        let directory = self.directories.directory(id);
        let mut history = directory.history();
        let exit = if let Some(exit) = history.exit.clone() {
            exit
        } else if history.started_at.is_none() {
            return Err(Error::NotRunning { id: id.clone() });
        } else {
            let record = self.record(id).await?;
            let oom_killed = code == 128 + SIGKILL && cgroup::was_oom_killed(&record.cgroups_path);
            let exit = Exit {
                code,
                at,
                oom_killed,
                error: None,
            };
            history.exit = Some(exit.clone());
            directory.record_history(history.clone());
            if oom_killed {
                self.publish(Event::OutOfMemory { id: id.clone() });
            }
            self.publish(Event::Exited {
                id: id.clone(),
                exit: exit.clone(),
            });
            exit
        };
        if !history.closed {
            self.delete_task(id).await?;
            self.secrets.remove(id)?;
            history.closed = true;
            directory.record_history(history);
        }
        Ok(exit)
    }

    /// Deletes containerd's task, which waits until the log is written. Succeeds as well if there
    /// is none.
    pub(crate) async fn delete_task(&self, id: &ContainerId) -> Result<(), Error> {
        let delete = DeleteTaskRequest {
            container_id: id.to_string(),
        };
        let mut attempts = CLEANUP_ATTEMPTS;
        loop {
            let request = self.api.request(delete.clone());
            let deleted = unless_missing(self.api.tasks().delete(request).await);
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
        let killed = unless_missing(self.api.tasks().kill(self.api.request(kill)).await)
            .map_err(self.api.failed("kill task"))?;
        if killed.is_some() {
            let id = id.clone();
            self.publish(Event::Signalled { id, signal });
            return Ok(());
        }
        self.record(id).await?;
        Err(Error::NotRunning { id: id.clone() })
    }

    /// Ends a task that was made and not started.
    pub(crate) async fn discard_task(&self, id: &ContainerId) -> Result<(), Error> {
        self.kill_if_running(id, SIGKILL).await?;
        self.delete_task(id).await?;
        self.directories
            .directory(id)
            .record_history(History::default());
        Ok(())
    }

    /// A container that does not run needs no signal, and one whose shim died is being killed by
    /// containerd.
    async fn kill_if_running(&self, id: &ContainerId, signal: u32) -> Result<(), Error> {
        match self.kill(id, signal).await {
            Err(Error::NotRunning { .. } | Error::NoSuchContainer { .. }) => Ok(()),
            Err(error) if is_dead_shim(&error) => Ok(()),
            known => known,
        }
    }

    pub(crate) async fn stop(
        &self,
        id: &ContainerId,
        grace: Option<Duration>,
    ) -> Result<Exit, Error> {
        // A start that is in progress must end first. Otherwise the container would run after it
        // was reported as stopped.
        drop(self.containers.lock(id.as_str()).await);
        let record = self.record(id).await?;
        let grace = grace.unwrap_or_else(|| stop_grace_period(&record.setup.spec));
        let had_ended = self.directories.directory(id).history().exit.is_some();
        self.kill_if_running(id, record.stop_signal).await?;
        let exit = match tokio::time::timeout(grace, self.end(id)).await {
            Ok(exit) => exit?,
            Err(_still_running) => self.force_kill(id).await?,
        };
        if !had_ended {
            self.publish(Event::Stopped { id: id.clone() });
        }
        Ok(exit)
    }

    async fn force_kill(&self, id: &ContainerId) -> Result<Exit, Error> {
        self.kill_if_running(id, SIGKILL).await?;
        if let Ok(exit) = tokio::time::timeout(KILL_TIMEOUT, self.end(id)).await {
            return exit;
        }
        if !cgroup::is_empty(&self.cgroups_path(id)) {
            return Err(Error::Unkillable { id: id.clone() });
        }
        // Seen with containerd 1.7 and 2.1, after an agent had ended during a health check.
        shims::kill_stuck(&self.config.socket, &self.config.namespace, id.as_str());
        let ended = tokio::time::timeout(KILL_TIMEOUT, self.end(id)).await;
        ended.unwrap_or_else(|_still_there| Err(Error::Unkillable { id: id.clone() }))
    }

    pub(crate) async fn delete(&self, id: &ContainerId, force: bool) -> Result<(), Error> {
        let inspecting = self.containers.lock(id.as_str()).await;
        let stored = self.stored(id).await;
        if let Err(Error::NoSuchContainer { .. }) = stored {
            // An earlier deletion may have been interrupted after containerd's object was gone.
            self.remove_files(id, &self.config.snapshotter).await?;
        }
        let snapshotter = stored?.snapshotter;
        let record = self.record(id).await?;
        drop(inspecting);
        if let Some(task) = self.task(id).await?
            && task.status() != TaskStatus::Stopped
        {
            if !force {
                return Err(Error::StillRunning { id: id.clone() });
            }
            match self.force_kill(id).await {
                Ok(_) | Err(Error::NotRunning { .. } | Error::ExitUnknown { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let _deleting = self.containers.lock(id.as_str()).await;
        self.delete_task(id).await?;
        cgroup::kill_processes(id, &record.cgroups_path).await?;
        if let Ok(reference) = ImageReference::parse(&record.setup.spec.image) {
            tolerate(
                "record the use of an image",
                self.touch_image(&reference).await,
            )?;
        }
        // After this step containerd can no longer end anything that belongs to the container.
        let delete = DeleteContainerRequest { id: id.to_string() };
        unless_missing(self.api.containers().delete(self.api.request(delete)).await)
            .map_err(self.api.failed("delete container"))?;
        self.remove_files(id, &snapshotter).await?;
        let mounted = self.mounted_volumes(&record.setup.spec)?;
        let _mounting = self.lock_volumes(&mounted).await;
        self.unmount_unused(&mounted).await;
        self.monitors.forget(id);
        self.publish(Event::Deleted { id: id.clone() });
        Ok(())
    }
}

/// Records that the container could not be started. It is not tried again.
fn never_started(code: u32, message: &str, directory: &ContainerDir) -> Exit {
    let exit = Exit {
        code,
        at: time::now(),
        oom_killed: false,
        error: Some(message.to_owned()),
    };
    directory.record_history(History {
        started_at: None,
        exit: Some(exit.clone()),
        closed: true,
        ..History::default()
    });
    exit
}

/// A start that fails on the host ends the container, so that its task can run on another node.
fn start_failure(error: &Error) -> Error {
    Error::Start {
        exit_code: 128,
        message: error.to_string(),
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

/// The exit code that Docker derives from runc's message.
pub(crate) fn start_exit_code(message: &str) -> u32 {
    let has = |text: &str| message.contains(text);
    if has("executable file not found") || has("no such file or directory") {
        127
    } else if has("permission denied") || has("is a directory") || has("exec format error") {
        126
    } else {
        128
    }
}

pub(crate) fn timestamp(time: Option<prost_types::Timestamp>) -> Timestamp {
    time.map_or_else(time::now, |time| time::from_parts(time.seconds, time.nanos))
}

/// Whether containerd still has what an agent left that ended in the middle of making the same
/// task. It makes the task after all, or cleans up.
fn is_interrupted(status: &tonic::Status) -> bool {
    // The cleaning may also remove the directory that the new attempt has made.
    let has = |text| status.message().contains(text);
    // containerd 2 gives only the path. The runtime's own errors may name it as well.
    let names_bundle = has("io.containerd.runtime.v2.task") && !has("failed to create shim task");
    let is_about_directory = has("failed to start shim") || names_bundle;
    status.code() == Code::AlreadyExists
        || (is_about_directory && (has("file exists") || has("no such file or directory")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtime_refusals_have_dockers_exit_codes() {
        let prefix = "failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: ";
        for (message, code) in [
            (
                "exec: \"nosuch\": executable file not found in $PATH: unknown",
                127,
            ),
            (
                "exec: \"/nosuch\": stat /nosuch: no such file or directory: unknown",
                127,
            ),
            ("exec: \"/etc/passwd\": permission denied: unknown", 126),
            ("exec: \"/\": is a directory", 126),
            ("error during container init: error mounting", 128),
        ] {
            assert_eq!(
                start_exit_code(&format!("{prefix}{message}")),
                code,
                "{message}"
            );
        }
    }

    #[test]
    fn the_remains_of_an_interrupted_start_are_recognised_with_containerd_2() {
        let bundle = "/run/containerd/io.containerd.runtime.v2.task/swarm/c1";
        let interrupted = |message| is_interrupted(&tonic::Status::unknown(message));
        assert!(interrupted(format!("mkdir {bundle}: file exists")));
        let start_failure =
            format!("failed to create shim task: {bundle}/a: no such file or directory");
        assert!(!interrupted(start_failure));
    }
}

//! Starts a container: a task's once, a standalone one again after each exit. Every run is a new
//! task of containerd on the same snapshot.

use std::pin::pin;
use std::time::Duration;

use containerd_client::services::v1::{CreateTaskRequest, StartRequest};
use containerd_client::types::Mount;
use containerd_client::types::v1::Status as TaskStatus;
use swarm_disk::Survives;
use swarm_executor_base::sys::time;
use swarm_model::spec_templates::secret_env;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::lifecycle::{CLEANUP_ATTEMPTS, CLEANUP_DELAY, timestamp};
use super::record::{Record, runtime_spec};
use super::stdio::Stdio;
use super::unfinished::Unfinished;
use crate::Error;
use crate::container_dir::History;
use crate::containerd::client::is_unanswered;
use crate::containerd::{Engine, cgroup, joined, tolerate};
use crate::executor::{Event, Exit};
use crate::spec::ContainerId;

/// How long containerd has to notice that the runtime was killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const KILL_PERIOD: Duration = Duration::from_millis(200);

impl Engine {
    /// Returns the process identifier on the host.
    pub(crate) async fn start(&self, id: &ContainerId) -> Result<(u32, Record), Error> {
        let _starting = self.containers.lock(id).await;
        let record = self.containers.record(id).await?;
        if let Some(pid) = self.settle_last_run(id, &record).await? {
            return Ok((pid, record));
        }
        self.health.forget(id);
        let before = self.containers.directory(id).history();
        let claim = self.mounts.claim(id, &record.setup.spec);
        let started = self.run_task(id, &record, &before).await;
        drop(claim);
        match &started {
            Ok(pid) => {
                self.attachments.started(id);
                let (id, pid) = (id.clone(), *pid);
                self.events.publish(Event::Started { id, pid });
            }
            Err(Error::Start { exit_code, message }) => {
                let exit = Exit {
                    code: *exit_code,
                    at: time::now(),
                    oom_killed: false,
                    oom_of_host: false,
                    error: Some(message.clone()),
                };
                let failed = History {
                    exit: Some(exit.clone()),
                    ..before
                };
                self.close_without_task(id, &record, failed).await?;
                let id = id.clone();
                self.events.publish(Event::Exited { id, exit });
            }
            // The container may run, and only the response was lost.
            Err(error) => {
                self.finish_later(id, Unfinished::Start, error);
            }
        }
        Ok((started?, record))
    }

    /// Clears away what is left of an earlier start. Returns the process if it still runs.
    async fn settle_last_run(
        &self,
        id: &ContainerId,
        record: &Record,
    ) -> Result<Option<u32>, Error> {
        let history = self.containers.directory(id).history();
        let starts_once = record.setup.standalone.is_none();
        if starts_once && (history.exit.is_some() || history.closed) {
            return Err(Error::Ended { id: id.clone() });
        }
        let is_open = history.started_at.is_some() && !history.closed;
        match self
            .containers
            .known_task(id)
            .await?
            .map(|task| (task.status(), task))
        {
            None if is_open && !starts_once => self.close_without_task(id, record, history).await?,
            None => {}
            Some((TaskStatus::Stopped, _)) if starts_once => {
                return Err(Error::Ended { id: id.clone() });
            }
            Some((TaskStatus::Stopped, task)) if is_open => {
                let at = timestamp(task.exited_at);
                self.close_task(id, task.exit_status, at).await?;
            }
            // containerd could not be reached between the two steps of an earlier start.
            Some((TaskStatus::Created | TaskStatus::Stopped, _)) => self.discard_task(id).await?,
            Some((_, task)) => return Ok(Some(task.pid)),
        }
        Ok(None)
    }

    async fn run_task(
        &self,
        id: &ContainerId,
        record: &Record,
        before: &History,
    ) -> Result<u32, Error> {
        let directory = self.containers.directory(id);
        let preparing = self.prepare_start(id, record, &directory);
        let (rootfs, stdio) = tokio::join!(self.containers.snapshot_mounts(id), preparing);
        let mut stdio = stdio.map_err(|error| start_failure(&error))?;
        let log_plugin = stdio.log_plugin.take();
        let creating = self.create_task(id, record, rootfs?, stdio);
        Box::pin(self.watch_runtime(id, record, creating)).await?;
        Box::pin(self.check_launched_command(id, record)).await?;
        if let Some(outcome) = log_plugin
            && let Err(error) = self.wait_for_log_plugin(id, outcome.wait()).await
        {
            self.discard_task(id).await?;
            return Err(start_failure(&error));
        }
        let standalone = record.setup.standalone.as_ref();
        self.attachments.connect(id).await;
        let started = History {
            started_at: Some(time::now()),
            earlier_runs: before.earlier_runs + u64::from(before.started_at.is_some()),
            ..History::default()
        };
        // Without this on the disk, a task's container could be started a second time. A
        // standalone one may be, so its sync need not delay the process.
        let survives = standalone.map_or(Survives::PowerCut, |_| Survives::Crash);
        if let Err(error) = directory.save_history(&started, survives) {
            self.discard_task(id).await?;
            return Err(start_failure(&error));
        }
        let syncing =
            standalone.map(|_| tokio::task::spawn_blocking(move || directory.sync_history()));
        self.add_oom_score(id, record);
        let pid = self.start_task(id).await;
        if let Some(syncing) = syncing {
            tolerate("sync a container's state", joined(syncing).await)?;
        }
        pid
    }

    /// Waits for the runtime, which is `creating` the container's task. Kills it if a file system
    /// freezes or the container is to end.
    async fn watch_runtime(
        &self,
        id: &ContainerId,
        record: &Record,
        creating: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let mut creating = pin!(creating);
        let spec = &record.setup.spec;
        let error = match self.mounts.watch(id, spec, &mut creating).await {
            Ok(created) => return created,
            Err(error) => error,
        };
        tracing::warn!(container = %id, %error, "ending the start of a container");

        // If the call were cancelled instead, the runtime would go on without containerd.
        let killing = async {
            while (cgroup::kill_processes(id, &record.cgroups_path).await).is_ok() {
                sleep(KILL_PERIOD).await;
            }
        };
        let is_created = tokio::select! {
            created = creating => created.is_ok(),
            _ = timeout(KILL_TIMEOUT, killing) => false,
        };

        if is_created {
            self.discard_task(id).await?;
        }
        Err(start_failure(&error))
    }

    /// Fails as the runtime would for a command that is missing behind the launcher of variables with
    /// secrets. The task has been created, so all mounts are there.
    async fn check_launched_command(&self, id: &ContainerId, record: &Record) -> Result<(), Error> {
        if !secret_env::is_used(&record.setup.spec) {
            return Ok(());
        }
        let process = runtime_spec(&self.containers.stored(id).await?)?
            .process_mut()
            .take();
        let Some(fault) = self
            .execs
            .command_fault(id, &process.unwrap_or_default())
            .await?
        else {
            return Ok(());
        };
        self.discard_task(id).await?;
        Err(Error::Start {
            exit_code: start_exit_code(&fault),
            message: format!("failed to create shim task: OCI runtime create failed: {fault}"),
        })
    }

    async fn start_task(&self, id: &ContainerId) -> Result<u32, Error> {
        let start = StartRequest {
            container_id: id.to_string(),
            exec_id: String::new(),
        };
        let start = async { self.api.tasks().start(self.api.request(start)).await };
        match self.containers.change_task(id, start).await {
            Ok(response) => Ok(response.into_inner().pid),
            Err(status) => {
                if !is_unanswered(&status) {
                    self.delete_task(id).await?;
                }
                Err(self.start_error(status))
            }
        }
    }

    async fn create_task(
        &self,
        id: &ContainerId,
        record: &Record,
        rootfs: Vec<Mount>,
        stdio: Stdio,
    ) -> Result<(), Error> {
        let create = CreateTaskRequest {
            container_id: id.to_string(),
            rootfs,
            stdin: stdio.stdin,
            stdout: stdio.stdout,
            stderr: stdio.stderr,
            terminal: record.setup.spec.tty,
            ..CreateTaskRequest::default()
        };
        let _until_containerd_has_opened_them = stdio.write_ends;
        let mut attempts = CLEANUP_ATTEMPTS;
        loop {
            let request = self.api.request(create.clone());
            let call = async { self.api.tasks().create(request).await };
            match self.containers.change_task(id, call).await {
                Err(status) if is_interrupted(&status) && attempts > 0 => attempts -= 1,
                Err(status) => return Err(self.start_error(status)),
                Ok(_) => return Ok(()),
            }
            sleep(CLEANUP_DELAY).await;
            let made = self.containers.task(id).await?;
            if made.is_some_and(|task| task.status() == TaskStatus::Created) {
                self.discard_task(id).await?;
            }
        }
    }

    /// If the runtime refused the container, the container has ended. Any other failure says
    /// nothing about the container.
    fn start_error(&self, status: tonic::Status) -> Error {
        if !is_unanswered(&status) {
            let message = status.message().to_owned();
            return Error::Start {
                exit_code: start_exit_code(&message),
                message,
            };
        }
        self.api.failed("start task")(status)
    }
}

/// A start that fails on the host ends the container, so that its task can run on another node.
fn start_failure(error: &Error) -> Error {
    Error::Start {
        exit_code: 128,
        message: error.to_string(),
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

/// Whether containerd still has what an agent left that ended in the middle of making the same
/// task. It makes the task after all, or cleans up.
fn is_interrupted(status: &tonic::Status) -> bool {
    // The cleaning may also remove the directory that the new attempt has made.
    let has = |text| status.message().contains(text);
    // containerd 2 gives only the path. The runtime's own errors may name it as well.
    let names_bundle = has("io.containerd.runtime.v2.task") && !has("failed to create shim task");
    let is_about_directory = has("failed to start shim") || names_bundle;
    // A shim's socket is named after the container, so the new attempt may get the old shim, which
    // the cleaning then shuts down.
    let shim_was_ended = has("failed to create shim task: ttrpc: closed");
    status.code() == Code::AlreadyExists
        || shim_was_ended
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

    #[test]
    fn a_shim_that_ends_during_the_creation_is_no_refusal_of_the_runtime() {
        let status = tonic::Status::unknown("failed to create shim task: ttrpc: closed: unknown");
        assert!(is_interrupted(&status));
    }
}

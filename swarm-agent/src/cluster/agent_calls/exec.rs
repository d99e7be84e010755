//! Runs a manager's command in the container of a task.

use std::{future::pending, sync::Arc};

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, stream::BoxStream};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use swarm_agent_executor::{
    ContainerId, Error as ExecutorError, ExecSpec, ExecStream, Executor, LogSource,
};
use swarm_model::agent_call::{CallInput, ExecRequest, ReplyItem, STDIN_WINDOW};
use swarm_proto::client::ReplySender;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::state::StateDir;

/// Starts the command, and sees it to its end even if the call ends first.
pub(super) async fn run(
    executor: Arc<dyn Executor>,
    state: StateDir,
    request: ExecRequest,
    reply: ReplySender,
    input: mpsc::Receiver<CallInput>,
) -> anyhow::Result<()> {
    // Labels would not do: a standalone container can have any.
    let task = state.local_tasks()?.remove(&request.task);
    let task = task.with_context(|| format!("it has no task {}", request.task))?;
    let container = ContainerId::new(task.container_id)?;
    // Arguments may be passwords, and so may a first word that turns out to be no program.
    let program = request.command.first().cloned().unwrap_or_default();
    let (task, user) = (request.task.clone(), request.user.clone());
    let stream = match executor.exec_stream(&container, &spec(request)).await {
        Ok(stream) => stream,
        Err(ExecutorError::Exec { exit_code, message }) => {
            info!(%task, ?user, "a manager's command has not started");
            let (code, reason) = (exit_code, message);
            return Ok(reply
                .send(&[ReplyItem::NotStarted { code, reason }])
                .await?);
        }
        Err(error) => return Err(error.into()),
    };
    info!(%task, ?program, ?user, "running a manager's command");

    // `input` shows whether the call has ended.
    drop(reply.send(&[ReplyItem::Started(stream.pid)]).await);
    let command = Command {
        container,
        pid: stream.pid,
        reply,
        detached: CancellationToken::new(),
    };
    let code = command.follow(stream, input).await?;
    Ok(command.reply.send(&[ReplyItem::Exited(code)]).await?)
}

fn spec(request: ExecRequest) -> ExecSpec {
    ExecSpec {
        command: request.command,
        env: request.env,
        workdir: request.workdir,
        user: request.user,
        tty: request.tty,
        stdin: request.stdin,
        privileged: request.privileged,
        console_size: Some([request.height, request.width]).filter(|size| *size != [0, 0]),
    }
}

/// A command that runs.
struct Command {
    container: ContainerId,
    pid: u32,
    reply: ReplySender,
    detached: CancellationToken,
}

impl Command {
    /// Connects the command to the call, and returns its exit code.
    async fn follow(
        &self,
        stream: ExecStream,
        input: mpsc::Receiver<CallInput>,
    ) -> anyhow::Result<u32> {
        let (queue, queued) = mpsc::channel(STDIN_WINDOW);
        let to_command = async {
            let reading = self.read_input(input, queue, stream.resize);
            tokio::join!(reading, self.write_stdin(queued, stream.stdin));
            pending().await
        };
        let from_command = async {
            let printing = self.print(stream.output);
            self.detached.run_until_cancelled(printing).await;
            Ok(stream.exit_code.await??)
        };
        tokio::select! {
            code = from_command => code,
            never = to_command => never,
        }
    }

    async fn print(&self, mut output: BoxStream<'static, (LogSource, Bytes)>) {
        while let Some((source, bytes)) = output.next().await {
            let item = match source {
                LogSource::Stdout => ReplyItem::Stdout(bytes.into()),
                LogSource::Stderr => ReplyItem::Stderr(bytes.into()),
            };
            if self.reply.send(&[item]).await.is_err() {
                return;
            }
        }
    }

    /// Never waits for the command: the caller sends no more than `queue` holds.
    async fn read_input(
        &self,
        mut input: mpsc::Receiver<CallInput>,
        queue: mpsc::Sender<Bytes>,
        terminal: Option<mpsc::Sender<[u16; 2]>>,
    ) {
        let mut queue = Some(queue);
        while let Some(message) = input.recv().await {
            match (message, &queue, &terminal) {
                (CallInput::Stdin(bytes), Some(queue), _) => drop(queue.send(bytes.into()).await),
                (CallInput::CloseStdin, ..) => queue = None,
                (CallInput::Resize { height, width }, _, Some(terminal)) => {
                    // The command may end right now.
                    terminal.send([height, width]).await.unwrap_or_default();
                }
                (CallInput::Detach, ..) => self.detached.cancel(),
                (
                    CallInput::Stdin(_)
                    | CallInput::Resize { .. }
                    | CallInput::StartProbes { .. }
                    | CallInput::EndProbes,
                    ..,
                ) => {}
            }
        }
        if self.detached.is_cancelled() {
            // Its stdin stays as it is.
            return pending().await;
        }
        // Before stdin is closed, so that the command does not take a part of its input for all.
        self.hang_up();
    }

    async fn write_stdin(
        &self,
        mut queued: mpsc::Receiver<Bytes>,
        stdin: Option<mpsc::Sender<Bytes>>,
    ) {
        let Some(stdin) = stdin else { return };
        while let Some(bytes) = queued.recv().await {
            // The command may have closed its end, and the call may have ended.
            drop(stdin.send(bytes).await);
            drop(self.reply.send(&[ReplyItem::StdinTaken]).await);
        }
    }

    /// Signals the command's process group, which containerd cannot do. The process may have ended
    /// with output still on its way, so its number must still belong to the container.
    fn hang_up(&self) {
        let cgroup = std::fs::read_to_string(format!("/proc/{}/cgroup", self.pid));
        if cgroup.is_ok_and(|path| path.contains(self.container.as_str()))
            && let Err(error) = killpg(Pid::from_raw(self.pid.cast_signed()), Signal::SIGHUP)
        {
            debug!(pid = self.pid, %error, "cannot send SIGHUP to a command");
        }
    }
}

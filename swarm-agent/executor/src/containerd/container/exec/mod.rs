//! Commands in a running container. Their output comes through named pipes that this process reads,
//! so a command does not survive the agent. Only the caller who started it needs it.

pub(crate) mod health;
mod session;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use containerd_client::services::v1::{
    DeleteProcessRequest, ExecProcessRequest, StartRequest, WaitRequest,
};
use futures::StreamExt;
use oci_spec::runtime::Process;
use prost_types::Any;
use swarm_agent_logs::LogSource;
use swarm_executor_base::sys::blocking::blocking;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use self::session::kill_session;
use super::record::runtime_spec;
use super::rootfs::{Root, command};
use super::start::start_exit_code;
use super::stdio::make_fifo;
use super::store::ContainerStore;
use crate::containerd::client::{Api, unless_missing};
use crate::containerd::runtime::ensure_profile;
use crate::containerd::{joined, shims};
use crate::executor::{ExecOutput, ExecStream};
use crate::host::HostFeatures;
use crate::host::apparmor::AppArmor;
use crate::oci::process::{
    self, all_capabilities, capability_sets, console_size, merge_environment,
};
use crate::spec::{ContainerId, ExecSpec};
use crate::{
    Error, Freezes,
    oci::{self, secret_env, user},
};

const PROCESS_TYPE: &str = "types.containerd.io/opencontainers/runtime-spec/1/Process";
const READ_BYTES: usize = 32 * 1024;
/// Chunks read ahead of a slow consumer.
const CHANNEL_CHUNKS: usize = 64;
/// How long a user waits for the start of a command.
const START_TIMEOUT: Duration = Duration::from_mins(1);

type Chunk = (LogSource, Bytes);

/// Runs the commands of users and of health checks in running containers.
#[derive(Debug)]
pub(crate) struct ExecRunner {
    api: Api,
    containers: Arc<ContainerStore>,
    host: HostFeatures,
    apparmor: Arc<AppArmor>,
    freezes: Freezes,
    /// Holds a directory of named pipes for each command.
    pipes_dir: PathBuf,
}

impl ExecRunner {
    pub(crate) fn new(
        api: Api,
        containers: Arc<ContainerStore>,
        host: HostFeatures,
        apparmor: Arc<AppArmor>,
        run_dir: &Path,
    ) -> Self {
        Self {
            api,
            containers,
            host,
            apparmor,
            freezes: Freezes::default(),
            pipes_dir: run_dir.join("exec"),
        }
    }

    /// The frozen containers, whose commands wait for the thaw.
    pub(crate) fn freezes(&self) -> &Freezes {
        &self.freezes
    }

    pub(crate) fn pipes_dir(&self) -> &Path {
        &self.pipes_dir
    }

    /// The start is not cancelled at its deadline, because that can leave the shim stuck. A command
    /// that starts too late is killed.
    pub(crate) async fn exec_stream(
        self: &Arc<Self>,
        id: &ContainerId,
        spec: &ExecSpec,
    ) -> Result<ExecStream, Error> {
        self.freezes.thawed(id).await;

        let runner = Arc::clone(self);
        let id = id.clone();
        let spec = spec.clone();
        let is_late = CancellationToken::new();
        let abandoned = is_late.clone();
        let starting =
            tokio::spawn(async move { runner.exec_unless(&id, &spec, &abandoned).await });
        if let Ok(started) = tokio::time::timeout(START_TIMEOUT, joined(starting)).await {
            return started;
        }

        is_late.cancel();
        Err(self
            .api
            .timed_out("exec", format!("no reply within {START_TIMEOUT:?}")))
    }

    /// Waits for as long as the shim takes. The command does not run once it is `abandoned`.
    pub(super) async fn exec_unless(
        self: &Arc<Self>,
        id: &ContainerId,
        spec: &ExecSpec,
        abandoned: &CancellationToken,
    ) -> Result<ExecStream, Error> {
        loop {
            self.freezes.thawed(id).await;
            let began = std::time::Instant::now();
            let started = self.try_exec(id, spec, abandoned).await;
            // The runtime refuses a container whose freeze has begun meanwhile.
            let is_refused = started
                .as_ref()
                .is_err_and(|error| error.to_string().contains("paused"));
            if !is_refused || !self.freezes.was_frozen_since(id, began) {
                return started;
            }
        }
    }

    async fn try_exec(
        self: &Arc<Self>,
        id: &ContainerId,
        spec: &ExecSpec,
        abandoned: &CancellationToken,
    ) -> Result<ExecStream, Error> {
        if spec.command.is_empty() {
            return Err(Error::NoCommand);
        }
        let process = self.exec_process(id, spec).await?;
        if let Some(fault) = self.command_fault(id, &process).await? {
            return Err(Error::Exec {
                exit_code: start_exit_code(&fault),
                message: format!("OCI runtime exec failed: exec failed: {fault}"),
            });
        }
        let profile = process.apparmor_profile().as_deref().unwrap_or_default();
        ensure_profile(&self.apparmor, profile)?;

        let exec_id = format!("exec-{}", swarm_executor_base::sys::random::random_hex()?);
        let pipes = Pipes::create(&self.pipes_dir.join(&exec_id), spec)?;
        let request = ExecProcessRequest {
            container_id: id.to_string(),
            stdin: pipes.uri(pipes.stdin.is_some(), "stdin"),
            stdout: pipes.uri(true, "stdout"),
            // With a terminal there is one stream.
            stderr: pipes.uri(!spec.tty, "stderr"),
            terminal: spec.tty,
            spec: Some(Any {
                type_url: PROCESS_TYPE.to_owned(),
                value: oci::encode(&process)?,
            }),
            exec_id: exec_id.clone(),
        };

        let added = unless_missing(self.api.tasks().exec(self.api.unlimited(request)).await);
        let started = match added {
            Ok(Some(_)) if abandoned.is_cancelled() => {
                let deleted = self.delete_exec(id, &exec_id).await;
                deleted.and_then(|()| Err(self.api.timed_out("exec", "the reply came too late")))
            }
            Ok(Some(_)) => self.start_exec(id, &exec_id).await,
            Ok(None) => Err(self.containers.not_running(id).await),
            Err(status) if status.message().contains("paused state") => {
                Err(Error::Paused { id: id.clone() })
            }
            Err(status) => Err(self.api.failed("exec")(status)),
        };
        let pid = started.inspect_err(|_| remove_pipes(&pipes.path))?;
        if abandoned.is_cancelled() {
            kill_session(id, pid).await;
        }

        let resize = spec.tty.then(|| self.follow_size(id, exec_id.clone()));
        Ok(ExecStream {
            pid,
            resize,
            ..self.follow_exec(id, exec_id, pipes)
        })
    }

    /// Passes the size of the caller's terminal on to the command's.
    fn follow_size(&self, id: &ContainerId, exec_id: String) -> mpsc::Sender<[u16; 2]> {
        let (sender, mut receiver) = mpsc::channel::<[u16; 2]>(1);
        let api = self.api.clone();
        let id = id.clone();
        tokio::spawn(async move {
            while let Some(size) = receiver.recv().await {
                if let Err(error) = api.resize_terminal(&id, &exec_id, size).await {
                    tracing::debug!(%error, "cannot resize the terminal of a command");
                }
            }
        });
        sender
    }

    /// Returns the process identifier on the host.
    async fn start_exec(&self, id: &ContainerId, exec_id: &str) -> Result<u32, Error> {
        let start = StartRequest {
            container_id: id.to_string(),
            exec_id: exec_id.to_owned(),
        };
        let status = match self.api.tasks().start(self.api.unlimited(start)).await {
            Ok(started) => return Ok(started.into_inner().pid),
            Err(status) => status,
        };
        self.delete_exec(id, exec_id).await?;
        if status.message().contains("OCI runtime exec failed") {
            let (message, (socket, namespace)) = (status.message(), self.api.address());
            let erased = blocking(|| shims::erase_error(socket, namespace, id.as_str(), message));
            if let Err(error) = erased {
                tracing::warn!(container = %id, %error, "cannot erase a failed command from the runtime's log");
            }
            return Err(Error::Exec {
                exit_code: start_exit_code(message),
                // What containerd says beside the runtime's message.
                message: message
                    .strip_suffix(": unknown")
                    .unwrap_or(message)
                    .to_owned(),
            });
        }
        Err(self.api.failed("start exec")(status))
    }

    async fn delete_exec(&self, id: &ContainerId, exec_id: &str) -> Result<(), Error> {
        let (container_id, exec_id) = (id.to_string(), exec_id.to_owned());
        let request = self.api.unlimited(DeleteProcessRequest {
            container_id,
            exec_id,
        });
        unless_missing(self.api.tasks().delete_process(request).await)
            .map_err(self.api.failed("delete exec"))?;
        Ok(())
    }

    /// Starts the tasks that read the output and the one that waits for the end.
    fn follow_exec(
        self: &Arc<Self>,
        id: &ContainerId,
        exec_id: String,
        pipes: Pipes,
    ) -> ExecStream {
        let (chunks, output) = mpsc::channel(CHANNEL_CHUNKS);
        let (exit_sender, exit_code) = oneshot::channel();
        let (ended, end) = watch::channel(false);
        let Pipes {
            path,
            stdin,
            stdout,
            stderr,
        } = pipes;
        let mut readers = vec![tokio::spawn(copy(
            stdout,
            LogSource::Stdout,
            chunks.clone(),
            end.clone(),
        ))];
        readers.extend(stderr.map(|pipe| tokio::spawn(copy(pipe, LogSource::Stderr, chunks, end))));
        let stdin = stdin.map(|pipe| self.feed(id, &exec_id, pipe));

        let runner = Arc::clone(self);
        let id = id.clone();
        tokio::spawn(async move {
            let exit = runner.wait_exec(&id, &exec_id).await;
            // What the shim had to copy is in the pipes now.
            ended.send_replace(true);
            for reader in readers {
                if let Err(error) = reader.await {
                    tracing::warn!(%error, "a reader of command output failed");
                }
            }
            remove_pipes(&path);
            // The caller may have dropped the receiver.
            drop(exit_sender.send(exit));
        });
        ExecStream {
            pid: 0,
            output: ReceiverStream::new(output).boxed(),
            exit_code,
            stdin,
            resize: None,
        }
    }

    /// Writes the input into the pipe, then closes both ends. The shim keeps its end open until it
    /// is told to close it.
    fn feed(&self, id: &ContainerId, exec_id: &str, mut pipe: pipe::Sender) -> mpsc::Sender<Bytes> {
        let (sender, mut receiver) = mpsc::channel::<Bytes>(CHANNEL_CHUNKS);
        let api = self.api.clone();
        let id = id.clone();
        let exec_id = exec_id.to_owned();
        tokio::spawn(async move {
            while let Some(bytes) = receiver.recv().await {
                if let Err(error) = pipe.write_all(&bytes).await {
                    tracing::debug!(%error, "cannot write to the stdin of an exec process");
                    break;
                }
            }
            drop(pipe);
            api.close_stdin(&id, &exec_id).await;
        });
        sender
    }

    async fn wait_exec(&self, id: &ContainerId, exec_id: &str) -> Result<u32, Error> {
        let wait = WaitRequest {
            container_id: id.to_string(),
            exec_id: exec_id.to_owned(),
        };
        let waited = self.api.tasks().wait(self.api.request(wait)).await;
        let exit = waited.map_err(self.api.failed("wait for exec"));
        // This also ends the copying inside the shim.
        self.delete_exec(id, exec_id).await?;
        Ok(exit?.into_inner().exit_status)
    }

    /// The container's own process with the command's changes.
    async fn exec_process(&self, id: &ContainerId, spec: &ExecSpec) -> Result<Process, Error> {
        let process = runtime_spec(&self.containers.stored(id).await?)?
            .process_mut()
            .take();
        let mut process = process.ok_or_else(|| oci::unreadable("it has no process"))?;
        let env = process.env_mut().get_or_insert_default();
        if spec.tty {
            merge_environment(env, &["TERM=xterm".to_owned()]);
        }
        merge_environment(env, &spec.env);
        let size = spec.console_size.filter(|_| spec.tty);
        let own = process.args().as_deref().unwrap_or_default();
        let args = secret_env::exec_args(own, &spec.command, &spec.env);
        process
            .set_args(Some(args))
            .set_terminal(Some(spec.tty))
            .set_console_size(size.map(console_size).transpose()?);
        if spec.privileged {
            process
                .set_capabilities(Some(capability_sets(&all_capabilities(&self.host))))
                .set_apparmor_profile(None);
        }
        if let Some(workdir) = &spec.workdir {
            process.set_cwd(workdir.into());
        }
        if let Some(name) = &spec.user {
            let accounts = self.running_root(id).await?.accounts()?;
            // As under Docker, every user gets the container's `--group-add`.
            let groups = self.containers.record(id).await?.setup.spec.groups;
            process.set_user(process::user(&user::resolve(&accounts, name, &groups)?));
            // A container of release 0.2.0 whose user is not root has only this set.
            if let Some(mut sets) = process.capabilities().clone() {
                let bounding = sets.bounding().clone();
                sets.set_permitted(bounding.clone()).set_effective(bounding);
                process.set_capabilities(Some(sets));
            }
        }
        Ok(process)
    }

    /// Why the launcher of variables with secrets could not run the command of `process`.
    pub(super) async fn command_fault(
        &self,
        id: &ContainerId,
        process: &Process,
    ) -> Result<Option<String>, Error> {
        if secret_env::split(process.args().as_deref().unwrap_or_default()).is_none() {
            return Ok(None);
        }
        let task = self.containers.task(id).await?;
        Ok(task.and_then(|task| blocking(|| command::fault(task.pid, process))))
    }

    /// The file system as the container has it now, accounts that were added since its start
    /// included.
    async fn running_root(&self, id: &ContainerId) -> Result<Root, Error> {
        let task = self.containers.task(id).await?;
        let task = task.ok_or_else(|| Error::NotRunning { id: id.clone() })?;
        Root::open(Path::new(&format!("/proc/{}/root", task.pid)))
    }
}

/// Reads until the end is announced and the pipe is empty. The pipe is open for writing here too,
/// so it has no end of its own: the shim opens its side late.
async fn copy(
    mut pipe: pipe::Receiver,
    source: LogSource,
    chunks: mpsc::Sender<Chunk>,
    mut end: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let read = tokio::select! {
            biased;
            read = pipe.read(&mut buffer) => read,
            _ended = end.wait_for(|ended| *ended) => match pipe.try_read(&mut buffer) {
                Ok(count) if count > 0 => Ok(count),
                Ok(_) | Err(_) => return,
            },
        };
        let count = match read {
            Ok(count) => count,
            Err(error) => {
                tracing::warn!(%error, "cannot read command output");
                return;
            }
        };
        // Without a listener the output is read and dropped, so that the command does not block.
        drop(
            chunks
                .send((source, Bytes::copy_from_slice(&buffer[..count])))
                .await,
        );
    }
}

/// Collects the whole output.
pub(crate) async fn collect(stream: ExecStream, id: &ContainerId) -> Result<ExecOutput, Error> {
    let ExecStream {
        mut output,
        exit_code,
        stdin,
        ..
    } = stream;
    drop(stdin);
    let mut collected = ExecOutput::default();
    while let Some((source, bytes)) = output.next().await {
        match source {
            LogSource::Stdout => collected.stdout.extend_from_slice(&bytes),
            LogSource::Stderr => collected.stderr.extend_from_slice(&bytes),
        }
    }
    collected.exit_code = exit_code
        .await
        .map_err(|_| Error::ExitUnknown { id: id.clone() })??;
    Ok(collected)
}

/// The named pipes of one command. The agent's ends are opened before the shim opens its own.
struct Pipes {
    path: PathBuf,
    stdin: Option<pipe::Sender>,
    stdout: pipe::Receiver,
    stderr: Option<pipe::Receiver>,
}

impl Pipes {
    fn create(path: &Path, spec: &ExecSpec) -> Result<Self, Error> {
        std::fs::create_dir_all(path).map_err(Error::file("create", path))?;
        let opened = Self::open(path, spec);
        if opened.is_err() {
            remove_pipes(path);
        }
        opened
    }

    fn open(path: &Path, spec: &ExecSpec) -> Result<Self, Error> {
        let receiver = |name: &str| {
            let fifo = make_fifo(path, name)?;
            pipe::OpenOptions::new()
                .read_write(true)
                .open_receiver(&fifo)
                .map_err(Error::file("open", fifo))
        };
        let stdout = receiver("stdout")?;
        let stderr = if spec.tty {
            None
        } else {
            Some(receiver("stderr")?)
        };
        let stdin = if spec.stdin {
            let fifo = make_fifo(path, "stdin")?;
            // Opened for reading too, because opening a pipe only for writing fails without a
            // reader.
            let sender = pipe::OpenOptions::new().read_write(true).open_sender(&fifo);
            Some(sender.map_err(Error::file("open", fifo))?)
        } else {
            None
        };
        Ok(Self {
            path: path.to_owned(),
            stdin,
            stdout,
            stderr,
        })
    }

    fn uri(&self, wanted: bool, name: &str) -> String {
        if wanted {
            self.path.join(name).display().to_string()
        } else {
            String::new()
        }
    }
}

fn remove_pipes(path: &Path) {
    if let Err(error) = std::fs::remove_dir_all(path) {
        tracing::warn!(path = %path.display(), %error, "cannot remove the pipes of a command");
    }
}

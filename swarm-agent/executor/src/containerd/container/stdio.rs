//! Connects stdin, stdout and stderr of a container's process so that none depends on the agent.
//!
//! | container | output | stdin |
//! |---|---|---|
//! | without stdin | containerd starts the log shim (`binary://`) | `/dev/null` |
//! | with stdin and a terminal | the same | a FIFO |
//! | with stdin, without a terminal | FIFOs to a log shim that the agent starts | a FIFO |
//!
//! The last row exists because containerd ignores stdin beside a `binary://` logger unless there is
//! a terminal. containerd's shim keeps the FIFO of stdin open for writing until `CloseIO`, so the
//! process sees no end of its input when the agent exits.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, process};

use containerd_client::services::v1::{CloseIoRequest, ResizePtyRequest};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use swarm_agent_logs::collector::{self, Environment, plugin::Outcome};
use swarm_agent_logs::live;
use swarm_agent_logs::shim::{FIFO_NAMES, LOG_SHIM_COMMAND, LogShimConfig};
use swarm_executor_base::sys::dir_tree;
use swarm_model::{logs::driver::LogTarget, types::ContainerSpec};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use crate::{
    Error,
    container_dir::write_file,
    containerd::{
        Engine,
        client::{Api, unless_missing},
        joined,
    },
    spec::ContainerId,
};

/// The FIFO of stdin in a container's streams directory.
pub(super) const STDIN: &str = "stdin";
/// As long as containerd waits for a logger that it has started.
const LOG_SHIM_TIMEOUT: Duration = Duration::from_secs(12);

/// The streams of a new task, as containerd takes them.
#[derive(Default)]
pub(super) struct Stdio {
    pub(super) stdin: String,
    pub(super) stdout: String,
    pub(super) stderr: String,
    /// The log shim ends when its FIFOs have no writer, so also if the task is never created.
    pub(super) write_ends: Vec<File>,
    /// Says whether the container's log plugin has accepted it.
    pub(super) log_plugin: Option<Outcome>,
}

/// The directories of running containers' streams, `<run>/streams/<id>`.
#[derive(Clone, Debug)]
pub(crate) struct StreamDirs {
    root: PathBuf,
}

impl StreamDirs {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self {
            root: run_dir.join("streams"),
        }
    }

    /// The directory that holds a container's FIFOs and its log shim's socket during a run.
    pub(super) fn directory(&self, id: &ContainerId) -> PathBuf {
        self.root.join(id.as_str())
    }

    /// containerd itself waits only for the log shim of a container without stdin and terminal.
    pub(super) async fn wait_for_log_shim(&self, id: &ContainerId) {
        let Ok(mut connection) = live::connect(&self.directory(id)).await else {
            return;
        };
        let mut nowhere = tokio::io::sink();
        let ended = tokio::io::copy(&mut connection, &mut nowhere);
        if tokio::time::timeout(LOG_SHIM_TIMEOUT, ended).await.is_err() {
            tracing::warn!(container = %id, "the log shim has not ended; the last lines may be logged late");
        }
    }

    pub(super) fn remove(&self, id: &ContainerId) -> Result<(), Error> {
        let path = self.directory(id);
        dir_tree::remove(&path).map_err(Error::file("remove", path))
    }

    /// Removes the streams of containers that are gone.
    pub(crate) fn clean_up(&self, known: &BTreeSet<&str>) -> Result<(), Error> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| ContainerId::new(entry.file_name().to_str()?).ok());
        ids.filter(|id| !known.contains(id.as_str()))
            .try_for_each(|id| self.remove(&id))
    }
}

impl Engine {
    pub(super) async fn open_stdio(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
        mut config: LogShimConfig,
    ) -> Result<Stdio, Error> {
        if let LogTarget::Collector(target) = config.target.clone() {
            let environment = Environment::for_collector(&target);
            config.environment = environment.clone();
            let check = move || collector::check(&target, &environment);
            joined(tokio::task::spawn_blocking(check)).await?;
        }
        let streams = self.streams.directory(id);
        self.streams.remove(id)?;
        let mut private = fs::DirBuilder::new();
        private.recursive(true).mode(0o700);
        private
            .create(&streams)
            .map_err(Error::file("create", &streams))?;
        config.streams = Some(streams.clone());
        config.reads_fifos = spec.open_stdin && !spec.tty;
        let mut stdio = Stdio::default();
        if let LogTarget::Plugin(name) = &config.target {
            stdio.log_plugin = Some(Outcome::listen(&streams, name)?);
            config.environment = Environment::for_plugin();
        }
        let mut path = self.containers.directory(id).log_shim_config();
        // It has tokens and keys, and log shippers read the container's directory. There the file
        // only shows that the container was started.
        if matches!(
            config.target,
            LogTarget::Collector(_) | LogTarget::Plugin(_)
        ) {
            write_file(&path, b"")?;
            path = streams.join("log-shim.json");
        }
        let json = serde_json::to_vec(&config).map_err(io::Error::from);
        write_file(&path, &json.map_err(Error::file("write", &path))?)?;
        if spec.open_stdin {
            stdio.stdin = make_fifo(&streams, STDIN)?.display().to_string();
        }
        if config.reads_fifos {
            for (name, uri) in FIFO_NAMES
                .into_iter()
                .zip([&mut stdio.stdout, &mut stdio.stderr])
            {
                let fifo = make_fifo(&streams, name)?;
                // For reading too, or opening would wait for a reader.
                let end = File::options().read(true).write(true).open(&fifo);
                stdio
                    .write_ends
                    .push(end.map_err(Error::file("open", &fifo))?);
                *uri = fifo.display().to_string();
            }
            let binary = &self.config.log_shim;
            spawn_log_shim(binary, &path)
                .await
                .map_err(Error::file("start", binary))?;
        } else {
            stdio.stdout = logger_uri(&self.config.log_shim, &path);
            if !spec.tty {
                stdio.stderr.clone_from(&stdio.stdout);
            }
        }
        Ok(stdio)
    }

    /// Waits for a container's log plugin, unless the container is stopped or removed meanwhile.
    pub(super) async fn wait_for_log_plugin<T>(
        &self,
        id: &ContainerId,
        reply: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            result = reply => result,
            () = self.interrupts.interrupted(id) => Err(Error::Logger {
                reason: "the container was stopped before its log plugin replied".to_owned(),
            }),
        }
    }

    /// Sets the height and width of the terminal of a container's own process.
    pub(crate) async fn resize(&self, id: &ContainerId, size: [u16; 2]) -> Result<(), Error> {
        if self.api.resize_terminal(id, "", size).await? {
            return Ok(());
        }
        Err(self.containers.not_running(id).await)
    }
}

impl Api {
    /// Sets height and width. An empty `exec_id` stands for the container's own process. Returns
    /// whether the process exists.
    pub(super) async fn resize_terminal(
        &self,
        id: &ContainerId,
        exec_id: &str,
        [height, width]: [u16; 2],
    ) -> Result<bool, Error> {
        let request = self.request(ResizePtyRequest {
            container_id: id.to_string(),
            exec_id: exec_id.to_owned(),
            width: width.into(),
            height: height.into(),
        });
        let resized = unless_missing(self.tasks().resize_pty(request).await);
        Ok(resized.map_err(self.failed("resize terminal"))?.is_some())
    }

    /// Makes containerd's shim close its write end of stdin. `exec_id` is as above.
    pub(super) async fn close_stdin(&self, id: &ContainerId, exec_id: &str) {
        let request = self.request(CloseIoRequest {
            container_id: id.to_string(),
            exec_id: exec_id.to_owned(),
            stdin: true,
        });
        if let Err(status) = unless_missing(self.tasks().close_io(request).await) {
            tracing::debug!(container = %id, %status, "cannot close stdin");
        }
    }
}

/// Returns when the log shim is ready. It has a process group of its own, so that it outlives the
/// agent also when that is ended from a terminal.
async fn spawn_log_shim(binary: &Path, config: &Path) -> io::Result<()> {
    let mut child = Command::new(binary)
        .arg(LOG_SHIM_COMMAND)
        .arg(config)
        .env_clear()
        .process_group(0)
        .stdin(process::Stdio::null())
        .stdout(process::Stdio::piped())
        .stderr(process::Stdio::null())
        .spawn()?;
    let stdout = child.stdout.take();
    tokio::spawn(async move { child.wait().await });
    let mut ready = stdout.ok_or(io::ErrorKind::BrokenPipe)?;
    let failed = |_| io::Error::other("the log shim has exited");
    ready.read_u8().await.map(drop).map_err(failed)
}

pub(super) fn make_fifo(directory: &Path, name: &str) -> Result<PathBuf, Error> {
    let fifo = directory.join(name);
    mkfifo(&fifo, Mode::S_IRUSR | Mode::S_IWUSR)
        .map_err(|errno| Error::file("create", &fifo)(errno.into()))?;
    Ok(fifo)
}

/// Makes containerd start the log shim beside the container.
pub(crate) fn logger_uri(binary: &Path, config: &Path) -> String {
    let [binary, config] = [binary, config].map(|path| percent_encode(&path.to_string_lossy()));
    format!("binary://{binary}?{LOG_SHIM_COMMAND}={config}")
}

/// Encodes every byte that has a meaning in a URI.
fn percent_encode(text: &str) -> String {
    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"/._-~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    text.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_encoded_for_the_logger_uri() {
        assert_eq!(
            percent_encode("/a b/ü?x=1&y#%"),
            "/a%20b/%C3%BC%3Fx%3D1%26y%23%25"
        );
    }
}

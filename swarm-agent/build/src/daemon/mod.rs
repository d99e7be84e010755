//! The `buildkitd` that the agent starts when a build needs one. It ends with the agent: no build
//! outlives the connection of its client, and the next agent may have other options.

pub(crate) mod cni;
pub(crate) mod config;
mod leftovers;

use std::{
    env,
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_agent_engine_api::HostError;
use swarm_api::HttpError;
use swarm_disk::Survives;
use tokio::{
    process::{Child, Command},
    sync::{Mutex, watch},
    time::{sleep, timeout},
};

use self::config::{DaemonConfig, make_private_dir};
use crate::{
    grpc::Channel,
    node::{Node, failed},
};

/// BuildKit checks its whole cache when it starts.
const START_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How much of the log is searched for the reason of an exit.
const LOG_TAIL_BYTES: u64 = 16 << 10;
const STARTING: &str = "cannot start buildkitd";

/// Why a process has ended, once that is so and its leftovers are removed.
type Exit = watch::Receiver<Option<String>>;

pub(crate) struct Daemon {
    config: DaemonConfig,
    node: Arc<dyn Node>,
    /// The last process that was started.
    process: Arc<Mutex<Option<Exit>>>,
}

impl Daemon {
    pub(crate) fn new(config: DaemonConfig, node: Arc<dyn Node>) -> Arc<Self> {
        let process = Arc::new(Mutex::new(None));
        // Locked at once, so that the first build waits for it.
        let (locked, earlier) = (Arc::clone(&process).try_lock_owned(), config.clone());
        tokio::spawn(async move {
            leftovers::remove(&earlier).await;
            drop(locked);
        });
        Arc::new(Self {
            config,
            node,
            process,
        })
    }

    pub(crate) fn may_have_cache(&self) -> bool {
        self.config.root().exists() && self.binary().is_some()
    }

    /// Connects to `buildkitd`, and starts it if it does not run.
    pub(crate) async fn connect(self: &Arc<Self>) -> Result<Channel, HostError> {
        let daemon = Arc::clone(self);
        // In a task of its own, so that a client that leaves does not interrupt a start.
        let connecting = tokio::spawn(async move {
            let mut process = daemon.process.lock().await;
            if let Some(exit) = process.clone() {
                let ready = daemon.ready(exit.clone()).await;
                if ready.is_ok() || exit.borrow().is_none() {
                    return ready.map_err(failed("cannot reach buildkitd"));
                }
            }
            let exit = daemon.start().await?;
            *process = Some(exit.clone());
            daemon.ready(exit).await.map_err(failed(STARTING))
        });
        connecting.await.map_err(failed(STARTING))?
    }

    /// Waits until the process responds or has ended.
    async fn ready(&self, mut exit: Exit) -> Result<Channel, String> {
        let socket = self.config.socket();
        let responding = async {
            loop {
                match Channel::connect(&socket).await {
                    Ok(channel) => return channel,
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            }
        };
        let ended = async {
            let reason = exit.wait_for(Option::is_some).await.ok();
            reason.and_then(|it| it.clone()).unwrap_or_default()
        };
        tokio::select! {
            biased;
            reason = ended => Err(reason),
            channel = timeout(START_TIMEOUT, responding) => channel.map_err(|_| {
                format!("it does not respond; its log is {}", self.config.log().display())
            }),
        }
    }

    fn binary(&self) -> Option<PathBuf> {
        let binary = &self.config.binary;
        if binary.components().count() > 1 {
            return binary.is_file().then(|| binary.clone());
        }
        let directories = env::var_os("PATH")?;
        let mut paths = env::split_paths(&directories).map(|directory| directory.join(binary));
        paths.find(|path| path.is_file())
    }

    async fn start(&self) -> Result<Exit, HostError> {
        let binary = self.binary().ok_or_else(|| missing(&self.config.binary))?;
        leftovers::remove(&self.config).await;
        let apparmor_profile = self.node.apparmor_profile().await?;
        let spawned = self.spawn(&binary, apparmor_profile.as_deref());
        let (mut process, network) = spawned.map_err(failed(STARTING))?;
        tracing::info!(binary = %binary.display(), pid = process.0.id(), "started buildkitd");
        let (sender, exit) = watch::channel(None);
        let config = self.config.clone();
        swarm_loops::spawn("buildkitd", async move {
            let status = network.serve_until(process.0.wait()).await;
            let status = status.map_or_else(|error| error.to_string(), |it| it.to_string());
            let reason = format!("it ended with {status}: {}", last_error(&config.log()));
            tracing::warn!(
                reason,
                "buildkitd has ended; the next build starts it again"
            );
            leftovers::remove(&config).await;
            sender.send_replace(Some(reason));
        });
        Ok(exit)
    }

    fn spawn(&self, binary: &Path, apparmor: Option<&str>) -> io::Result<(Process, cni::Server)> {
        let config = &self.config;
        for directory in [&config.root(), &config.temporary_dir(), &config.run_dir] {
            make_private_dir(directory)?;
        }
        let text = config.text(apparmor);
        swarm_disk::replace(&config.file(), text.as_bytes(), 0o600, Survives::Crash)?;
        swarm_disk::remove(&config.socket())?;
        let network = cni::Server::open(config, Arc::clone(&self.node))?;
        // Not a pipe: it must be able to log while it cleans up after the agent's end.
        let log = File::create(config.log())?;
        // It inherits the variables that name proxies, but must not report to systemd as the agent.
        let child = Command::new(binary)
            .arg("--config")
            .arg(config.file())
            .env("TMPDIR", config.temporary_dir())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok((Process(child), network))
    }
}

fn missing(binary: &Path) -> HttpError {
    let text = format!(
        "building needs BuildKit, and {} is not installed on this host: copy bin/buildkitd from \
         https://github.com/moby/buildkit/releases to /usr/local/bin, or start swarm-agent with \
         --buildkitd-path or --buildkit-addr",
        binary.display()
    );
    HttpError::new(501, text)
}

/// The fatal error in a log, which a stack trace follows, or else its last line.
fn last_error(log: &Path) -> String {
    let read = || {
        let mut file = File::open(log)?;
        let length = fs::metadata(log)?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
        let mut tail = Vec::new();
        file.read_to_end(&mut tail)?;
        io::Result::Ok(String::from_utf8_lossy(&tail).into_owned())
    };
    let tail = read().unwrap_or_default();
    let fatal = tail.lines().rfind(|line| line.starts_with("buildkitd: "));
    let line = fatal.or_else(|| tail.lines().next_back());
    format!("{} (see {})", line.unwrap_or_default(), log.display())
}

/// Gets SIGTERM when it is dropped, which happens when the agent ends.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id() {
            let ended = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
            tracing::debug!(pid, ?ended, "ending buildkitd");
        }
    }
}

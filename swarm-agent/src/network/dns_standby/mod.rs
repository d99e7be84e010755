//! The standby resolver: containers resolve names while no agent runs. Each agent starts a small
//! process of the same binary, and passes it the sockets of the containers' resolvers. Once the
//! agent has ended, the process replies on them with the names that the agent has saved last. No
//! socket is closed in between, so no query is refused.
//!
//! ```text
//!   agent runs      its resolvers reply and their names are saved; the standby holds the sockets
//!   agent has ended the standby replies
//!   next agent      fetches the sockets, starts its own standby and its resolvers, and then
//!                   dismisses the old standby
//! ```

mod channel;
mod process;

use std::{
    collections::BTreeMap,
    fs, io, mem,
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use swarm_agent_net::{
    NetError,
    dns::{NameTable, Servers, SharedNames, Sockets},
    netns::Netns,
};
use swarm_disk::Survives;
use tokio::{
    io::AsyncReadExt as _,
    net::UnixStream,
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};
use tracing::warn;

use self::channel::Inherited;
pub(crate) use self::process::run;
use crate::config::Options;

/// The pause after saving the names is so many times as long as that took, up to [`MAX_PAUSE`]. Only
/// what changes in the last moments of an agent is lost.
const PAUSE_FACTOR: u32 = 50;
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// How long a standby may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// What a standby needs to serve one container.
#[derive(Debug, Serialize, Deserialize)]
struct ResolverState {
    servers: Servers,
    names: Arc<NameTable>,
}

/// The resolvers of one agent, by the name of their task's namespace.
type Served = BTreeMap<String, (Arc<SharedNames>, Servers)>;

/// The resolvers with their files. Each has its own, so that a container has one before it starts,
/// and keeps it while a new agent takes over the others.
#[derive(Debug)]
struct Saved {
    directory: PathBuf,
    served: Mutex<Served>,
}

/// The agent's side.
#[derive(Debug)]
pub(crate) struct Standby {
    saved: Arc<Saved>,
    changes: watch::Sender<()>,
    /// The process, and the channel to its standard input, which ends with this agent, however that
    /// ends.
    process: Mutex<Option<(Child, OwnedFd)>>,
    /// The sockets from the earlier standby on which this agent has no resolver yet.
    inherited: Mutex<Inherited>,
    socket: PathBuf,
}

impl Standby {
    /// Starts the process, and keeps its names up to date. Without it, names stop with the agent.
    pub(crate) fn start(options: &Options) -> Self {
        let inherited = channel::fetch(&handover_socket(&options.run_dir))
            .inspect_err(|error| warn!(%error, "cannot fetch the resolvers' sockets; some queries may be lost"))
            .unwrap_or_default();
        let process = spawn(options)
            .inspect_err(|error| warn!(finding = "restart", %error, "cannot start the standby resolver; tasks resolve no names while no agent runs"));
        let standby = Self::with_process(&options.run_dir, process.ok());
        for (namespace, [udp, tcp]) in &inherited {
            standby.pass(namespace, &[udp.as_fd(), tcp.as_fd()]);
        }
        *standby.inherited.lock() = inherited;
        standby
    }

    /// Keeps the names in a directory up to date for a process.
    pub(crate) fn with_process(run_dir: &Path, process: Option<(Child, OwnedFd)>) -> Self {
        let saved = Arc::new(Saved {
            directory: names_dir(run_dir),
            served: Mutex::default(),
        });
        let (changes, changed) = watch::channel(());
        swarm_loops::spawn("standby-names", persist(Arc::clone(&saved), changed));
        Self {
            saved,
            changes,
            process: Mutex::new(process),
            inherited: Mutex::default(),
            socket: dismissal_socket(run_dir),
        }
    }

    /// The sockets for the resolver of a namespace: those that it had under the last agent, if any.
    pub(crate) async fn sockets(&self, namespace: &Netns) -> Result<Sockets, NetError> {
        let inherited = self.inherited.lock().remove(namespace.name());
        Sockets::open(namespace, inherited).await
    }

    /// Includes the resolver of a namespace from now on.
    pub(crate) fn serve(
        &self,
        namespace: &str,
        sockets: &Sockets,
        names: Arc<SharedNames>,
        servers: Servers,
    ) {
        self.pass(namespace, &sockets.descriptors());
        (self.saved.lock()).insert(namespace.to_owned(), (names, servers));
        self.saved.write(namespace);
    }

    /// The container of a namespace was disconnected.
    pub(crate) fn forget(&self, namespace: &str) {
        self.saved.lock().remove(namespace);
        self.saved.write(namespace);
        self.pass(namespace, &[]);
    }

    /// Lets the standby reply from now on, because this agent is about to exit.
    pub(crate) fn activate(&self) {
        self.saved.write_changed();
        self.process.lock().take();
    }

    fn pass(&self, namespace: &str, sockets: &[BorrowedFd<'_>]) {
        if let Some((_, channel)) = &*self.process.lock()
            && let Err(error) = channel::send(channel, namespace, sockets)
        {
            warn!(%error, namespace, "cannot pass a resolver's sockets to the standby resolver");
        }
    }

    /// Some names may have changed.
    pub(crate) fn note_changes(&self) {
        self.changes.send_replace(());
    }

    /// Ends the standby of an earlier agent, now that this one has opened the resolvers.
    pub(crate) async fn dismiss_earlier(&self) {
        if let Err(error) = dismiss(&self.socket).await {
            warn!(%error, "cannot end the earlier standby resolver; it may reply with outdated names");
        }
        // The sockets and files of containers that have ended meanwhile go.
        for namespace in mem::take(&mut *self.inherited.lock()).keys() {
            self.pass(namespace, &[]);
        }
        let files = fs::read_dir(&self.saved.directory)
            .into_iter()
            .flatten()
            .flatten();
        for name in files.filter_map(|it| it.file_name().into_string().ok()) {
            if !self.saved.lock().contains_key(&name) {
                self.saved.write(&name);
            }
        }
    }
}

fn names_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("names")
}

/// The active standby ends when a process connects to it here. Earlier releases use this name too.
fn dismissal_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("stand-in.sock")
}

/// The newest standby passes its sockets to a process that connects to it here.
fn handover_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("resolvers.sock")
}

/// Starts the process apart from the agent's process group, so that Ctrl-C in a terminal does not
/// end it.
fn spawn(options: &Options) -> io::Result<(Child, OwnedFd)> {
    let (channel, stdin) = channel::pair()?;
    let process = Command::new(swarm_executor_base::sys::own_binary::path())
        .arg("--run-dir")
        .arg(&options.run_dir)
        .arg("--bpffs")
        .arg(&options.bpffs)
        .args(["--log", &options.log, "dns-standby"])
        .process_group(0)
        .stdin(stdin)
        .stdout(Stdio::null())
        .spawn()?;
    Ok((process, channel))
}

/// Saves the names whenever they have changed.
async fn persist(saved: Arc<Saved>, mut changed: watch::Receiver<()>) {
    while changed.changed().await.is_ok() {
        let (saved, start) = (Arc::clone(&saved), Instant::now());
        drop(tokio::task::spawn_blocking(move || saved.write_changed()).await); // it warns itself
        sleep((start.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE)).await;
    }
}

impl Saved {
    fn lock(&self) -> MutexGuard<'_, Served> {
        self.served.lock()
    }

    fn write_changed(&self) {
        let served = self.lock();
        let changed = served.iter().filter(|(_, (names, _))| names.take_changed());
        let namespaces: Vec<String> = changed.map(|(name, _)| name.clone()).collect();
        drop(served);
        for namespace in namespaces {
            self.write(&namespace);
        }
    }

    /// Writes or removes the file of a namespace. No sync: it is needed only while the host runs.
    fn write(&self, namespace: &str) {
        let (served, file) = (self.lock(), self.directory.join(namespace));
        let write = |(names, servers): &(Arc<SharedNames>, Servers)| {
            let state = ResolverState {
                servers: servers.clone(),
                names: names.current(),
            };
            fs::create_dir_all(&self.directory)?;
            swarm_disk::replace(&file, &serde_json::to_vec(&state)?, 0o644, Survives::Crash)
        };
        if let Err(error) = (served.get(namespace)).map_or_else(|| swarm_disk::remove(&file), write)
        {
            warn!(%error, namespace, "cannot save the names for the standby resolver");
        }
    }
}

/// Ends the active standby, if there is one.
async fn dismiss(socket: &Path) -> io::Result<()> {
    let Ok(mut standby) = UnixStream::connect(socket).await else {
        return Ok(());
    };
    let mut nothing = Vec::new();
    let ended = standby.read_to_end(&mut nothing);
    timeout(EXIT_TIMEOUT, ended).await?.map(drop)
}

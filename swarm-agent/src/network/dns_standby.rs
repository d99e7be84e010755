//! The standby resolver: containers resolve names while no agent runs. Each agent starts a small
//! process of the same binary, which waits until the agent has ended. It then opens the containers'
//! resolvers and replies with the names that the agent has saved last.
//!
//! ```text
//!   agent runs      its resolvers reply and their names are saved; the standby waits for EOF
//!   agent has ended the standby replies
//!   next agent      starts its own standby, opens its resolvers, then dismisses the old standby
//! ```

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use swarm_agent_net::{
    NetnsDir,
    dns::{NameTable, Resolver, Servers, SharedNames},
};
use swarm_disk::Survives;
use tokio::{
    io::AsyncReadExt as _,
    net::{UnixListener, UnixStream},
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{info, warn};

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
    /// Its standard input ends with this agent, however that ends.
    _process: Option<Child>,
    socket: PathBuf,
}

impl Standby {
    /// Starts the process, and keeps its names up to date. Without it, names stop with the agent.
    pub(crate) fn start(options: &Options) -> Self {
        let process = spawn(options)
            .inspect_err(|error| warn!(%error, "cannot start the standby resolver; tasks resolve no names while no agent runs"));
        Self::with_process(&options.run_dir, process.ok())
    }

    /// Keeps the names in a directory up to date for a process.
    pub(crate) fn with_process(run_dir: &Path, process: Option<Child>) -> Self {
        let saved = Arc::new(Saved {
            directory: names_dir(run_dir),
            served: Mutex::default(),
        });
        let (changes, changed) = watch::channel(());
        tokio::spawn(persist(Arc::clone(&saved), changed));
        Self {
            saved,
            changes,
            _process: process,
            socket: socket(run_dir),
        }
    }

    /// Includes the resolver of a namespace from now on.
    pub(crate) fn serve(&self, namespace: &str, names: Arc<SharedNames>, servers: Servers) {
        (self.saved.lock()).insert(namespace.to_owned(), (names, servers));
        self.saved.write(namespace);
    }

    /// The container of a namespace was disconnected.
    pub(crate) fn forget(&self, namespace: &str) {
        self.saved.lock().remove(namespace);
        self.saved.write(namespace);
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
        // The files of containers that have ended meanwhile go.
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
fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("stand-in.sock")
}

/// Starts the process apart from the agent's process group, so that Ctrl-C in a terminal does not
/// end it.
fn spawn(options: &Options) -> io::Result<Child> {
    Command::new(swarm_executor_base::sys::own_binary::path())
        .arg("--run-dir")
        .arg(&options.run_dir)
        .args(["--log", &options.log, "dns-standby"])
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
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
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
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

/// What the agents have saved, by namespace. A file that was being written has another name.
fn read(directory: &Path) -> BTreeMap<String, ResolverState> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let states = files.filter_map(|file| {
        let state = serde_json::from_slice(&fs::read(file.path()).ok()?).ok()?;
        Some((file.file_name().into_string().ok()?, state))
    });
    states.collect()
}

/// The process itself: waits for the end of its agent, and then serves until the next agent
/// dismisses it.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    // An agent that cannot be read from is gone, too.
    drop(io::stdin().read_to_end(&mut Vec::new()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(take_over(options))
}

async fn take_over(options: &Options) -> anyhow::Result<()> {
    let states = read(&names_dir(&options.run_dir));
    if states.is_empty() {
        return Ok(()); // the agent has ended before it had a container
    }
    // It is there if the agent was killed before it could dismiss it.
    let socket = socket(&options.run_dir);
    dismiss(&socket).await?;
    swarm_disk::remove(&socket)?;
    let next_agent = UnixListener::bind(&socket)?;
    let namespaces = NetnsDir::open(options.namespaces_dir())?;
    let resolvers = open_resolvers(&namespaces, states).await;
    if resolvers.is_empty() {
        return Ok(swarm_disk::remove(&socket)?); // the host may have left the swarm
    }
    info!(tasks = resolvers.len(), "serving DNS while no agent runs");
    // The connection stays open until this process has ended, which tells the agent that the
    // resolvers are closed.
    let dismissed = next_agent.accept().await?;
    drop(resolvers);
    swarm_disk::remove(&socket)?;
    drop(dismissed);
    Ok(())
}

async fn open_resolvers(
    namespaces: &NetnsDir,
    states: BTreeMap<String, ResolverState>,
) -> Vec<Resolver> {
    let mut resolvers = Vec::new();
    for (name, states) in states {
        // A task may have ended in the last moments of the agent.
        let Ok(Some(namespace)) = namespaces.find(&name) else {
            continue;
        };
        match Resolver::start(namespace, states.names, states.servers).await {
            Ok(resolver) => resolvers.push(resolver),
            Err(error) => warn!(name, %error, "cannot open a task's resolver"),
        }
    }
    resolvers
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

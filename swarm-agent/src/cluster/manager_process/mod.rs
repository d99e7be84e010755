//! The manager's process: the agent starts it as an unprivileged user, starts it again when it
//! dies or hangs, and ends it when the node stops being a manager. The manager outlives the agent on
//! purpose, because every restart of a manager may cost the swarm an election. An agent that starts
//! beside a running manager adopts it, unless its binary was replaced meanwhile.

pub(crate) mod command_line;
pub(crate) mod failure;
mod liveness;
mod log;
mod user;

use std::{
    fs, io,
    os::unix::{
        fs::{MetadataExt, chown},
        net::UnixStream,
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use nix::{
    sys::{
        signal::{Signal, kill},
        socket::{getsockopt, sockopt::PeerCredentials},
        wait::{WaitPidFlag, waitpid},
    },
    unistd::Pid,
};
use procfs_core::{FromRead as _, process::Status};
use rustix::{io::Errno, process};
use swarm_model::backoff::Backoff;
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tracing::{debug, info, warn};

use self::user::ManagerUser;
use crate::{
    config::{Options, log_filter},
    state::{StateDir, StateError, make_dir, write_atomic},
};

/// Pauses before a dead manager is started again.
const RESTART: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// After a run of this length, the cause that ended the manager before counts as gone.
const LONG_RUN: Duration = Duration::from_secs(30);
/// Pause before the kernel is asked again to watch the manager's process, after it had no
/// descriptor left.
const WATCH_RETRY: Duration = Duration::from_millis(500);
/// How long a manager may take to end after SIGTERM. A leader hands over to another manager first.
const STOP_DEADLINE: Duration = Duration::from_secs(10);

/// Why the manager could not be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SupervisorError {
    /// The user the manager should run as does not exist.
    #[error("user {name:?} for the manager does not exist; name another with --manager-user")]
    UnknownUser {
        /// The user's name.
        name: String,
    },
    /// The binary cannot be run.
    #[error("cannot start {}: {source}; name the binary with --manager-binary", binary.display())]
    Spawn {
        /// The binary.
        binary: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A directory could not be made or handed over.
    #[error(transparent)]
    State(#[from] StateError),
}

/// How to start the manager.
#[derive(Clone, Debug)]
pub(crate) struct ManagerCommand {
    /// The binary.
    binary: PathBuf,
    /// Its arguments.
    arguments: Vec<String>,
    /// The agent's log filter, unless that is the default.
    log_filter: Option<String>,
    /// The unprivileged user.
    user: ManagerUser,
    /// Directories that this user must own.
    directories: Vec<PathBuf>,
    /// Holds the process number of the running manager.
    pid_file: PathBuf,
    /// The manager's socket.
    socket: PathBuf,
    /// Takes the manager's output.
    log_file: PathBuf,
    /// Directory of the node's key and certificates, which the manager reads.
    certificates: PathBuf,
    /// Knows the address at which others reach this node's manager.
    state: StateDir,
}

impl ManagerCommand {
    /// The command for these options.
    pub(crate) fn new(options: &Options, state: &StateDir) -> Result<Self, SupervisorError> {
        let name = options.manager_user.as_deref();
        let user = ManagerUser::find(name).ok_or_else(|| SupervisorError::UnknownUser {
            name: name.unwrap_or_default().to_owned(),
        })?;
        let text = |path: &Path| path.display().to_string();
        let arguments = vec![
            String::from("daemon"),
            String::from("--state-dir"),
            text(&options.manager_state_dir()),
            String::from("--socket"),
            text(&options.manager_socket()),
            String::from("--certificates"),
            text(&options.certificates_dir()),
        ];
        Ok(Self {
            binary: options.manager_binary_path(),
            arguments,
            log_filter: Some(options.log.clone()).filter(|it| it != log_filter::DEFAULT),
            user,
            directories: vec![options.manager_state_dir(), options.manager_run_dir()],
            pid_file: options.state_dir.join("manager.pid"),
            socket: options.manager_socket(),
            log_file: options.state_dir.join("manager.log"),
            certificates: options.certificates_dir(),
            state: state.clone(),
        })
    }

    /// The option that names the address at which others reach this manager now. The manager keeps
    /// the address of its init or join on disk, which is wrong after the host has moved. `None`
    /// before the host is a node.
    fn address(&self) -> Result<Option<String>, StateError> {
        let node = self.state.node()?;
        Ok(node.map(|node| format!("--advertise-addr={}", node.advertise_addr)))
    }

    /// Makes the manager's directories and gives it the right to read the node's key.
    pub(crate) fn prepare(&self) -> Result<(), SupervisorError> {
        for directory in &self.directories {
            make_dir(directory, 0o700)?;
            // With a slash at its end, a link to another disk is followed.
            let taken = self.user.take_over(&directory.join(""));
            let path = directory.clone();
            taken.map_err(|source| StateError::Io { path, source })?;
        }
        self.share_certificates()
    }

    /// Lets the manager's group, and no other, read the node's key.
    pub(crate) fn share_certificates(&self) -> Result<(), SupervisorError> {
        make_dir(&self.certificates, 0o750)?;
        self.own_group(&self.certificates)?;
        let entries = fs::read_dir(&self.certificates).map_err(|source| StateError::Io {
            path: self.certificates.clone(),
            source,
        })?;
        for entry in entries {
            let path = entry
                .map_err(|source| StateError::Io {
                    path: self.certificates.clone(),
                    source,
                })?
                .path();
            self.own_group(&path)?;
        }
        Ok(())
    }

    /// Root stays the owner, so the manager can read the node's key but not replace it.
    fn own_group(&self, path: &Path) -> Result<(), StateError> {
        chown(path, Some(0), Some(self.user.gid)).map_err(|source| StateError::Io {
            path: path.to_owned(),
            source,
        })
    }

    /// Starts the manager in a process group of its own, so that Ctrl-C in the agent's terminal
    /// does not end it.
    fn spawn(&self) -> Result<Pid, SupervisorError> {
        self.prepare()?;
        let failed = |source| SupervisorError::Spawn {
            binary: self.binary.clone(),
            source,
        };
        let log = log::open(&self.log_file).map_err(|source| StateError::Io {
            path: self.log_file.clone(),
            source,
        })?;
        let mut command = Command::new(&self.binary);
        command
            .args(&self.arguments)
            .args(self.address()?)
            .env_remove("SWARM_LOG")
            .envs(self.log_filter.iter().map(|it| ("SWARM_LOG", it)))
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log);
        self.user.run_as(&mut command);
        let child = command.spawn().map_err(failed)?;
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX));
        if let Err(error) = write_atomic(&self.pid_file, pid.to_string().as_bytes(), 0o600) {
            warn!(%error, "the manager's pid is not stored: the next agent finds it by its socket");
        }
        info!(%pid, binary = %self.binary.display(), "manager started");
        Ok(pid)
    }

    /// The manager that an earlier agent of this host started, if it still runs.
    fn running(&self) -> Option<Pid> {
        // The number may belong to another process by now. Only our manager has this state
        // directory among its arguments.
        let is_ours = |pid: &i32| {
            let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let mut arguments = command.split(|byte| *byte == 0);
            arguments.any(|argument| argument == self.arguments[2].as_bytes())
        };
        let stored = fs::read_to_string(&self.pid_file).ok();
        let stored = stored.and_then(|text| text.trim().parse().ok());
        let listening = || {
            let connection = UnixStream::connect(&self.socket).ok()?;
            let pid = getsockopt(&connection, PeerCredentials).ok()?.pid();
            let file = self.pid_file.display();
            warn!("{file} is missing or damaged: the manager was found by its socket");
            Some(pid)
        };
        let found = stored
            .filter(is_ours)
            .or_else(|| listening().filter(is_ours));
        found.map(Pid::from_raw)
    }

    /// Whether a manager runs on this host.
    pub(crate) fn is_running(&self) -> bool {
        UnixStream::connect(&self.socket).is_ok() || self.running().is_some()
    }

    /// Whether the process runs as the manager's user. The operator may have named another since.
    fn has_user(&self, pid: Pid) -> bool {
        let status = Status::from_file(format!("/proc/{pid}/status")).ok();
        status.is_none_or(|status| status.ruid == self.user.uid)
    }

    /// Whether the process runs the binary as it is on disk now. After an upgrade it does not: the
    /// file was replaced.
    fn is_current(&self, pid: Pid) -> bool {
        let file = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
        let running = file(Path::new(&format!("/proc/{pid}/exe")));
        match (running, file(&self.binary)) {
            (Ok(running), Ok(installed)) => running == installed,
            // Without a binary there is nothing to replace the manager with.
            (Err(_), _) | (_, Err(_)) => true,
        }
    }

    /// Adopts the running manager or starts one.
    async fn adopt_or_spawn(&self) -> Result<Pid, SupervisorError> {
        let Some(pid) = self.running() else {
            return self.spawn();
        };
        if self.is_current(pid) && self.has_user(pid) {
            info!(%pid, "manager adopted");
            return Ok(pid);
        }
        info!(%pid, binary = %self.binary.display(), "the manager's binary or user has changed: restarting it");
        stop(pid).await;
        self.spawn()
    }

    /// Ends the manager that an earlier agent started, if there is one.
    pub(crate) async fn stop_running(&self) {
        if let Some(pid) = self.running() {
            stop(pid).await;
        }
        remove_pid_file(&self.pid_file);
    }
}

/// A supervised manager.
#[derive(Debug)]
pub(crate) struct Supervisor {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
    /// Why the manager could not be started again. Empty while it runs.
    pub(crate) error: watch::Receiver<String>,
}

impl Supervisor {
    /// Adopts a running manager or starts one, and keeps one running until [`Supervisor::stop`].
    pub(crate) async fn start(command: ManagerCommand) -> Result<Self, SupervisorError> {
        let first = command.adopt_or_spawn().await?;
        let (stop, stopped) = watch::channel(false);
        let (errors, error) = watch::channel(String::new());
        let task = swarm_loops::spawn(
            "manager-supervisor",
            supervise(command, first, stopped, errors),
        );
        Ok(Self { stop, task, error })
    }

    /// Ends the manager and waits until it is gone.
    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.task.await {
            warn!(%error, "the manager's supervisor has panicked");
        }
    }
}

async fn supervise(
    command: ManagerCommand,
    first: Pid,
    mut stopped: watch::Receiver<bool>,
    error: watch::Sender<String>,
) {
    let mut running = Some(first);
    let mut pauses = RESTART;
    loop {
        let began = Instant::now();
        if let Some(pid) = running {
            tokio::select! {
                () = stop_requested(&mut stopped) => {
                    stop(pid).await;
                    break;
                }
                () = ended(pid) => warn!(%pid, "manager ended"),
                () = liveness::until_hung(&command.socket, &command.certificates) => {
                    warn!(%pid, "the manager has not replied for a minute: restarting it");
                    force_stop(pid).await;
                }
                never = log::keep_rotating(&command.log_file) => match never {},
            }
        }
        if began.elapsed() >= LONG_RUN {
            pauses.reset();
        }
        if timeout(pauses.pause(), stop_requested(&mut stopped))
            .await
            .is_ok()
        {
            break;
        }
        let started = command.spawn();
        let failure = started.as_ref().err();
        let failure =
            failure.inspect(|error| warn!(finding = "retry", %error, "cannot restart the manager"));
        error.send_replace(failure.map_or_default(ToString::to_string));
        running = started.ok();
    }
    remove_pid_file(&command.pid_file);
}

/// Resolves when the manager is to end, or the supervisor is dropped.
async fn stop_requested(stopped: &mut watch::Receiver<bool>) {
    drop(stopped.wait_for(|stop| *stop).await);
}

/// Resolves when the process has ended, whether it is a child of this agent or of an earlier one.
async fn ended(pid: Pid) {
    while let Err(error) = watched(pid).await {
        warn!(%pid, %error, "cannot watch the manager");
        sleep(WATCH_RETRY).await;
    }
    // Only a child of this agent is left as a zombie, and has to be collected.
    if let Err(error) = waitpid(pid, Some(WaitPidFlag::WNOHANG)) {
        debug!(%pid, %error, "the manager was started by an earlier agent");
    }
}

/// Waits for the process's end, which makes its descriptor readable.
async fn watched(pid: Pid) -> io::Result<()> {
    let Some(process) = process::Pid::from_raw(pid.as_raw()) else {
        return Ok(());
    };
    match process::pidfd_open(process, process::PidfdFlags::empty()) {
        Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(descriptor) => {
            #[expect(
                deprecated,
                reason = "the successor is unsafe; the descriptor is owned and stays open until dropped"
            )]
            let descriptor = AsyncFd::with_interest(descriptor, Interest::READABLE)?;
            descriptor.readable().await.map(drop)
        }
    }
}

async fn stop(pid: Pid) {
    if kill(pid, Signal::SIGTERM).is_err() {
        return;
    }
    if timeout(STOP_DEADLINE, ended(pid)).await.is_err() {
        warn!(%pid, "manager did not end in {STOP_DEADLINE:?}, killing it");
        force_stop(pid).await;
    }
}

async fn force_stop(pid: Pid) {
    if kill(pid, Signal::SIGKILL).is_ok() {
        ended(pid).await;
    }
}

fn remove_pid_file(path: &Path) {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            warn!(path = %path.display(), %error, "cannot remove the manager's pid file");
        }
        Ok(()) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::testing;

    /// A program that writes down its arguments and stays.
    fn binary(dir: &Path) -> PathBuf {
        let path = dir.join("program");
        let text = format!(
            "#!/bin/sh\necho \"$@\" >> {}\nexec sleep 1000\n",
            dir.join("calls").display()
        );
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    async fn calls(dir: &Path, count: usize) -> Vec<String> {
        let wait = async {
            loop {
                let text = fs::read_to_string(dir.join("calls")).unwrap_or_default();
                let calls: Vec<_> = text.lines().map(str::to_owned).collect();
                if calls.len() >= count {
                    return calls;
                }
                tokio::task::yield_now().await;
            }
        };
        let waited = timeout(Duration::from_secs(20), wait).await;
        waited.unwrap_or_else(|_| panic!("{count} starts of the manager"))
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_manager_that_died_is_started_again_with_the_nodes_present_address() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = testing::options(dir.path(), &["--advertise-addr", "10.9.9.9:1"]);
        options.manager_binary = Some(binary(dir.path()));
        let state = StateDir::open(&options.state_dir).unwrap();
        let command = ManagerCommand::new(&options, &state).unwrap();
        let pid_file = command.pid_file.clone();
        let supervisor = Supervisor::start(command).await.unwrap();
        let first = calls(dir.path(), 1).await;
        assert!(!first[0].contains("--advertise-addr"), "{first:?}");
        state.save_node(&testing::node_state()).unwrap();
        let pid: i32 = fs::read_to_string(&pid_file).unwrap().parse().unwrap();
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        let second = calls(dir.path(), 2).await;
        let expected = format!("--advertise-addr={}", testing::node_state().advertise_addr);
        assert!(second[1].ends_with(&expected), "{second:?}");
        supervisor.stop().await;
        assert!(!pid_file.exists());
    }

    /// A zombie has an empty command line.
    fn lives(pid: Pid) -> bool {
        fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| !command.is_empty())
    }

    /// Another process writes the file: a program that this one has open for writing, or a child
    /// that was forked meanwhile, could not be started.
    fn install(path: &Path) {
        let copied = Command::new("cp").arg("/bin/sleep").arg(path).status();
        assert!(copied.unwrap().success());
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn an_adopted_manager_whose_binary_was_replaced_is_restarted() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = testing::options(dir.path(), &[]);
        // The running process must be the program itself, not a shell that interprets it.
        let installed = dir.path().join("manager");
        install(&installed);
        options.manager_binary = Some(installed.clone());
        let state = StateDir::open(&options.state_dir).unwrap();
        let mut command = ManagerCommand::new(&options, &state).unwrap();
        // sleep(1) adds its arguments up; the agent recognises its manager by the third one.
        command.arguments = ["1000", "1000", "1001"].map(str::to_owned).to_vec();
        let first = command.adopt_or_spawn().await.unwrap();
        assert_eq!(command.adopt_or_spawn().await.unwrap(), first);
        let upgrade = dir.path().join("upgrade");
        install(&upgrade);
        fs::rename(&upgrade, &installed).unwrap();
        let second = command.adopt_or_spawn().await.unwrap();
        assert_ne!(second, first);
        assert!(!lives(first), "the outdated manager still runs");
        command.stop_running().await;
        assert!(!lives(second));
    }
}

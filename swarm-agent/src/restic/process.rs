//! One restic process. It gets its keys in its environment and on its input, never as arguments. It
//! yields CPU and memory to the tasks, and ends with the agent.

use std::{
    collections::VecDeque,
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, ensure};
use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{Signal, kill},
    },
    unistd::Pid,
};
use procfs_core::{
    FromRead as _,
    process::{Io, Schedstat, Stat},
};
use serde::Deserialize;
use swarm_agent_core::volumes::{
    backups::{Watchdog, Work},
    room,
};
use swarm_agent_executor::{FileSystem, Staging, VolumeDisk};
use swarm_model::{backup_store::BackupStore, types::Repository};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
    runtime::Handle,
    time::{interval, timeout},
};

use super::{ADVICE, Monitor, ResticError, key_files::StoreAccess, version};
use crate::config::Options;

/// The time without progress after which the operator is told.
const WARN_AFTER: Duration = Duration::from_secs(15);
/// The time in which an interrupted restic removes its lock.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The lines of errors that a message quotes.
const QUOTED_LINES: usize = 4;
/// The agent's variables that restic gets too.
const INHERITED: [&str; 10] = [
    "PATH",
    "HOME",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// restic with the access to a store.
#[derive(Debug)]
pub(crate) struct Restic {
    binary: PathBuf,
    cache: PathBuf,
    access: StoreAccess,
    /// Has restic's temporary files and those of `access`, until the job ends.
    _temporary: Staging,
    pub(crate) store: BackupStore,
    /// The swarm's incarnation. A host that is in no swarm has none, and sees all snapshots.
    pub(super) incarnation: Option<u64>,
    pub(crate) monitor: Monitor,
}

/// A command for one repository.
#[derive(Clone, Copy)]
pub(super) struct Invocation<'a> {
    pub(super) repository: &'a Repository,
    pub(super) password: &'a str,
    pub(super) arguments: &'a [&'a OsStr],
    pub(super) directory: &'a Path,
    pub(super) input: &'a str,
    /// The time without any work after which the store counts as gone.
    pub(super) timeout: Duration,
    /// The disk that the command must not fill.
    pub(super) disk: Option<&'a VolumeDisk>,
}

/// The members of the lines of `--json` that matter here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    message_type: String,
    #[serde(alias = "bytes_restored")]
    bytes_done: u64,
    message: String,
    item: String,
    error: Option<Box<Self>>,
}

/// The output of a process so far.
#[derive(Default)]
pub(super) struct Output {
    /// The lines of the standard output that are no status.
    pub(super) lines: Vec<Vec<u8>>,
    errors: VecDeque<String>,
    last_error: Option<Instant>,
    done_bytes: u64,
}

impl Restic {
    /// Fails unless a restic is installed that is new enough, and a store's directory exists.
    pub(crate) fn new(
        options: &Options,
        store: BackupStore,
        incarnation: Option<u64>,
        monitor: Monitor,
    ) -> anyhow::Result<Self> {
        version(&options.restic_path).map_err(|error| anyhow!("{:#}: {ADVICE}", anyhow!(error)))?;
        if let Some(path) = store.directory() {
            Handle::current().block_on(check_directory(path, &monitor))?;
        }

        let temporary = options.volume_disk().temporary()?;
        let access = StoreAccess::prepare(&store, temporary.path());

        Ok(Self {
            binary: options.restic_path.clone(),
            cache: options.state_dir.join("restic-cache"),
            access: access.context("cannot write the store's key files")?,
            _temporary: temporary,
            store,
            incarnation,
            monitor,
        })
    }

    /// Runs a command, and returns its output.
    pub(super) fn run(&self, invocation: Invocation<'_>) -> Result<Output, ResticError> {
        self.monitor.check()?;
        let (status, output) = Handle::current().block_on(async {
            let mut child = self.spawn(invocation)?;
            let supervised = self.supervise(&mut child, invocation).await;
            if let Some(pid) = child.id().filter(|_| supervised.is_err()) {
                kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM).map_err(io::Error::from)?;
                if timeout(EXIT_TIMEOUT, child.wait()).await.is_err() {
                    // A process that waits for a hung share ends only when that replies.
                    child.start_kill()?;
                    drop(timeout(EXIT_TIMEOUT, child.wait()).await);
                }
            }
            supervised
        })?;
        self.monitor.progress.send_modify(|it| it.warning.clear());
        let (name, errors) = (invocation.repository.to_string(), self.errors(&output));
        let command = String::from_utf8_lossy(invocation.arguments[0].as_bytes()).into_owned();
        match status.code() {
            Some(0) => Ok(output),
            Some(3) => Err(ResticError::Partial(command, errors)),
            Some(10) => Err(ResticError::NoRepository(name)),
            Some(11) => Err(ResticError::Locked(name, errors)),
            Some(12) => Err(ResticError::WrongPassword(name)),
            Some(_) if !errors.is_empty() => Err(ResticError::Failed(command, errors)),
            Some(_) | None => Err(ResticError::Failed(command, status.to_string())),
        }
    }

    fn spawn(&self, invocation: Invocation<'_>) -> io::Result<Child> {
        let inherited = INHERITED.map(|name| Some((name, std::env::var_os(name)?)));
        let mut command = Command::new(&self.binary);
        command
            .args(&self.access.options)
            .args(invocation.arguments)
            .current_dir(invocation.directory)
            .env_clear()
            .envs(inherited.into_iter().flatten())
            .envs(self.access.variables.iter().cloned())
            .envs([("TZ", "UTC"), ("RESTIC_PROGRESS_FPS", "1")])
            .env(
                "RESTIC_REPOSITORY",
                self.store.address_of(invocation.repository),
            )
            .env("RESTIC_PASSWORD", invocation.password)
            .env("RESTIC_CACHE_DIR", &self.cache)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let step_back = || {
            set_pdeathsig(Signal::SIGTERM)?;
            Ok(rustix::process::setpriority_process(None, 10)?)
        };
        #[expect(unsafe_code, reason = "both settings must precede restic's threads")]
        // SAFETY: the closure makes two system calls, and allocates nothing.
        unsafe {
            command.pre_exec(step_back)
        };
        let child = command.spawn()?;
        if let Some(pid) = child.id() {
            // This fails only for a process that has ended already.
            drop(fs::write(format!("/proc/{pid}/oom_score_adj"), "1000"));
        }
        Ok(child)
    }

    async fn supervise(
        &self,
        child: &mut Child,
        invocation: Invocation<'_>,
    ) -> Result<(ExitStatus, Output), ResticError> {
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let ((Some(mut stdin), Some(stdout), Some(stderr)), Some(pid)) = (pipes, child.id()) else {
            return Err(io::Error::other("its pipes are missing").into());
        };
        // A restic that has failed at once says why.
        drop(stdin.write_all(invocation.input.as_bytes()).await);
        drop(stdin);
        let mut stdout = BufReader::new(stdout).split(b'\n');
        let mut stderr = BufReader::new(stderr).split(b'\n');
        let (mut output, mut watchdog) = (Output::default(), Watchdog::default());
        let (mut ticks, began, mut is_open) =
            (interval(Duration::from_secs(1)), Instant::now(), [true; 2]);
        loop {
            tokio::select! {
                line = stdout.next_segment(), if is_open[0] => match line? {
                    Some(line) => output.take_result(line),
                    None => is_open[0] = false,
                },
                line = stderr.next_segment(), if is_open[1] => match line? {
                    Some(line) => output.take_error(&line),
                    None => is_open[1] = false,
                },
                status = child.wait(), if is_open == [false; 2] => return Ok((status?, output)),
                () = self.monitor.cancelled.cancelled() => return Err(ResticError::Cancelled),
                _ = ticks.tick() => {
                    let idle = watchdog.observe(work(pid, output.done_bytes), began.elapsed());
                    self.report(&output, idle, invocation.timeout)?;
                    invocation.disk.map_or(Ok(()), check_reserve)?;
                }
            }
        }
    }

    fn report(
        &self,
        output: &Output,
        idle: [Duration; 2],
        limit: Duration,
    ) -> Result<(), ResticError> {
        let [without_work, without_progress] = idle;
        let last = output.errors.back().map(|it| self.store.redact(it));
        let cause = last
            .as_ref()
            .map_or_else(String::new, |it| format!(": {it}"));
        let stalled = ResticError::Stalled(without_work.as_secs(), cause);
        if without_work >= limit {
            return Err(stalled);
        }
        // restic pauses for up to 90 s between its retries.
        let retries = output
            .last_error
            .is_some_and(|it| it.elapsed() < Duration::from_mins(2));
        let warning = match last.filter(|_| retries && without_progress >= WARN_AFTER) {
            Some(error) => error,
            None if without_work >= WARN_AFTER => stalled.to_string(),
            None => String::new(),
        };
        (self.monitor.progress)
            .send_modify(|it| (it.done_bytes, it.warning) = (output.done_bytes, warning));
        Ok(())
    }

    fn errors(&self, output: &Output) -> String {
        let lines: Vec<&str> = output.errors.iter().map(String::as_str).collect();
        self.store.redact(&lines.join("; "))
    }
}

impl Output {
    /// The last line, which has the result of a command with `--json`.
    pub(super) fn result(&self) -> &[u8] {
        self.lines.last().map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    fn take_result(&mut self, line: Vec<u8>) {
        let message: Line = serde_json::from_slice(&line).unwrap_or_default();
        if message.message_type == "status" {
            self.done_bytes = message.bytes_done;
        } else if !line.is_empty() {
            self.lines.push(line);
        }
    }

    fn take_error(&mut self, line: &[u8]) {
        let text = match serde_json::from_slice::<Line>(line) {
            Ok(Line {
                error: Some(error),
                item,
                ..
            }) => format!("{item}: {}", error.message),
            Ok(Line { message, .. }) => message,
            Err(_) => String::from_utf8_lossy(line).into_owned(),
        };
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if !text.is_empty() {
            self.errors.push_back(text);
            self.errors
                .drain(..self.errors.len().saturating_sub(QUOTED_LINES));
            self.last_error = Some(Instant::now());
        }
    }
}

/// Fails unless a store's directory exists, because restic would make it on the host's own disk if
/// the share is not mounted. A share that hangs holds up no job that has been cancelled.
async fn check_directory(path: &str, monitor: &Monitor) -> anyhow::Result<()> {
    let (share, directory) = (FileSystem::at(path), PathBuf::from(path));
    let found = share.look_up(move || directory.is_dir());
    let found = monitor.cancelled.run_until_cancelled(found).await;

    let is_directory = found
        .ok_or(ResticError::Cancelled)?
        .with_context(|| format!("cannot open the store {path}"))?;
    ensure!(
        is_directory,
        "the store {path} is not a directory on this node: mount its share, or create it there"
    );
    Ok(())
}

/// Ends a download that has used up the reserve of its disk. restic fills small holes, so a snapshot
/// may take more than the volume did.
fn check_reserve(disk: &VolumeDisk) -> Result<(), ResticError> {
    let usage = disk.usage().map_err(io::Error::other)?;
    Ok(room::standby_reserve(usage)?)
}

/// The counters of a process, see proc_pid_io(5) and proc_pid_stat(5). They are zero once it
/// is gone.
fn work(pid: u32, done_bytes: u64) -> Work {
    let read_bytes = Io::from_file(format!("/proc/{pid}/io")).map_or(0, |io| io.rchar);
    let stat = Stat::from_file(format!("/proc/{pid}/stat"));
    let ticks = stat.map_or(0, |stat| stat.utime + stat.stime);

    Work {
        done_bytes,
        read_bytes,
        cpu: Duration::from_millis(ticks.saturating_mul(10)) + waits_for_cpu(pid),
    }
}

/// The time that a process's threads have waited to run. On a busy host that is most of restic's.
fn waits_for_cpu(pid: u32) -> Duration {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    threads
        .filter_map(|thread| Schedstat::from_file(thread.path().join("schedstat")).ok())
        .map(|counters| Duration::from_nanos(counters.run_delay))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_done_work_until_it_is_gone() {
        let own = work(std::process::id(), 7);
        assert!(own.read_bytes > 0);

        // Above the kernel's highest process ID.
        let gone = work(u32::MAX, 7);
        assert_eq!(
            (gone.done_bytes, gone.read_bytes, gone.cpu),
            (7, 0, Duration::ZERO)
        );
    }
}

//! Freezes cgroups for a limited time. A process of its own does that, and thaws them at the limit
//! or when the agent closes its input, as a dead agent does. If that process dies, the agent thaws
//! them, and if both die, the next agent does.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use nix::sys::signal::SigSet;
use swarm_executor_base::sys::own_binary;

/// The file in the run directory with the limit and the cgroups.
const ORDER: &str = "freeze.json";
/// The process writes this when all are frozen, and the freeze's length if it ended in time.
const FROZEN: [u8; 1] = *b".";
const POLL: Duration = Duration::from_millis(1);

fn set(cgroup: &Path, is_frozen: bool) -> io::Result<()> {
    let (v1, v2) = if is_frozen {
        ("FROZEN", "1")
    } else {
        ("THAWED", "0")
    };
    let state = cgroup.join("freezer.state");
    let written = if state.exists() {
        fs::write(state, v1)
    } else {
        fs::write(cgroup.join("cgroup.freeze"), v2)
    };
    // A container that has ended writes nothing.
    written.or_else(|error| if cgroup.exists() { Err(error) } else { Ok(()) })
}

fn stands_still(cgroup: &Path) -> bool {
    let has = |file, text| fs::read_to_string(cgroup.join(file)).is_ok_and(|it| it.contains(text));
    has("freezer.state", "FROZEN") || has("cgroup.events", "frozen 1") || !cgroup.exists()
}

fn read_order(run_dir: &Path) -> io::Result<(Duration, Vec<PathBuf>)> {
    Ok(serde_json::from_slice(&fs::read(run_dir.join(ORDER))?)?)
}

/// Ends the freeze, if there is one.
pub(crate) fn thaw(run_dir: &Path) -> io::Result<()> {
    let (_, cgroups) = read_order(run_dir).unwrap_or_default();
    release(run_dir, &cgroups)
}

fn release(run_dir: &Path, cgroups: &[PathBuf]) -> io::Result<()> {
    let all: Vec<_> = cgroups.iter().map(|it| set(it, false)).collect();
    all.into_iter().collect::<io::Result<()>>()?;
    match fs::remove_file(run_dir.join(ORDER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Runs `work` while the cgroups are frozen, and returns its result with the length of the freeze.
/// `None` if the limit has ended the freeze first. Blocks.
pub(crate) fn while_frozen<T>(
    run_dir: &Path,
    cgroups: &[PathBuf],
    limit: Duration,
    work: impl FnOnce() -> T,
) -> anyhow::Result<Option<(T, Duration)>> {
    fs::write(run_dir.join(ORDER), serde_json::to_vec(&(limit, cgroups))?)?;
    let result = with_freezer(run_dir, work);
    thaw(run_dir).context("cannot thaw the containers")?;
    result
}

fn with_freezer<T>(
    run_dir: &Path,
    work: impl FnOnce() -> T,
) -> anyhow::Result<Option<(T, Duration)>> {
    let mut command = Command::new(own_binary::path());
    command
        .arg("--run-dir")
        .arg(run_dir)
        .arg("freeze")
        .process_group(0);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let is_frozen = (child.stdout.as_mut()).is_some_and(|it| it.read_exact(&mut [0]).is_ok());
    let result = is_frozen.then(work);
    let output = child.wait_with_output()?;
    ensure!(
        output.status.success(),
        "cannot freeze the containers: {}; see the agent's log",
        output.status
    );
    Ok(result.zip(serde_json::from_slice(&output.stdout).ok()))
}

/// The process of its own.
pub(crate) fn run(run_dir: &Path) -> anyhow::Result<()> {
    SigSet::all().thread_block()?;
    let (limit, cgroups) = read_order(run_dir)?;
    let began = Instant::now();
    let held = hold(&cgroups, began + limit);
    release(run_dir, &cgroups)?;
    if held? {
        serde_json::to_writer(io::stdout(), &began.elapsed())?;
    }
    Ok(io::stdout().flush()?)
}

/// Returns whether the agent has released the cgroups before the deadline.
fn hold(cgroups: &[PathBuf], deadline: Instant) -> io::Result<bool> {
    let (closed, released) = channel();
    thread::Builder::new()
        .spawn(move || closed.send(io::copy(&mut io::stdin(), &mut io::sink())))?;
    let is_released = |wait| !matches!(released.recv_timeout(wait), Err(RecvTimeoutError::Timeout));
    while !cgroups.iter().all(|it| stands_still(it)) {
        // With cgroup v1, a process that has just forked needs a further request.
        cgroups.iter().try_for_each(|it| set(it, true))?;
        if is_released(POLL) || Instant::now() >= deadline {
            return Ok(false);
        }
    }
    io::stdout().write_all(&FROZEN)?;
    io::stdout().flush()?;
    Ok(is_released(
        deadline.saturating_duration_since(Instant::now()),
    ))
}

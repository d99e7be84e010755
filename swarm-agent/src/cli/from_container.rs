//! `swarm-agent from-container`, the entry point of the agent's image.
//!
//! The agent shares paths with containerd: bind sources, snapshots, network namespaces, and its own
//! binary, which containerd starts as the log shim. So this process copies both binaries and the
//! web page to the host, and runs the agent beside its own parent, the container's shim: in that
//! process's namespaces and cgroups. The agent ends with the container. The manager and the standby
//! resolver outlive it, as they do under systemd, because the runtime kills only what is in the
//! container's cgroup.

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, ensure};
use nix::{
    sched::{CloneFlags, setns},
    sys::{
        prctl::set_pdeathsig,
        resource::{Resource, setrlimit},
        signal::{Signal, kill},
    },
    unistd::{Pid, getppid},
};
use swarm_agent_engine_api::Bundle;
use swarm_disk::Survives;
use tokio::{
    io::AsyncReadExt as _,
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
};
use tracing::warn;

use crate::{config::Options, state::make_dir};

const BINARIES: [&str; 2] = ["swarm-agent", "swarm-manager"];
/// As in the systemd unit. `ctr` gives a container 1,024.
const OPEN_FILES: u64 = 1 << 20;

/// Runs the agent on the host until it ends; fails if it does.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let shim = getppid();
    ensure!(
        shim.as_raw() != 0,
        "the container needs the host's PID namespace: use --with-ns pid:/proc/1/ns/pid or hostPID"
    );
    let own = env::current_exe()?;
    let read = |name| fs::read(own.with_file_name(name)).with_context(|| format!("reading {name}"));
    let contents = [read(BINARIES[0])?, read(BINARIES[1])?];
    let page = Bundle::of(&own).find().map(read_tree).transpose();
    let page = page.context("reading the web page")?.unwrap_or_default();
    enter_namespaces(shim)?;
    let agent = install(&options.state_dir, contents)?;
    let directory = agent.with_file_name(Bundle::BESIDE);
    write_tree(&directory, page).with_context(|| format!("writing {}", directory.display()))?;
    if let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES, OPEN_FILES) {
        warn!(%error, "cannot raise the limit of open files; the container's limit applies");
    }
    let cgroups = open_cgroups(shim, &options.cgroup_root())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(supervise(&agent, cgroups))
}

/// Must be called before any other thread exists (setns(2)).
fn enter_namespaces(shim: Pid) -> anyhow::Result<()> {
    let denied = "cannot enter the host's namespaces: the container must be privileged";
    let path = |kind| format!("/proc/{shim}/ns/{kind}");
    ensure!(
        fs::read_link(path("mnt")).context(denied)? != fs::read_link("/proc/self/ns/mnt")?,
        "from-container must be the first process of a container, without an init before it"
    );
    for (kind, flag) in [
        ("cgroup", CloneFlags::CLONE_NEWCGROUP),
        ("uts", CloneFlags::CLONE_NEWUTS),
        ("mnt", CloneFlags::CLONE_NEWNS),
    ] {
        setns(File::open(path(kind)).context(denied)?, flag).context(denied)?;
    }
    Ok(())
}

/// Writes the binaries to the host, and returns the agent's path.
fn install(state_dir: &Path, contents: [Vec<u8>; 2]) -> anyhow::Result<PathBuf> {
    let directory = state_dir.join("bin");
    make_dir(state_dir, 0o711)?;
    make_dir(&directory, 0o755)?;
    for (name, content) in BINARIES.into_iter().zip(contents) {
        let path = directory.join(name);
        // The agent would restart a manager whose binary was replaced, even by an equal one.
        if !fs::read(&path).is_ok_and(|present| present == content) {
            swarm_disk::replace(&path, &content, 0o755, Survives::PowerCut)
                .with_context(|| format!("writing {}", path.display()))?;
        }
    }
    Ok(directory.join(BINARIES[0]))
}

/// The files below a directory, by their relative paths.
fn read_tree(directory: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        if entry.file_type()?.is_dir() {
            let inner = read_tree(&entry.path())?.into_iter();
            files.extend(inner.map(|(path, content)| (name.join(path), content)));
        } else {
            files.push((name, fs::read(entry.path())?));
        }
    }
    Ok(files)
}

/// Replaces a directory. Every start does so, which also repairs what a power cut has left.
fn write_tree(directory: &Path, files: Vec<(PathBuf, Vec<u8>)>) -> io::Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    for (path, content) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap_or(directory))?;
        fs::write(path, content)?;
    }
    Ok(())
}

/// Opens `cgroup.procs` of each cgroup of a process.
fn open_cgroups(process: Pid, unified: &Path) -> anyhow::Result<Vec<File>> {
    let table = fs::read_to_string(format!("/proc/{process}/cgroup"))?;
    let files = table.lines().filter_map(|line| procs_file(line, unified));
    // A hierarchy that is not mounted is of no use to the runtime either.
    let open = files.filter(|path| path.exists()).map(|path| {
        let file = File::options().write(true).open(&path);
        file.with_context(|| format!("opening {}", path.display()))
    });
    open.collect()
}

/// Reads `ID:CONTROLLERS:PATH` (cgroups(7)). Version 2 has no controllers here.
fn procs_file(line: &str, unified: &Path) -> Option<PathBuf> {
    let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
    let hierarchy = match controllers.trim_start_matches("name=") {
        "" => unified.to_owned(),
        name => Path::new("/sys/fs/cgroup").join(name),
    };
    Some(hierarchy.join(path).join("cgroup.procs"))
}

fn spawn(agent: &Path, cgroups: Vec<File>) -> anyhow::Result<Child> {
    let mut command = Command::new(agent);
    command
        .args(
            env::args_os()
                .skip(1)
                .filter(|word| word != "from-container"),
        )
        // The runtime waits for the container's output to close, so no survivor may inherit it.
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let leave_container = move || {
        set_pdeathsig(Signal::SIGKILL)?;
        // 0 stands for the writing process.
        cgroups
            .iter()
            .try_for_each(|mut procs| procs.write_all(b"0"))
    };
    #[expect(
        unsafe_code,
        reason = "the agent must leave the cgroup before it has children"
    )]
    // SAFETY: the closure makes only the system calls prctl and write, and allocates nothing.
    unsafe {
        command.pre_exec(leave_container);
    }
    command.spawn().with_context(|| {
        let path = agent.display();
        format!("cannot start {path}: the host needs glibc, and a state directory without noexec")
    })
}

/// Passes signals to the agent, and its log to the container's output.
async fn supervise(agent: &Path, cgroups: Vec<File>) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut child = spawn(agent, cgroups)?;
    let pid = Pid::from_raw(child.id().context("the agent has no PID")?.cast_signed());
    let mut log = child.stderr.take().context("the agent has no log")?;
    let mut buffer = vec![0; 8192];
    let status = loop {
        tokio::select! {
            biased;
            _ = terminate.recv() => kill(pid, Signal::SIGTERM)?,
            _ = interrupt.recv() => kill(pid, Signal::SIGINT)?,
            // A closed log is no reason to end the agent.
            Ok(bytes @ 1..) = log.read(&mut buffer) => drop(io::stderr().write_all(&buffer[..bytes])),
            status = child.wait() => break status?,
        }
    };
    ensure!(status.success(), "the agent has ended ({status})");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroups_of_both_versions_are_found() {
        for (line, directory) in [
            (
                "0::/system.slice/containerd.service",
                "/v2/system.slice/containerd.service",
            ),
            ("3:cpu,cpuacct:/", "/sys/fs/cgroup/cpu,cpuacct"),
            ("1:name=systemd:/a:b", "/sys/fs/cgroup/systemd/a:b"),
        ] {
            let expected = Path::new(directory).join("cgroup.procs");
            assert_eq!(procs_file(line, Path::new("/v2")), Some(expected));
        }
    }
}

//! `swarm-agent datapath ...`: shows the pinned data plane of this host, which needs no running agent. Only `verify`, `renew-keys`
//! and `trace --explain` ask the agent.

mod capture;
mod drops;
mod flows;
mod top;
mod trace;

use std::{
    fmt::Display,
    io::{self, Write},
    os::fd::AsFd,
};

use anyhow::{Context, bail};
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        signal::{SigSet, Signal},
        signalfd::SignalFd,
    },
};
use swarm_agent_datapath::{DataPath, Drops, Dump, Observer, probe};
use swarm_api::traffic::{Connection, ServiceTraffic};

use crate::{
    cli::DatapathCommand, config::Options, engine::admin, inspect::names::Directory,
    state::StateDir,
};

/// Nobody reads the output any more, as after `| head`.
#[derive(Debug, thiserror::Error)]
#[error("the reader of the output is gone")]
pub(crate) struct ReaderGone;

/// Prints text on standard output.
pub(crate) fn put(text: impl Display) -> anyhow::Result<()> {
    let mut output = io::stdout().lock();
    match write!(output, "{text}").and_then(|()| output.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(ReaderGone.into()),
        written => written.context("standard output"),
    }
}

/// Runs the command and prints what it found.
pub(crate) fn run(command: DatapathCommand, options: &Options) -> anyhow::Result<()> {
    match command {
        DatapathCommand::Probe => {
            let found = probe(&options.bpffs).with_hook(options.ingress_hook);
            put(format_args!("{found}\n"))
        }
        DatapathCommand::Counters => {
            let observer = DataPath::attach_existing(&options.bpffs)
                .context("is this host a member of a swarm?")?;
            put(format_args!(
                "{}\n{}",
                observer.counters()?,
                observer.map_usage()?
            ))
        }
        DatapathCommand::Drops => put(drops::table(&Seen::of(options)?)?),
        DatapathCommand::Show => {
            let observer = DataPath::attach_existing(&options.bpffs)
                .context("is this host a member of a swarm?")?;
            put(Dump(&observer.contents()?))
        }
        DatapathCommand::Flows { service, follow } => {
            flows::run(options, service.as_deref(), follow)
        }
        DatapathCommand::Top { readings, tasks } => top::run(options, readings, tasks),
        DatapathCommand::Trace { between, explain } => trace::run(options, &between, explain),
        DatapathCommand::Capture { between, write } => {
            let seen = Seen::of(options)?;
            capture::run(&options.bpffs, &seen.directory, &between, write.as_deref())
        }
        DatapathCommand::Verify => ask(options, admin::VERIFY),
        DatapathCommand::RenewKeys => ask(options, admin::RENEW_KEYS),
        DatapathCommand::Watch => {
            let drops =
                Drops::watch(&options.bpffs).context("is this host a member of a swarm?")?;
            watch(drops)
        }
    }
}

/// The connections that pass this node.
pub(crate) fn connections(options: &Options) -> anyhow::Result<Vec<Connection>> {
    Ok(flows::rows(&Seen::of(options)?, None)?)
}

/// What each service got through this node.
pub(crate) fn services(options: &Options) -> anyhow::Result<Vec<ServiceTraffic>> {
    Ok(top::read(&Seen::of(options)?)?)
}

/// The data path of this host, and names for what is in it.
struct Seen {
    observer: Observer,
    directory: Directory,
}

impl Seen {
    fn of(options: &Options) -> anyhow::Result<Self> {
        let observer = DataPath::attach_existing(&options.bpffs)
            .context("is this host a member of a swarm?")?;
        // Without names there are still addresses.
        let assigned = StateDir::open(&options.state_dir)?.assignments();
        let assigned = assigned.ok().flatten().unwrap_or_default();
        Ok(Self {
            observer,
            directory: Directory::of(&assigned),
        })
    }
}

/// Prints dropped packets until the process is asked to end. After a SIGKILL the programs would go on reporting them.
fn watch(drops: Drops) -> anyhow::Result<()> {
    let ended = signals()?;
    put("dropped packets:\n")?;
    follow(&ended, drops, |packet| put(format_args!("{packet}\n")))
}

/// Handles each record that the programs write, until the process is asked to end.
fn follow<R: Iterator + AsFd>(
    ended: &SignalFd,
    mut records: R,
    mut each: impl FnMut(R::Item) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    loop {
        records.by_ref().try_for_each(&mut each)?;
        let readable = |fd| PollFd::new(fd, PollFlags::POLLIN);
        let mut waiting = [readable(ended.as_fd()), readable(records.as_fd())];
        poll(&mut waiting, PollTimeout::NONE)?;
        if waiting[0].any() == Some(true) {
            return Ok(());
        }
    }
}

/// Waits a second. Returns `false` as soon as the process is asked to end.
fn goes_on(ended: &SignalFd) -> anyhow::Result<bool> {
    let mut waiting = [PollFd::new(ended.as_fd(), PollFlags::POLLIN)];
    match poll(&mut waiting, PollTimeout::from(1000_u16)) {
        Ok(0) | Err(Errno::EINTR) => Ok(true),
        Ok(_signal) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Readable once the process is asked to end.
fn signals() -> anyhow::Result<SignalFd> {
    let mut ends = SigSet::empty();
    ends.add(Signal::SIGINT);
    ends.add(Signal::SIGTERM);
    ends.add(Signal::SIGHUP);
    ends.thread_block()?;
    Ok(SignalFd::new(&ends)?)
}

/// Sends a request to the running agent and prints its answer.
pub(crate) fn ask(options: &Options, request: &str) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let socket = options.run_dir.join(admin::SOCKET);
    let report = runtime
        .block_on(admin::ask(&socket, request))
        .with_context(|| format!("is the agent running? Its socket is {}", socket.display()))?;
    put(&report.text)?;
    if report.failed {
        bail!("the agent could not do it");
    }
    Ok(())
}

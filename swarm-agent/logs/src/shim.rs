//! The process that writes one container's log. containerd's shim starts it with the read ends of
//! the container's pipes as descriptors 3 (stdout) and 4 (stderr) and waits until it closes 5
//! (containerd `runtime/v2/README.md`, "Logging"). It ends when both pipes have ended.
//!
//! The agent starts it where containerd cannot. It then reads two FIFOs, and writes a byte to its
//! standard output when it is ready.
//!
//! containerd kills this process 12 seconds after the container's exit. For a collector it therefore
//! only waits for a child that does the work, and that may outlast the container with its backlog.
//!
//! It is started as `<binary> log-shim <configuration file>`.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Arc, Weak};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_executor_base::Timestamp;
use swarm_executor_base::sys::time;
use swarm_model::logs::driver::LogTarget;

use super::LogSource;
use super::collector::{self, Buffering, Delivery, Environment, Warn, plugin};
use super::forward::{Forward, Origin};
use super::framing::LineSplitter;
use super::live::Clients;
use super::losses::LossCounter;
use super::queue::Queue;
use super::writer::LogWriter;
use crate::LogRotation;

/// First argument that makes a binary the log shim.
pub const LOG_SHIM_COMMAND: &str = "log-shim";

/// The FIFOs of stdout and stderr in [`LogShimConfig::streams`].
pub const FIFO_NAMES: [&str; 2] = ["stdout", "stderr"];

/// Follows the configuration file on the command line of the child that does the work.
const CHILD_ARGUMENT: &str = "deliver";
const STDOUT_DESCRIPTOR: i32 = 3;
const STDERR_DESCRIPTOR: i32 = 4;
const READY_DESCRIPTOR: i32 = 5;
const READ_BYTES: usize = 64 * 1024;

/// Written by the executor beside the log, or for a collector or a plugin into [`Self::streams`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LogShimConfig {
    pub log: PathBuf,
    pub rotation: LogRotation,
    pub target: LogTarget,
    pub origin: Origin,
    /// These four are as in [`swarm_model::logs::driver::LogPlan`].
    #[serde(default)]
    pub compress: bool,
    #[serde(default)]
    pub no_files: bool,
    #[serde(default)]
    pub buffer_bytes: Option<u64>,
    #[serde(default)]
    pub blocks: bool,
    /// The directory of its socket. An agent of release 0.2.0 names none.
    #[serde(default)]
    pub streams: Option<PathBuf>,
    /// Whether the output comes through FIFOs in that directory.
    #[serde(default)]
    pub reads_fifos: bool,
    /// Only for a collector or a plugin.
    #[serde(default)]
    pub environment: Environment,
    /// Only for a plugin.
    #[serde(default)]
    pub plugin: Option<Box<plugin::Config>>,
}

/// Takes a container's lines.
pub(super) trait Output {
    fn push(&mut self, source: LogSource, time: Timestamp, text: &[u8]);
    /// No more lines are ready for now.
    fn flush(&mut self, now: Timestamp);
}

/// Where the lines go.
struct Sink {
    /// Dropped before the files, which get its last warnings.
    collector: Option<Delivery>,
    /// Dropped after the last lines were delivered.
    _plugin: Option<plugin::StopOnDrop>,
    /// `None` if nothing is kept. The collector's thread writes its warnings there.
    files: Option<Arc<Mutex<LogWriter>>>,
    server: Option<Forward>,
    losses: LossCounter,
}

impl Sink {
    fn open(config: LogShimConfig, buffer: Buffering) -> io::Result<Self> {
        let losses = buffer.losses.clone();
        let server = Forward::open(&config.target, &config.origin)?;
        let files = if config.no_files || config.target == LogTarget::Discard {
            None
        } else {
            let writer =
                LogWriter::open(config.log, config.rotation)?.with_compression(config.compress);
            let writer = writer.with_attributes(config.origin.attributes.clone());
            Some(Arc::new(Mutex::new(writer)))
        };
        let warn = warn_in(files.as_ref().map_or_default(Arc::downgrade));
        let environment = &config.environment;
        let (collector, stop) = if let LogTarget::Collector(target) = &config.target {
            let delivery = collector::start(target, &config.origin, environment, buffer, warn)?;
            (Some(delivery), None)
        } else if let Some((target, streams)) = config.plugin.zip(config.streams) {
            let (delivery, stop) = plugin::start(*target, &streams, environment, buffer, warn)?;
            (Some(delivery), Some(stop))
        } else {
            (None, None)
        };
        Ok(Self {
            collector,
            _plugin: stop,
            files,
            server,
            losses,
        })
    }
}

/// The reference is weak, because the thread of a collector that hangs outlives the sink.
fn warn_in(files: Weak<Mutex<LogWriter>>) -> Warn {
    Box::new(move |warning| {
        if let Some(files) = files.upgrade() {
            let (mut files, now) = (files.lock(), time::now());
            files.push(LogSource::Stderr, now, format!("{warning}\n").as_bytes());
            files.flush(now);
        }
    })
}

impl Output for Sink {
    fn push(&mut self, source: LogSource, time: Timestamp, text: &[u8]) {
        let warning = self
            .server
            .as_mut()
            .and_then(|server| server.send(source, time, text));
        if self.server.as_ref().is_some_and(|it| it.has_lost_line) {
            self.losses.add(1);
        }
        if let Some(files) = &self.files {
            let mut files = files.lock();
            files.push(source, time, text);
            if let Some(warning) = warning {
                files.push(LogSource::Stderr, time, warning.as_bytes());
            }
        }
        if let Some(collector) = &mut self.collector {
            collector.push(source, time, text);
        }
    }

    fn flush(&mut self, now: Timestamp) {
        if let Some(files) = &self.files {
            files.lock().flush(now);
        }
    }
}

/// To be called first in `main`, before any thread exists. `None`: this is not a log shim's command
/// line, go on.
pub fn log_shim_main() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != LOG_SHIM_COMMAND {
        return None;
    }
    let config = PathBuf::from(arguments.next()?);
    let is_child = arguments.next().is_some_and(|it| it == CHILD_ARGUMENT);
    // The output of this process is discarded: the shim has given it /dev/null.
    Some(if run(&config, is_child).is_ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn run(path: &Path, is_child: bool) -> io::Result<()> {
    // The shim asks us to end with SIGTERM when the task is deleted. What is still in the pipes
    // would be lost, so it is the end of both pipes that ends us.
    let mut ignored = SigSet::empty();
    ignored.extend([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    ignored.thread_block()?;
    let config: LogShimConfig = serde_json::from_slice(&std::fs::read(path)?)?;
    let has_collector = matches!(
        config.target,
        LogTarget::Collector(_) | LogTarget::Plugin(_)
    );
    if has_collector && !config.reads_fifos && !is_child {
        return wait_for_child(path);
    }
    let (buffer_bytes, losses) = (config.buffer_bytes, LossCounter::beside(&config.log));
    let mut clients = Clients::listen(config.streams.as_deref())?;
    let fifos = config.streams.clone().filter(|_| config.reads_fifos);
    let buffering = Buffering {
        non_blocking_bytes: buffer_bytes,
        blocks: config.blocks,
        losses: losses.clone(),
        pipes: Arc::default(),
    };
    let watched = Arc::clone(&buffering.pipes);
    let mut sink = Sink::open(config, buffering)?;
    let pipes = open_pipes(fifos.as_deref())?;
    if has_collector {
        let copies: io::Result<_> = pipes.iter().map(|it| it.file.try_clone()).collect();
        drop(watched.set(copies?));
    }
    let (copied, mut sink) = if let Some(max_bytes) = buffer_bytes {
        let mut queue = Queue::new(sink, max_bytes, losses)?;
        (copy(pipes, &mut clients, &mut queue), queue.finish())
    } else {
        (copy(pipes, &mut clients, &mut sink), Some(sink))
    };
    let delivery = sink.as_mut().and_then(|it| it.collector.as_mut());
    let has_backlog = delivery.is_some_and(Delivery::close);
    let backlog = sink.filter(|_| has_backlog);
    // The end of a connection shows that the log is complete, and that of stdout ends the parent.
    drop(clients);
    drop(File::open("/dev/null").map(nix::unistd::dup2_stdout));
    drop(backlog);
    copied
}

/// Returns when the child has closed its standard output. It inherits the container's pipes.
fn wait_for_child(config: &Path) -> io::Result<()> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(std::env::args_os().next().unwrap_or_default());
    command
        .arg(LOG_SHIM_COMMAND)
        .arg(config)
        .arg(CHILD_ARGUMENT);
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    for descriptor in [STDOUT_DESCRIPTOR, STDERR_DESCRIPTOR, READY_DESCRIPTOR] {
        nix::unistd::close(descriptor)?;
    }
    let mut output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    io::copy(&mut output, &mut io::sink()).map(drop)
}

/// Opens stdout and stderr of the container, and reports that this process is ready.
fn open_pipes(fifos: Option<&Path>) -> io::Result<Vec<Pipe>> {
    // Re-opening an inherited descriptor through /proc needs no unsafe code.
    let descriptors = [STDOUT_DESCRIPTOR, STDERR_DESCRIPTOR];
    let [stdout, stderr] = match fifos {
        Some(directory) => FIFO_NAMES.map(|name| directory.join(name)),
        None => descriptors.map(|number| format!("/proc/self/fd/{number}").into()),
    };
    let pipes = vec![
        Pipe::open(&stdout, LogSource::Stdout)?,
        Pipe::open(&stderr, LogSource::Stderr)?,
    ];
    if fifos.is_some() {
        io::stdout().write_all(b"\n")?;
    } else {
        for descriptor in descriptors.into_iter().chain([READY_DESCRIPTOR]) {
            nix::unistd::close(descriptor)?;
        }
    }
    Ok(pipes)
}

/// Until every pipe has ended.
fn copy(mut pipes: Vec<Pipe>, clients: &mut Clients, sink: &mut impl Output) -> io::Result<()> {
    loop {
        for pipe in &mut pipes {
            pipe.read_once()?;
        }
        let now = time::now();
        // After reading, so that a client gets all that was written after it has connected.
        let unfinished = pipes.iter().map(|pipe| (pipe.source, pipe.lines.pending()));
        clients.accept(now, &unfinished.collect::<Vec<_>>());
        for pipe in &mut pipes {
            pipe.log(sink, now);
        }
        sink.flush(now);
        for pipe in &pipes {
            clients.send(pipe.source, &pipe.buffer);
        }
        pipes.retain(|pipe| !pipe.has_ended);
        if pipes.is_empty() {
            return Ok(());
        }
        wait_readable(&pipes, clients)?;
    }
}

fn wait_readable(pipes: &[Pipe], clients: &Clients) -> io::Result<()> {
    let files = pipes.iter().map(|pipe| pipe.file.as_fd());
    let mut descriptors: Vec<PollFd<'_>> = files
        .chain(clients.listener())
        .map(|descriptor| PollFd::new(descriptor, PollFlags::POLLIN))
        .collect();
    match poll(&mut descriptors, PollTimeout::NONE) {
        Ok(_) | Err(nix::errno::Errno::EINTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

struct Pipe {
    file: File,
    source: LogSource,
    lines: LineSplitter,
    /// What the last read has brought. Its capacity is not initialised, so that a container that
    /// writes little occupies one page of it.
    buffer: Vec<u8>,
    has_ended: bool,
}

impl Pipe {
    fn open(path: &Path, source: LogSource) -> io::Result<Self> {
        let file = File::options()
            .read(true)
            .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
            .open(path)?;
        Ok(Self {
            file,
            source,
            lines: LineSplitter::default(),
            buffer: Vec::with_capacity(READ_BYTES),
            has_ended: false,
        })
    }

    fn read_once(&mut self) -> io::Result<()> {
        self.buffer.clear();
        let mut limited = (&self.file).take(READ_BYTES as u64);
        match limited.read_to_end(&mut self.buffer) {
            Ok(count) => self.has_ended = count < READ_BYTES,
            // What came before it is in the buffer.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Passes on the lines that the last read has completed.
    fn log(&mut self, sink: &mut impl Output, now: Timestamp) {
        let mut emit = |line: &[u8]| sink.push(self.source, now, line);
        self.lines.push(&self.buffer, &mut emit);
        if self.has_ended {
            self.lines.finish(emit);
        }
    }
}

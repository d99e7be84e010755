//! The process that writes one container's log. containerd's shim starts it with the read ends of
//! the container's pipes as descriptors 3 (stdout) and 4 (stderr) and waits until it closes 5
//! (containerd `runtime/v2/README.md`, "Logging"). It ends when both pipes have ended.
//!
//! The agent starts it where containerd cannot. It then reads two FIFOs, and writes a byte to its
//! standard output when it is ready.
//!
//! It is started as `<binary> log-shim <configuration file>`.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, Weak};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use serde::{Deserialize, Serialize};
use swarm_executor_base::Timestamp;
use swarm_executor_base::sys::mutex::lock;
use swarm_executor_base::sys::time;
use swarm_model::logs::driver::LogTarget;

use super::LogSource;
use super::collector::{self, Delivery, Environment, Warn, plugin};
use super::forward::{Forward, Origin};
use super::framing::LineSplitter;
use super::live::Clients;
use super::queue::Queue;
use super::writer::LogWriter;
use crate::LogRotation;

/// First argument that makes a binary the log shim.
pub const LOG_SHIM_COMMAND: &str = "log-shim";

/// The FIFOs of stdout and stderr in [`LogShimConfig::streams`].
pub const FIFO_NAMES: [&str; 2] = ["stdout", "stderr"];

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
    /// These three are as in [`swarm_model::logs::driver::LogPlan`].
    #[serde(default)]
    pub compress: bool,
    #[serde(default)]
    pub no_files: bool,
    #[serde(default)]
    pub buffer_bytes: Option<u64>,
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
}

impl Sink {
    fn open(config: LogShimConfig) -> io::Result<Self> {
        let server = Forward::open(&config.target, &config.origin)?;
        let files = if config.no_files || config.target == LogTarget::Discard {
            None
        } else {
            let writer =
                LogWriter::open(config.log, config.rotation)?.with_compression(config.compress);
            let writer = writer.with_attributes(config.origin.attributes.clone());
            Some(Arc::new(Mutex::new(writer)))
        };
        let warn = warn_in(files.as_ref().map(Arc::downgrade).unwrap_or_default());
        let (environment, buffer) = (&config.environment, config.buffer_bytes);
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
        })
    }
}

/// The reference is weak, because the thread of a collector that hangs outlives the sink.
fn warn_in(files: Weak<Mutex<LogWriter>>) -> Warn {
    Box::new(move |warning| {
        if let Some(files) = files.upgrade() {
            let (mut files, now) = (lock(&files), time::now());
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
        if let Some(files) = &self.files {
            let mut files = lock(files);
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
            lock(files).flush(now);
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
    // The output of this process is discarded: the shim has given it /dev/null.
    Some(if run(&config).is_ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn run(config: &Path) -> io::Result<()> {
    // The shim asks us to end with SIGTERM when the task is deleted. What is still in the pipes
    // would be lost, so it is the end of both pipes that ends us.
    let mut ignored = SigSet::empty();
    ignored.extend([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    ignored.thread_block()?;
    let config: LogShimConfig = serde_json::from_slice(&std::fs::read(config)?)?;
    let buffer_bytes = config.buffer_bytes;
    // Dropped last: the end of a connection shows that the log is complete.
    let mut clients = Clients::listen(config.streams.as_deref())?;
    let fifos = config.streams.clone().filter(|_| config.reads_fifos);
    let mut sink = Sink::open(config)?;
    let pipes = open_pipes(fifos.as_deref())?;
    let Some(max_bytes) = buffer_bytes else {
        return copy(pipes, &mut clients, &mut sink);
    };
    let mut queue = Queue::new(sink, max_bytes)?;
    let copied = copy(pipes, &mut clients, &mut queue);
    queue.finish();
    copied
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

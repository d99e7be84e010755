//! Sends a container's lines to a log plugin.
//!
//! The log shim makes the calls that begin and end a stream, so neither depends on the agent.
//!
//! | file | subject |
//! |---|---|
//! | `config` | the agent finds the plugin |
//! | `outcome` | the agent starts the container only if the plugin has accepted it |
//! | `session` | `StartLogging` and `StopLogging` |
//! | `fifo`, `frame` | the stream, and its format |

mod config;
mod fifo;
mod frame;
mod outcome;
mod session;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use self::config::{Config, Info, check};
use self::fifo::Writer;
pub use self::outcome::Outcome;
use self::session::Session;
use super::protocol::{Failure, Line, Policy, Protocol};
use super::{Buffering, Delivery, Environment, Warn};

/// Calls `StopLogging` when it is dropped, even if the thread that sends still waits for the plugin.
pub(crate) struct StopOnDrop(Arc<Session>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// `streams` is the directory in which the agent waits for the [`Outcome`].
pub(crate) fn start(
    config: Config,
    streams: &Path,
    environment: &Environment,
    buffering: Buffering,
    warn: Warn,
) -> io::Result<(Delivery, StopOnDrop)> {
    environment.enter_network()?;
    let name = format!("the log plugin {}", config.location.name());
    let session = Arc::new(Session::new(config));
    let client = Client {
        session: Arc::clone(&session),
        streams: streams.to_owned(),
        writer: None,
        taken: 0,
    };
    let delivery = Delivery::start(Box::new(client), name, buffering, warn)?;
    Ok((delivery, StopOnDrop(session)))
}

struct Client {
    session: Arc<Session>,
    streams: PathBuf,
    writer: Option<Writer>,
    /// The bytes of the current batch that the plugin has read. A batch is retried until it is
    /// complete, and each attempt continues from here.
    taken: usize,
}

impl Protocol for Client {
    fn policy(&self) -> Policy {
        Policy {
            pauses: (Duration::from_millis(200), Duration::from_secs(5)),
            // The plugin gets `StopLogging` only afterwards, and cannot be disabled until then.
            exit_timeout: Duration::ZERO,
            ..Policy::default()
        }
    }

    fn begin(&mut self) {
        let started = self.session.start();
        // An agent that has ended meanwhile does not start the container.
        drop(outcome::report(&self.streams, started.as_ref().err()));
        self.writer = started.ok();
    }

    fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let frames: Vec<Vec<u8>> = lines.iter().map(frame::encode).collect();
        let bytes = frames.concat();
        loop {
            let is_new = self.writer.is_none();
            let mut writer = match self.writer.take() {
                Some(writer) => writer,
                None => self.session.start()?,
            };
            match writer.write(&bytes, &mut self.taken) {
                // After a restart of the plugin, a new stream is opened at once.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                    self.taken = frame::whole(&frames, self.taken);
                    if is_new {
                        return Err(Failure::Temporary("its FIFO has no reader".to_owned()));
                    }
                }
                written => {
                    self.writer = Some(writer);
                    written?;
                    self.taken = 0;
                    return Ok(());
                }
            }
        }
    }
}

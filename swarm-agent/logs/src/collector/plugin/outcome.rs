//! The log shim reports to the agent whether the plugin has accepted a container: one line on a
//! FIFO, which is empty or has the error.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use swarm_agent_plugin::ACTIVATION_TIMEOUT;
use swarm_executor_base::Error;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;

use super::fifo;
use super::session::START_TIMEOUT;
use crate::collector::protocol::Failure;

const FIFO: &str = "plugin-outcome";
/// Longer than the shim's calls, so that their errors come first.
const TIMEOUT: Duration = ACTIVATION_TIMEOUT
    .saturating_add(START_TIMEOUT)
    .saturating_add(Duration::from_secs(5));

/// The agent's end.
#[derive(Debug)]
pub struct Outcome {
    plugin: String,
    receiver: pipe::Receiver,
}

impl Outcome {
    /// Must be called before the log shim starts.
    pub fn listen(streams: &Path, plugin: &str) -> Result<Self, Error> {
        let path = streams.join(FIFO);
        let opened = fifo::create(&path).and_then(|()| {
            // Without a write end of its own it would read the end of the FIFO at once.
            let mut options = pipe::OpenOptions::new();
            options.read_write(true).open_receiver(&path)
        });
        Ok(Self {
            plugin: plugin.to_owned(),
            receiver: opened.map_err(Error::file("create", &path))?,
        })
    }

    pub async fn wait(self) -> Result<(), Error> {
        let mut lines = BufReader::new(self.receiver).lines();
        let reason = match tokio::time::timeout(TIMEOUT, lines.next_line()).await {
            Ok(Ok(Some(line))) if line.is_empty() => return Ok(()),
            Ok(Ok(Some(line))) => line,
            Ok(Ok(None) | Err(_)) | Err(_) => format!(
                "plugin {}: no reply from the container's log shim within {TIMEOUT:?}",
                self.plugin
            ),
        };
        Err(Error::Logger { reason })
    }
}

pub(super) fn report(streams: &Path, failure: Option<&Failure>) -> io::Result<()> {
    let line = failure.map_or_default(Failure::to_string) + "\n";
    fifo::open(&streams.join(FIFO))?.write_all(line.as_bytes())
}

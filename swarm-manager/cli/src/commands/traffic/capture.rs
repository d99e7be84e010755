//! `capture`: a service's packets from all nodes, as one pcapng stream.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

use swarm_api::logs::{FrameDecoder, LogSource};
use swarm_api::traffic::{self, capture};
use tokio::signal::unix::{SignalKind, signal};

use crate::app::App;
use crate::client::stream::next_chunk;
use crate::command::{Arguments, Command};
use crate::commands::{files::of_file, handler, leaf};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(in crate::commands) const CAPTURE: Command = leaf(
    "capture",
    "Write a service's packets from all nodes as pcapng, until interrupted",
    "[OPTIONS] SERVICE",
    Arguments::Exactly(1),
    (flags, handler!(run)),
);

fn flags() -> Vec<Flag> {
    let length = "Bytes to keep of each packet; 0 for all";
    vec![
        flag("length", Kind::Uint32, length).default("256"),
        flag("port", Kind::Uint16, "Only packets from or to this port"),
        flag("write", Kind::Text, "To this file, and not to STDOUT"),
    ]
}

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let path = matches.text("write");
    let is_stdout = matches!(path, "" | "-");
    if is_stdout && app.terminal.screen.is_some() {
        return Err(CliError::refused(capture::NOT_TO_TERMINAL));
    }
    let query = [
        (traffic::SERVICE, matches.args[0].as_str()),
        (capture::PORT, matches.text("port")),
        (capture::LENGTH, matches.text("length")),
    ];
    let mut body = app.client.stream(capture::PATH, &query).await?.into_body();
    let mut file = (!is_stdout).then(|| create(path)).transpose()?;
    // The signal's default action could end the output in the middle of a block.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut decoder = FrameDecoder::default();
    loop {
        let chunk = tokio::select! {
            chunk = next_chunk(&mut body) => chunk?,
            _ = interrupt.recv() => return Ok(()),
        };
        decoder.push(&chunk.ok_or_else(|| CliError::refused("the manager ended the capture"))?);
        while let Some((source, bytes)) = decoder.next_frame()? {
            match (source, &mut file) {
                (LogSource::Stderr, _) => app.warn(String::from_utf8_lossy(&bytes).trim_end())?,
                (LogSource::Stdout, Some(file)) => file.write_all(&bytes).map_err(of_file(path))?,
                (LogSource::Stdout, None) => app.terminal.write(source, &bytes)?,
            }
        }
    }
}

/// A new file is private, because packets contain passwords.
fn create(path: &str) -> Result<File, CliError> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).map_err(of_file(path))
}

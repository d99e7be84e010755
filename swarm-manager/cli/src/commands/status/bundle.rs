//! `status --bundle`: packs the files that the agent has collected and redacted into a `.tar.gz`.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::Full;
use swarm_api::swarm::extensions::bundle::{DiagnosticBundle, PATH, TIME_LIMIT};
use tokio::time::timeout;

use crate::BINARY;
use crate::app::App;
use crate::archive::append_file;
use crate::commands::files::{self, STANDARD, of_file};
use crate::error::{CliError, Outcome};
use crate::format::append;

/// The archive's only top directory.
const ROOT: &str = "swarm-bundle";
/// Time for redacting and sending the files, beyond the agent's limit for collecting them.
const TRANSFER_TIME: Duration = Duration::from_secs(30);
/// Number of missing parts that are printed.
const MAX_WARNINGS: usize = 10;

pub(super) async fn write(app: &mut App, path: &str) -> Outcome {
    if path.is_empty() || path == STANDARD || !files::is_replaceable(path) {
        return Err(CliError::refused("--bundle must name a regular file"));
    }
    let limit = TIME_LIMIT + TRANSFER_TIME;
    let late = |_| CliError::refused(format!("the agent has sent no bundle within {limit:?}"));
    let reply = timeout(limit, app.client.post(PATH, &[], &())).await;
    let mut bundle: DiagnosticBundle = reply.map_err(late)??;
    let mut missing = String::new();
    for (name, reason) in &bundle.missing {
        append(&mut missing, format_args!("{name}: {reason}\n"));
    }
    let client = format!("{BINARY} {}\n", env!("CARGO_PKG_VERSION"));
    bundle.files.insert("client.txt".to_owned(), client);
    bundle.files.insert("missing.txt".to_owned(), missing);
    let time = u64::try_from(app.now().as_second()).unwrap_or_default();
    let archive = pack(&bundle, time).map_err(of_file(path))?;
    files::save("bundle", Full::new(Bytes::from(archive)), path).await?;
    for (name, reason) in bundle.missing.iter().take(MAX_WARNINGS) {
        app.warn(format_args!("WARNING: the bundle lacks {name}: {reason}"))?;
    }
    if let more @ 1.. = bundle.missing.len().saturating_sub(MAX_WARNINGS) {
        app.warn(format_args!("WARNING: its missing.txt names {more} more"))?;
    }
    app.say(format_args!(
        "Bundle written to {path}. It has names and addresses: read it before you publish it."
    ))
}

fn pack(bundle: &DiagnosticBundle, unix_seconds: u64) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, text) in &bundle.files {
        let path = format!("{ROOT}/{name}");
        append_file(&mut archive, &path, text.as_bytes(), unix_seconds)?;
    }
    archive.into_inner()?.finish()
}

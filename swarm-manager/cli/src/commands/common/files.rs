//! Archives that pass between the server and a local file or a standard stream.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;

use crate::app::App;
use crate::attach::until_terminated;
use crate::client::Query;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

/// The name of standard input or output.
pub(crate) const STANDARD: &str = "-";

/// `--output` of [`download`].
pub(crate) const OUTPUT: Flag =
    flag("output", Kind::Text, "Write to a file, instead of STDOUT").short('o');

/// Opens a file, or standard input for `-`.
pub(crate) fn open(app: &mut App, path: &str) -> Result<Box<dyn Read + Send>, CliError> {
    if path == STANDARD {
        return Ok(app.terminal.take_input());
    }
    let file = File::open(path).map_err(of_file(path))?;
    if file.metadata().is_ok_and(|found| found.is_dir()) {
        return Err(of_file(path)(io::ErrorKind::IsADirectory.into()));
    }
    Ok(Box::new(file))
}

/// Writes the archive at `path` to the file of `--output`, or else to standard output.
pub(crate) async fn download(
    app: &mut App,
    matches: &Matches,
    path: &str,
    query: Query<'_>,
) -> Outcome {
    let output = matches.text("output");
    if output.is_empty() && app.terminal.screen.is_some() {
        let text = "cowardly refusing to save to a terminal. Use the -o flag or redirect";
        return Err(CliError::refused(text));
    }
    if !is_replaceable(output) {
        let text = format!("{output} is not a regular file: redirect standard output to it");
        return Err(CliError::refused(text));
    }
    let body = app.client.stream(path, query).await?.into_body();
    match output {
        "" => copy("archive", body, &mut app.terminal.out, CliError::Output).await,
        file => until_terminated(save("archive", body, file)).await,
    }
}

/// Whether [`save`] may take this name. It would replace a device, or a link such as `/dev/stdout`.
pub(crate) fn is_replaceable(output: &str) -> bool {
    !fs::symlink_metadata(output).is_ok_and(|found| !found.is_file())
}

/// Writes the file with mode 0600. It gets its name only when it is complete and synced.
pub(crate) async fn save(
    what: &str,
    body: impl Body<Data = Bytes, Error: Display> + Unpin,
    output: &str,
) -> Outcome {
    let path = Path::new(output);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let file = tempfile::NamedTempFile::new_in(dir.unwrap_or_else(|| Path::new(".")));
    let mut file = file.map_err(of_file(output))?;
    copy(what, body, &mut file, of_file(output)).await?;
    let synced = file.as_file().sync_all();
    let renamed = synced.and_then(|()| file.persist(path).map_err(|failed| failed.error));
    let kept = renamed.and_then(|_file| swarm_disk::sync_parent(path));
    kept.map_err(of_file(output))
}

pub(crate) async fn copy(
    what: &str,
    mut body: impl Body<Data = Bytes, Error: Display> + Unpin,
    to: &mut impl Write,
    unwritten: impl Fn(io::Error) -> CliError,
) -> Outcome {
    while let Some(frame) = body.frame().await {
        let broken = |error| CliError::refused(format!("the {what} is incomplete: {error}"));
        let data = frame.map_err(broken)?.into_data().unwrap_or_default();
        to.write_all(&data).map_err(&unwritten)?;
    }
    to.flush().map_err(unwritten)
}

/// Puts the file's name into an error.
pub(crate) fn of_file(path: &str) -> impl Fn(io::Error) -> CliError {
    move |source| {
        let path = path.to_owned();
        CliError::Input { path, source }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    #[tokio::test]
    async fn a_file_is_replaced_only_by_a_complete_download() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("app.tar");
        fs::write(&path, "old").unwrap();
        for (end, expected) in [(Err("connection reset"), "old"), (Ok("w"), "new")] {
            let frames = [Ok("ne"), end].map(|part| part.map(Bytes::from).map(Frame::data));
            let body = StreamBody::new(futures_util::stream::iter(frames));
            let saved = save("archive", body, path.to_str().unwrap()).await;
            assert_eq!(saved.is_ok(), end.is_ok());
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        }
    }
}

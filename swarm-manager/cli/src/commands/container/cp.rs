//! `cp`: copies files between a container and this host, by the rules of `cp -a`.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::{fs, io};

use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use hyper::{HeaderMap, Method};
use swarm_api::container::archive::{PathStat, STAT_HEADER};
use swarm_api::dockerignore::Ignore;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::view;
use crate::app::App;
use crate::archive::{Owners, Packer, Unpacker};
use crate::client::stream::Chunks;
use crate::commands::files::{self, STANDARD, of_file};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::human;
use crate::values::input;

#[rustfmt::skip]
pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("archive", Kind::Bool, "Archive mode (copy all uid/gid information)").short('a'),
        flag("follow-link", Kind::Bool, "Always follow symbol link in SRC_PATH").short('L'),
        flag("quiet", Kind::Bool, "Suppress progress output during copy. Progress output is automatically suppressed if no terminal is attached").short('q'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let (source, destination) = (&matches.args[0], &matches.args[1]);
    let refuse = |text| Err(CliError::refused(text));
    let copied = match (split(source), split(destination)) {
        ((None, ""), _) => return refuse("source can not be empty"),
        (_, (None, "")) => return refuse("destination can not be empty"),
        ((Some(container), from), (None, to)) => download(app, matches, container, from, to).await,
        ((None, from), (Some(container), to)) => {
            match upload(app, matches, container, from, to).await {
                // What looks like a missing destination may be a missing container.
                Err(error @ CliError::Refused { .. }) => {
                    view::get(app, container).await.and(Err(error))
                }
                copied => copied,
            }
        }
        ((Some(_), _), _) => return refuse("copying between containers is not supported"),
        ((None, _), _) => return refuse("must specify at least one container source"),
    }?;
    let reports = match matches.given_text("quiet") {
        Some(_) => !matches.on("quiet"),
        None => app.terminal.screen.is_some(),
    };
    let Some(bytes) = copied.filter(|_| reports) else {
        return Ok(());
    };
    let size = human::decimal_bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
    app.warn(format_args!("Successfully copied {size} to {destination}"))
}

/// The container and the path. A local path with a colon begins with a slash or a dot.
fn split(argument: &str) -> (Option<&str>, &str) {
    match argument.split_once(':') {
        Some((container, path)) if !argument.starts_with(['/', '.']) => {
            (Some(container).filter(|name| !name.is_empty()), path)
        }
        Some(_) | None => (None, argument),
    }
}

/// Returns the size of the files, unless the archive is only passed on.
async fn download(
    app: &mut App,
    matches: &Matches,
    container: &str,
    source: &str,
    destination: &str,
) -> Result<Option<u64>, CliError> {
    let route = format!("/containers/{container}/archive");
    let mut path = source.to_owned();
    if matches.on("follow-link") {
        (path, _) = resolve(app, &route, source).await?;
    }
    if destination != STANDARD && path.ends_with("/.") {
        // The entries then begin with the directory's name, as all others do.
        path.pop();
    }
    let response = app.client.stream(&route, &[("path", &path)]).await?;
    let is_dir = stat(response.headers())?.is_dir();
    let body = response.into_body();
    if destination == STANDARD {
        files::copy("archive", body, &mut app.terminal.out, CliError::Output).await?;
        return Ok(None);
    }
    let (to, found) = local_destination(destination)?;
    let (directory, name) = place(source, is_dir, &to, found)?;
    let missing = |_| {
        format!(
            "invalid output path: directory \"{}\" does not exist",
            directory.display()
        )
    };
    let unpacker = Unpacker {
        directory: directory
            .canonicalize()
            .map_err(missing)
            .map_err(CliError::refused)?,
        name,
        named_entries: rooted(&path).file_name().is_some(),
        keep_owners: matches.on("archive") && nix::unistd::geteuid().is_root(),
    };
    let archive = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    let archive = SyncIoBridge::new(archive);
    let done = tokio::task::spawn_blocking(move || unpacker.unpack(archive)).await;
    let done = done.unwrap_or_else(|failed| Err(failed.into()));
    done.map(Some)
        .map_err(|error| CliError::refused(error.to_string()))
}

/// The path behind symbolic links and, if it exists, whether it is a directory.
fn local_destination(path: &str) -> Result<(String, Option<bool>), CliError> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() || found.is_file() => {
            let resolved = fs::canonicalize(path).map_err(of_file(path))?;
            Ok((resolved.display().to_string(), Some(found.is_dir())))
        }
        Ok(_) => Err(CliError::refused(format!(
            "invalid output path: {path:?} must be a directory or a regular file"
        ))),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(of_file(path)(error)),
        Err(_) => match fs::read_link(path) {
            Ok(target) => local_destination(&beside(path, &target)),
            Err(_) => Ok((path.to_owned(), None)),
        },
    }
}

/// Returns the size of the files, unless the archive is only passed on.
async fn upload(
    app: &mut App,
    matches: &Matches,
    container: &str,
    source: &str,
    destination: &str,
) -> Result<Option<u64>, CliError> {
    let route = format!("/containers/{container}/archive");
    let (to, found) = resolve(app, &route, destination).await?;
    let must_be = |what| format!("destination \"{container}:{destination}\" must be {what}");
    if found.as_ref().is_some_and(PathStat::is_special) {
        return Err(CliError::refused(must_be("a directory or a regular file")));
    }
    let found = found.map(|found| found.is_dir());
    let (report, size) = mpsc::channel();
    let (directory, archive) = if source != STANDARD {
        let (path, is_dir) = local_source(source, matches.on("follow-link"))?;
        let (directory, name) = place(source, is_dir, &to, found)?;
        let archive = Chunks::write(move |out| {
            let mut packer = Packer::new(out, Owners::Kept);
            packer.add_tree(&path, &name, &Ignore::default())?;
            report.send(packer.finish()?).map_err(io::Error::other)
        });
        (directory.display().to_string(), archive)
    } else if found == Some(true) {
        (to, Chunks::read(app.terminal.take_input()))
    } else {
        return Err(CliError::refused(must_be("a directory")));
    };
    let query = [
        ("path", directory.as_str()),
        ("noOverwriteDirNonDir", "1"),
        ("copyUIDGID", matches.one("archive")),
    ];
    let client = &app.client;
    client
        .upload_stream(Method::PUT, &route, &query, archive, &[])
        .await?;
    Ok(size.try_recv().ok())
}

/// The path to read, and whether it is a directory.
fn local_source(source: &str, follow: bool) -> Result<(PathBuf, bool), CliError> {
    let failed = |error| CliError::refused(format!("lstat {source}: {}", input::reason(&error)));
    let path = if follow {
        fs::canonicalize(source).map_err(failed)?
    } else {
        source.into()
    };
    let is_dir = fs::symlink_metadata(&path).map_err(failed)?.is_dir();
    Ok((path, is_dir))
}

/// A container's path behind a symbolic link, and what is there.
async fn resolve(
    app: &App,
    route: &str,
    path: &str,
) -> Result<(String, Option<PathStat>), CliError> {
    let look = async |path: &str| match app.client.head(route, &[("path", path)]).await {
        Ok(headers) => stat(&headers).map(Some),
        // The response to HEAD has no message.
        Err(CliError::Daemon { .. }) => Ok(None),
        Err(error) => Err(error),
    };
    match look(path).await? {
        Some(link) if link.is_symlink() => {
            let target = beside(path, link.link_target.as_ref());
            let found = look(&target).await?;
            Ok((target, found))
        }
        found => Ok((path.to_owned(), found)),
    }
}

fn stat(headers: &HeaderMap) -> Result<PathStat, CliError> {
    let header = headers.get(STAT_HEADER);
    let found = header.and_then(|header| PathStat::from_header(header.as_bytes()));
    found.ok_or_else(|| CliError::refused(format!("the response has no valid {STAT_HEADER}")))
}

/// Where a symbolic link leads.
fn beside(link: &str, target: &Path) -> String {
    let directory = Path::new(link).parent().unwrap_or_else(|| Path::new("/"));
    directory.join(target).display().to_string()
}

fn rooted(path: &str) -> PathBuf {
    input::clean(&Path::new("/").join(path))
}

/// The directory into which a copy goes, and its name there. The name is empty if only a
/// directory's contents go there. `found` says whether the destination is a directory, if it exists.
fn place(
    source: &str,
    is_dir: bool,
    destination: &str,
    found: Option<bool>,
) -> Result<(PathBuf, PathBuf), CliError> {
    let last = |path: &str| {
        let last = path.trim_end_matches('/').rsplit('/').next();
        PathBuf::from(
            last.filter(|name| !matches!(*name, "." | ".."))
                .unwrap_or_default(),
        )
    };
    let names_directory = destination.ends_with('/') || destination.ends_with("/.");
    match (found, is_dir) {
        (Some(true), _) => Ok((destination.into(), last(source))),
        (Some(false), true) => Err(CliError::refused("cannot copy directory")),
        (None, false) if names_directory => Err(CliError::refused("no such directory")),
        _ => {
            let path = Path::new(".").join(destination);
            match (path.parent(), path.file_name()) {
                (Some(directory), Some(name)) => Ok((directory.to_owned(), name.into())),
                _ => Ok((destination.into(), last(source))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_goes_where_cp_puts_it() {
        let (file, directory) = (Some(false), Some(true));
        for (source, is_dir, destination, found, expected) in [
            ("a/f", false, "/d", directory, "/d f"),
            ("a/f", false, "/d/g", file, "/d g"),
            ("a/f", false, "g", None, ". g"),
            ("a/f", false, "/d/", None, "no such directory"),
            ("a/s/", true, "/d", directory, "/d s"),
            ("a/s/.", true, "/d", directory, "/d "),
            ("/", true, "/d", directory, "/d "),
            ("a/s/.", true, "/d/new/", None, "/d new"),
            ("a/s", true, "/d/g", file, "cannot copy directory"),
        ] {
            let shown = match place(source, is_dir, destination, found) {
                Ok((directory, name)) => format!("{} {}", directory.display(), name.display()),
                Err(error) => error.to_string(),
            };
            assert_eq!(shown, expected, "{source} {destination}");
        }
    }

    #[test]
    fn a_colon_names_a_container_unless_the_path_is_explicit() {
        assert_eq!(split("c:/a:b"), (Some("c"), "/a:b"));
        for local in ["./c:a", "/c:a", "file", "-"] {
            assert_eq!(split(local), (None, local));
        }
    }
}

//! The build context: a directory, an archive or a Dockerfile on standard input, or a URL.

use std::fs;
use std::io::{self, Cursor, Read, Write};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use swarm_api::dockerignore::Ignore;

use crate::archive::{Owners, Packer};
use crate::commands::files::STANDARD;
use crate::values::input::{self, MAX_TEXT};

const DOCKERFILE: &str = "Dockerfile";
const DOCKERIGNORE: &str = ".dockerignore";
/// How the URLs of archives and of Git repositories begin.
const REMOTE: [&str; 6] = [
    "http://",
    "https://",
    "git://",
    "ssh://",
    "git@",
    "github.com/",
];
/// The magic numbers of gzip, bzip2, xz and zstd, and that of tar, with their offsets.
const ARCHIVES: [(usize, &[u8]); 5] = [
    (0, b"\x1f\x8b"),
    (0, b"BZh"),
    (0, b"\xfd7zXZ\0"),
    (0, b"\x28\xb5\x2f\xfd"),
    (257, b"ustar"),
];

pub(super) struct Context {
    /// The Dockerfile's path in the context; empty for the default.
    pub(super) dockerfile: String,
    pub(super) source: Source,
}

pub(super) enum Source {
    /// The builder fetches it.
    Remote(String),
    Archive(Box<dyn Read + Send>),
    Files {
        directory: Option<PathBuf>,
        ignore: Ignore,
        /// Files that are not in the directory, by name.
        added: Vec<(String, Vec<u8>)>,
    },
}

impl Context {
    /// `file` is the value of `--file`.
    pub(super) fn new(
        argument: &str,
        file: &str,
        stdin: Box<dyn Read + Send>,
    ) -> Result<Self, String> {
        let is_remote = REMOTE.iter().any(|start| argument.starts_with(start));
        match (argument, file) {
            (STANDARD, STANDARD) => {
                Err("can't use stdin for both build context and dockerfile".into())
            }
            (STANDARD, _) => Self::of_stdin(file, stdin),
            _ if Path::new(argument).exists() => Self::of_directory(argument, file, stdin),
            (_, STANDARD) if is_remote => {
                Err("a Dockerfile on stdin cannot be used with a remote context".into())
            }
            _ if is_remote => Ok(Self {
                dockerfile: file.to_owned(),
                source: Source::Remote(argument.to_owned()),
            }),
            _ => Err(format!("path {argument:?} not found")),
        }
    }

    fn of_stdin(file: &str, mut stdin: Box<dyn Read + Send>) -> Result<Self, String> {
        let head = input::limited("stdin", (&mut stdin).take(512), MAX_TEXT)?;
        let has =
            |(at, magic): (usize, &[u8])| head.get(at..).is_some_and(|it| it.starts_with(magic));
        let is_archive = ARCHIVES.into_iter().any(has);
        let all = Cursor::new(head).chain(stdin);
        let source = if is_archive {
            Source::Archive(Box::new(all))
        } else if file.is_empty() {
            Source::Files {
                directory: None,
                ignore: Ignore::default(),
                added: vec![(DOCKERFILE.into(), input::limited("stdin", all, MAX_TEXT)?)],
            }
        } else {
            let text = "ambiguous Dockerfile source: both stdin and flag correspond to Dockerfiles";
            return Err(text.into());
        };
        let dockerfile = if is_archive { file } else { DOCKERFILE }.to_owned();
        Ok(Self { dockerfile, source })
    }

    fn of_directory(argument: &str, file: &str, stdin: impl Read) -> Result<Self, String> {
        let directory = fs::canonicalize(argument).ok().filter(|path| path.is_dir());
        let directory =
            directory.ok_or_else(|| format!("context must be a directory: {argument}"))?;
        let path = (file != STANDARD).then(|| dockerfile_path(&directory, file));
        let patterns = patterns(&directory, path.as_deref())?;
        let mut ignore =
            Ignore::parse(&patterns).map_err(|why| format!("{DOCKERIGNORE}: {why}"))?;
        let resolved = path.as_ref().and_then(|path| path.canonicalize().ok());
        let inside = resolved
            .as_ref()
            .and_then(|path| path.strip_prefix(&directory).ok());
        let mut added = Vec::new();
        // The builder needs both files. It leaves them out of the image if they are ignored.
        let dockerfile = if let Some(inside) = inside.and_then(Path::to_str) {
            ignore.keep(inside);
            ignore.keep(DOCKERIGNORE);
            inside.to_owned()
        } else {
            let content = match &path {
                Some(path) => input::bytes(path, MAX_TEXT)?,
                None => input::limited("stdin", stdin, MAX_TEXT)?,
            };
            let name = format!(".dockerfile.{:.20}", hex::encode(Sha256::digest(&content)));
            let hidden = if directory.join(DOCKERIGNORE).exists() {
                ""
            } else {
                DOCKERIGNORE
            };
            let patterns = format!("{patterns}\n{hidden}\n{name}\n");
            ignore = Ignore::parse(&format!("{patterns}{DOCKERIGNORE}"))?;
            added = vec![
                (name.clone(), content),
                (DOCKERIGNORE.into(), patterns.into()),
            ];
            name
        };
        let directory = Some(directory);
        let source = Source::Files {
            directory,
            ignore,
            added,
        };
        Ok(Self { dockerfile, source })
    }
}

fn dockerfile_path(directory: &Path, file: &str) -> PathBuf {
    let [usual, lower] = [DOCKERFILE, "dockerfile"].map(|name| directory.join(name));
    match file {
        "" if !usual.exists() && lower.exists() => lower,
        "" => usual,
        file => file.into(),
    }
}

/// The text of `NAME.dockerignore` beside the Dockerfile, or else of the context's `.dockerignore`.
fn patterns(directory: &Path, dockerfile: Option<&Path>) -> Result<String, String> {
    let own = dockerfile.map(|path| PathBuf::from(format!("{}{DOCKERIGNORE}", path.display())));
    let mut files = own.into_iter().chain([directory.join(DOCKERIGNORE)]);
    let found = files.find(|path| path.exists());
    found.map_or_else(
        || Ok(String::new()),
        |path| input::text(&path.to_string_lossy()),
    )
}

impl Source {
    /// Writes the body of the request.
    pub(super) fn write(self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Remote(_) => Ok(()),
            Self::Archive(mut archive) => io::copy(&mut archive, out).map(drop),
            Self::Files {
                directory,
                ignore,
                added,
            } => {
                let mut packer = Packer::new(out, Owners::Root);
                if let Some(directory) = directory {
                    packer.add_tree(&directory, Path::new(""), &ignore)?;
                }
                for (name, content) in added {
                    packer.add_bytes(&name, &content)?;
                }
                packer.finish().map(drop)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The Dockerfile's name, then the files that are sent.
    fn sent(argument: &str, file: &str, stdin: &[u8]) -> Result<String, String> {
        let context = Context::new(argument, file, Box::new(Cursor::new(stdin.to_vec())))?;
        let mut archive = Vec::new();
        context.source.write(&mut archive).unwrap();
        let mut archive = tar::Archive::new(&archive[..]);
        let name = |entry: tar::Entry<'_, _>| entry.path().unwrap().display().to_string();
        let names: Vec<String> = archive.entries().unwrap().flatten().map(name).collect();
        Ok(format!("{}: {}", context.dockerfile, names.join(" ")))
    }

    #[test]
    fn the_dockerfile_is_sent_wherever_it_is_and_ignored_files_are_not() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [
            (".dockerignore", "*\n!a"),
            ("Dockerfile", ""),
            ("a", ""),
            ("other", ""),
            ("other.dockerignore", "a\nother*"),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let path = directory.path().to_str().unwrap();
        let added = ".dockerfile.e3b0c44298fc1c149afb";
        for (argument, file, expected) in [
            (path, "", "Dockerfile: .dockerignore Dockerfile a"),
            (
                path,
                &format!("{path}/other"),
                "other: .dockerignore Dockerfile other",
            ),
            (path, "-", &format!("{added}: a {added} .dockerignore")),
            ("-", "", "Dockerfile: Dockerfile"),
            ("https://example.invalid/a.git#b", "f", "f: "),
        ] {
            assert_eq!(sent(argument, file, b"").unwrap(), expected);
        }
        let missing = "open /nonexistent: no such file or directory";
        assert_eq!(sent(path, "/nonexistent", b"").unwrap_err(), missing);
    }

    #[test]
    fn an_archive_on_stdin_is_passed_on() {
        let mut archive = Vec::new();
        let mut packer = Packer::new(&mut archive, Owners::Root);
        packer.add_bytes("f", b"FROM scratch").unwrap();
        packer.finish().unwrap();
        assert_eq!(sent("-", "f", &archive).unwrap(), "f: f");
        assert!(
            sent("-", "f", b"FROM scratch")
                .unwrap_err()
                .starts_with("ambiguous")
        );
    }
}

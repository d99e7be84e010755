//! A context that a client has sent. It waits in a file without a name, so that an incomplete one
//! builds nothing, and nothing is left of it after a crash.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
    path::{Component, Path},
    sync::Arc,
};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use futures::{StreamExt as _, stream};
use swarm_agent_engine_api::{FileStream, HostError};
use swarm_api::{HttpError, build::request::BuildRequest, dockerignore::Ignore};
use swarm_executor_base::sys::tar_reader::TarReader;
use tokio::{io::AsyncWriteExt as _, task::spawn_blocking};

use crate::{daemon::config::make_private_dir, node::failed, session::CHUNK_BYTES};

const IGNORE_FILE: &str = ".dockerignore";
const MAX_IGNORE_BYTES: u64 = 1 << 20;

pub(super) struct Context(Arc<File>);

/// What a context contains.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Files {
    /// It is no archive, but a Dockerfile.
    Dockerfile,
    /// It is an archive, of which the steps must not see these paths.
    Archive { hidden: Vec<String> },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Tar,
    Gzip,
    /// An archive that only BuildKit can read.
    OtherCompression,
    Text,
}

impl Context {
    pub(super) async fn receive(
        directory: &Path,
        body: &mut FileStream,
    ) -> Result<Self, HostError> {
        const STORING: &str = "cannot store the build context";
        let file = make_private_dir(directory).and_then(|()| tempfile::tempfile_in(directory));
        let mut file = tokio::fs::File::from_std(file.map_err(failed(STORING))?);
        let mut is_empty = true;
        while let Some(chunk) = body.next().await {
            let broken = |error| HttpError::invalid(format!("incomplete build context: {error}"));
            let chunk = chunk.map_err(broken)?;
            is_empty &= chunk.is_empty();
            file.write_all(&chunk).await.map_err(failed(STORING))?;
        }
        file.flush().await.map_err(failed(STORING))?;
        if is_empty {
            let text = "the build has no context: send a tar archive, or name one with \"remote\"";
            return Err(HttpError::invalid(text).into());
        }
        Ok(Self(Arc::new(file.into_std().await)))
    }

    /// Its bytes from the start.
    pub(super) fn read(&self) -> FileStream {
        let chunks = stream::try_unfold((Arc::clone(&self.0), 0), |(file, offset)| async move {
            spawn_blocking(move || {
                let mut chunk = vec![0; CHUNK_BYTES];
                let length = file.read_at(&mut chunk, offset)?;
                chunk.truncate(length);
                let next = (file, offset + length as u64);
                io::Result::Ok((length > 0).then(|| (Bytes::from(chunk), next)))
            })
            .await?
        });
        chunks.boxed()
    }

    /// Clients send the Dockerfile and `.dockerignore` even if that file excludes them. In version
    /// 1 the engine then hides them.
    pub(super) async fn files(&self, request: &BuildRequest) -> io::Result<Files> {
        let file = Arc::clone(&self.0);
        let dockerfile = request.is_classic.then(|| request.dockerfile.clone());
        let files = spawn_blocking(move || files(&file, dockerfile.as_deref())).await?;
        files.map_err(|error| io::Error::other(format!("invalid build context: {error}")))
    }
}

fn files(mut file: &File, dockerfile: Option<&str>) -> io::Result<Files> {
    file.seek(SeekFrom::Start(0))?;
    let rules = match (format(file)?, dockerfile) {
        (Format::Text, _) => return Ok(Files::Dockerfile),
        (Format::Tar, Some(_)) => ignore_file(TarReader::seeking(file))?,
        (Format::Gzip, Some(_)) => {
            let plain = MultiGzDecoder::new(BufReader::new(file));
            ignore_file(TarReader::new(plain))?
        }
        (Format::OtherCompression, _) | (_, None) => String::new(),
    };
    let rules = Ignore::parse(&rules).map_err(io::Error::other)?;
    let sent_anyway = dockerfile.into_iter().chain([IGNORE_FILE]);
    let sent_anyway = sent_anyway.map(|path| relative(Path::new(path)));
    let hidden = sent_anyway.filter(|path| rules.excludes(path)).collect();
    Ok(Files::Archive { hidden })
}

fn format(file: &File) -> io::Result<Format> {
    let mut head = [0; 512];
    let length = file.read_at(&mut head, 0)?;
    Ok(match &head[..length] {
        [0x1f, 0x8b, ..] => Format::Gzip,
        // bzip2, xz, zstd
        [b'B', b'Z', b'h', ..] | [0xfd, b'7', b'z', ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            Format::OtherCompression
        }
        // Every header of tar has padding.
        head if head.contains(&0) => Format::Tar,
        _ => Format::Text,
    })
}

/// The text of an archive's `.dockerignore`; empty if it has none.
fn ignore_file(mut archive: TarReader<impl Read>) -> io::Result<String> {
    for entry in archive.entries()? {
        let entry = entry?;
        if relative(&entry.path()?) == IGNORE_FILE {
            let mut bytes = Vec::new();
            entry.take(MAX_IGNORE_BYTES).read_to_end(&mut bytes)?;
            let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
            return Ok(text.into_owned());
        }
    }
    Ok(String::new())
}

/// A path from the root of the context, without `.` and `..`.
fn relative(path: &Path) -> String {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_string_lossy()),
            Component::ParentDir => drop(names.pop()),
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    names.join("/")
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn archive(rules: &str) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, text) in [("a/Dockerfile", "FROM a"), ("./.dockerignore", rules)] {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            let appended = archive.append_data(&mut header, name, text.as_bytes());
            appended.unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn files_of(content: &[u8], dockerfile: Option<&str>) -> io::Result<Files> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        files(&file, dockerfile)
    }

    #[test]
    fn the_dockerfile_and_the_ignore_file_are_hidden_if_that_excludes_them() {
        let hiding = |paths: &[&str]| Files::Archive {
            hidden: paths.iter().map(ToString::to_string).collect(),
        };
        let named = Some("./a/Dockerfile");
        assert_eq!(files_of(&archive("b"), named).unwrap(), hiding(&[]));
        assert_eq!(files_of(&archive("*"), None).unwrap(), hiding(&[]));
        let both = hiding(&["a/Dockerfile", ".dockerignore"]);
        assert_eq!(files_of(&archive("*"), named).unwrap(), both);
        assert_eq!(files_of(&archive("\u{feff}*\r\n"), named).unwrap(), both);
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&archive("a")).unwrap();
        let gzip = gzip.finish().unwrap();
        assert_eq!(files_of(&gzip, named).unwrap(), hiding(&["a/Dockerfile"]));
        files_of(&gzip[..30], named).unwrap_err();
        assert_eq!(files_of(b"FROM a\n", named).unwrap(), Files::Dockerfile);
    }

    #[test]
    fn a_context_with_an_oversized_tar_header_is_refused() {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::GNULongName);
        header.set_size(5 << 20);
        header.set_cksum();
        let mut content = header.as_bytes().to_vec();
        content.resize(6 << 20, b'a');
        let error = files_of(&content, Some("Dockerfile")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{error}");
    }
}

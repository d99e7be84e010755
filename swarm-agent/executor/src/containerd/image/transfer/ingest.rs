//! Writes the files of an upload into the content store, before their digests are known. A thread
//! decompresses and splits the upload.

use std::io::{self, BufReader, Read};

use containerd_client::services::v1::{WriteAction, WriteContentRequest};
use digest_io::HashReader;
use flate2::bufread::GzEncoder;
use futures::future::try_join;
use sha2::{Digest, Sha256};
use swarm_agent_images::image::archive::{File, Files, normalise};
use swarm_executor_base::sys::decompress::{Compression, decompressed};
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::tar_reader::TarReader;
use tokio::sync::mpsc;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tonic::Code;

use crate::containerd::client::Api;
use crate::{BlobInfo, ByteStream, Error};

const CHUNK_BYTES: u64 = 256 << 10;
/// Of the layers that a commit makes.
const GZIP_LEVEL: u32 = 2;
/// `blobs/sha256/DIGEST`. Anything deeper is no part of an image archive.
const MAX_DEPTH: usize = 3;

enum Piece {
    Data(Vec<u8>),
    /// After the data of a file, with its path or its diff ID.
    End(String, File),
    Link(String, String),
}

type Sink = mpsc::Sender<io::Result<Piece>>;
type Pieces = mpsc::Receiver<io::Result<Piece>>;

pub(super) fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::InvalidImage(format!("invalid archive: {reason}"))
}

impl Api {
    /// Stores each file of a tar archive.
    pub(super) async fn ingest_archive(
        &self,
        upload: ByteStream,
        lease: &str,
    ) -> Result<Files, Error> {
        let (mut pieces, mut files) = (split(upload, send_entries), Files::default());
        while let Some(piece) = pieces.recv().await {
            let added = match piece.map_err(invalid)? {
                Piece::Link(path, target) => files.add_link(&path, &target),
                first @ (Piece::Data(_) | Piece::End(..)) => {
                    let (path, file) = self.ingest(first, &mut pieces, lease).await?;
                    files.add_file(&path, file)
                }
            };
            added.map_err(invalid)?;
        }
        Ok(files)
    }

    /// Stores the whole upload, decompressed.
    pub(super) async fn ingest_file(&self, upload: ByteStream, lease: &str) -> Result<File, Error> {
        let mut pieces = split(upload, |input, sink| {
            let file = send_data(input, sink)?;
            send(sink, Piece::End(String::new(), file))
        });
        let first = next(&mut pieces).await?;
        Ok(self.ingest(first, &mut pieces, lease).await?.1)
    }

    /// Compresses a tar archive, and stores it. Returns the blob and the digest of the archive.
    pub(crate) async fn ingest_layer(
        &self,
        archive: impl Read + Send + 'static,
        lease: &str,
    ) -> Result<(BlobInfo, String), Error> {
        let mut pieces = produce(|sink| {
            let archive = BufReader::with_capacity(1 << 18, HashReader::<Sha256, _>::new(archive));
            let mut gzip = GzEncoder::new(archive, flate2::Compression::new(GZIP_LEVEL));
            let file = send_data(&mut gzip, sink)?;
            let digest = hex::encode(gzip.into_inner().into_inner().finalize());
            send(sink, Piece::End(format!("sha256:{digest}"), file))
        });
        let first = next(&mut pieces).await?;
        let (diff_id, file) = self.ingest(first, &mut pieces, lease).await?;
        Ok((file.as_layer().map_err(invalid)?, diff_id))
    }

    /// What an unfinished write has left goes with the lease.
    async fn ingest(
        &self,
        mut piece: Piece,
        pieces: &mut Pieces,
        lease: &str,
    ) -> Result<(String, File), Error> {
        let name = format!("swarm-{}", random_hex()?);
        let (requests, receiver) = mpsc::channel(1);
        let feeding = async move {
            let request = |action: WriteAction, offset: usize, data| WriteContentRequest {
                action: action.into(),
                r#ref: name.clone(),
                offset: i64::try_from(offset).unwrap_or(i64::MAX),
                data,
                ..WriteContentRequest::default()
            };
            let mut offset = 0;
            // If containerd stops reading, its response has the reason.
            while let Piece::Data(data) = piece {
                let length = data.len();
                drop(
                    requests
                        .send(request(WriteAction::Write, offset, data))
                        .await,
                );
                offset += length;
                piece = next(pieces).await?;
            }
            let Piece::End(path, file) = piece else {
                return Err(invalid("a file has no end"));
            };
            drop(
                requests
                    .send(request(WriteAction::Commit, offset, Vec::new()))
                    .await,
            );
            Ok((path, file))
        };
        let sending = async {
            match self.send(receiver, lease).await {
                Err(status) if status.code() == Code::AlreadyExists => Ok(()),
                sent => sent.map_err(self.failed("write content")),
            }
        };
        Ok(try_join(feeding, sending).await?.0)
    }
}

async fn next(pieces: &mut Pieces) -> Result<Piece, Error> {
    let piece = pieces.recv().await;
    piece
        .ok_or_else(|| invalid("it ends early"))?
        .map_err(invalid)
}

/// The thread ends with the upload, or when the receiver is dropped.
fn split(upload: ByteStream, read: fn(&mut dyn Read, &Sink) -> io::Result<()>) -> Pieces {
    let input = SyncIoBridge::new(StreamReader::new(upload));
    produce(move |sink| read(&mut decompressed(input)?, sink))
}

fn produce(work: impl FnOnce(&Sink) -> io::Result<()> + Send + 'static) -> Pieces {
    let (sink, pieces) = mpsc::channel(2);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = work(&sink) {
            drop(sink.blocking_send(Err(error)));
        }
    });
    pieces
}

fn send(sink: &Sink, piece: Piece) -> io::Result<()> {
    let sent = sink.blocking_send(Ok(piece));
    sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
}

fn send_entries(input: &mut dyn Read, sink: &Sink) -> io::Result<()> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut archive = TarReader::new(input);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = normalise(&text(&entry.path_bytes())).map_err(io::Error::other)?;
        let kind = entry.header().entry_type();
        let target = text(&entry.link_name_bytes().unwrap_or_default());
        if kind.is_symlink() {
            send(
                sink,
                Piece::Link(path.clone(), format!("{path}/../{target}")),
            )?;
        } else if kind.is_hard_link() {
            send(sink, Piece::Link(path, target))?;
        } else if (kind.is_file() || kind.is_gnu_sparse()) && path.split('/').count() <= MAX_DEPTH {
            let file = send_data(&mut entry, sink)?;
            if file.size != entry.size() {
                return Err(io::Error::other(format!("unexpected EOF in {path}")));
            }
            send(sink, Piece::End(path, file))?;
        }
    }
    // The checksum of a compression comes last.
    io::copy(archive.into_inner(), &mut io::sink()).map(drop)
}

fn send_data(input: &mut dyn Read, sink: &Sink) -> io::Result<File> {
    let (mut hash, mut size, mut compression) = (Sha256::new(), 0, None);
    loop {
        let mut chunk = Vec::new();
        if Read::take(&mut *input, CHUNK_BYTES).read_to_end(&mut chunk)? == 0 {
            return Ok(File {
                digest: format!("sha256:{}", hex::encode(hash.finalize())),
                size,
                compression,
            });
        }
        if size == 0 {
            compression = Compression::of(&chunk);
        }
        hash.update(&chunk);
        size += chunk.len() as u64;
        send(sink, Piece::Data(chunk))?;
    }
}

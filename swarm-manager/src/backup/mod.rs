//! Backups: the whole store in one sealed file (`file`); `daemon::membership` restores them. The
//! state is in plaintext only in a manager's memory; agent and command line copy sealed bytes.

pub(crate) mod file;
#[cfg(test)]
mod tests;

use futures::{Stream, StreamExt as _, stream::BoxStream};
use swarm_model::{
    autolock::SecretKey,
    error::{Code, ControlError},
    store::Store,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::clock::now;

/// A backup as it arrives.
pub(crate) type Chunks = BoxStream<'static, std::io::Result<Vec<u8>>>;

/// Chunks of a backup that may be queued between the thread that handles them and the connection.
const QUEUED_CHUNKS: usize = 2;

/// Reads the key of a request.
pub(crate) fn key_of(bytes: Vec<u8>) -> Result<SecretKey, ControlError> {
    SecretKey::from_slice(&zeroize::Zeroizing::new(bytes))
        .ok_or_else(|| ControlError::new(Code::InvalidArgument, "the key of a backup has 32 bytes"))
}

/// A backup of `store`, sealed chunk by chunk as fast as it is read.
pub(crate) fn stream(
    store: Store,
    key: SecretKey,
) -> impl Stream<Item = Result<Vec<u8>, ControlError>> {
    let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);
    let writing = tokio::task::spawn_blocking(move || {
        let send = |chunk| sender.blocking_send(chunk).map_err(std::io::Error::other);
        file::write(&store, &key, now(), send)
    });
    // Without this last item, a backup that broke off would look complete to its reader.
    let failure = futures::stream::once(writing).filter_map(|ended| async move {
        let error = ended.unwrap_or_else(|error| Err(error.into())).err()?;
        let text = format!("cannot write the backup: {error}");
        Some(Err(ControlError::new(Code::Unknown, text)))
    });
    ReceiverStream::new(chunks).map(Ok).chain(failure)
}

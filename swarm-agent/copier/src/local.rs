//! Both ends in one process.

use std::io::Write;
use std::path::Path;
use std::{io, panic, thread};

use crate::frame::Summary;
use crate::receiver::{Unsynced, receive_unsynced};
use crate::sender::{Pass, send};

/// Runs one pass between two directories of this host.
pub fn copy(
    source: &Path,
    destination: &Path,
    index_dir: &Path,
    pass: Pass,
    progress: &mut dyn FnMut(u64) -> io::Result<()>,
) -> io::Result<Summary> {
    let send = |out: &mut dyn Write| send(source, index_dir, pass, out);
    let (_, summary, unsynced) = copy_with(send, destination, progress)?;
    unsynced.sync()?;
    Ok(summary)
}

/// Receives the pass that `send` writes, and returns the results of both ends. The caller syncs it.
pub fn copy_with<T: Send>(
    send: impl FnOnce(&mut dyn Write) -> io::Result<T> + Send,
    destination: &Path,
    progress: &mut dyn FnMut(u64) -> io::Result<()>,
) -> io::Result<(T, Summary, Unsynced)> {
    let (mut input, mut out) = io::pipe()?;
    thread::scope(|scope| {
        let sender = thread::Builder::new().spawn_scoped(scope, move || send(&mut out))?;
        let received = receive_unsynced(destination, &mut input, progress);
        drop(input);
        let sent = sender.join().unwrap_or_else(|it| panic::resume_unwind(it));
        // The receiver's error includes the sender's, and explains its broken pipe.
        let (summary, unsynced) = received?;
        Ok((sent?, summary, unsynced))
    })
}

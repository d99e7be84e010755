//! Both ends in one process.

use std::path::Path;
use std::{io, panic, thread};

use crate::frame::Summary;
use crate::receiver::receive;
use crate::sender::{Pass, send};

/// Runs one pass between two directories of this host.
pub fn copy(
    source: &Path,
    destination: &Path,
    index_dir: &Path,
    pass: Pass,
    progress: &mut dyn FnMut(u64) -> io::Result<()>,
) -> io::Result<Summary> {
    let (mut input, mut out) = io::pipe()?;
    thread::scope(|scope| {
        let sending = move || send(source, index_dir, pass, &mut out);
        let sender = thread::Builder::new().spawn_scoped(scope, sending)?;
        let received = receive(destination, &mut input, progress);
        drop(input);
        let sent = sender.join().unwrap_or_else(|it| panic::resume_unwind(it));
        // The receiver's error includes the sender's, and explains its broken pipe.
        received.and(sent)
    })
}

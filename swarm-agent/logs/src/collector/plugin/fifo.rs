//! The FIFO that a plugin reads.
//!
//! It holds a single page, so it is writable only when it is empty. The writer therefore knows what
//! the plugin has read, and a plugin that dies loses nothing in the FIFO. Unlike dockerd, the writer
//! keeps no read end, so it sees that death.

use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::Mode;

use crate::stream::STALL_TIMEOUT;

/// How long after its reply to `StartLogging` a plugin may open the FIFO.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const OPEN_POLL_MILLISECONDS: u8 = 20;

/// Creates a FIFO that only root can open.
pub(super) fn create(path: &Path) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700).create(directory)?;
    }
    Ok(nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?)
}

/// Opens the write end, whether or not there is a reader.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let end = |writes: bool| {
        let flags = (OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW).bits();
        let mut options = File::options();
        options.read(!writes).write(writes).custom_flags(flags);
        options.open(path)
    };
    let _reader = end(false)?;
    let writer = end(true)?;
    // The kernel rounds it up to a page.
    fcntl(&writer, FcntlArg::F_SETPIPE_SZ(1))?;
    Ok(writer)
}

pub(super) struct Writer {
    fifo: Arc<File>,
    /// `None` once the plugin has opened its end.
    open_deadline: Option<Instant>,
    /// The bytes in the FIFO.
    unread: usize,
}

impl Writer {
    pub(super) fn new(fifo: Arc<File>) -> Self {
        Self {
            fifo,
            open_deadline: Some(Instant::now() + OPEN_TIMEOUT),
            unread: 0,
        }
    }

    /// Returns when the plugin has read all bytes from `taken` on, and advances that meanwhile.
    /// `BrokenPipe` means that it has no reader. After another error the call can be repeated.
    pub(super) fn write(&mut self, bytes: &[u8], taken: &mut usize) -> io::Result<()> {
        self.wait_for_reader()?;
        while let Some(rest @ [_, ..]) = bytes.get(*taken..) {
            if self.unread == 0 {
                self.unread = self.fifo.as_ref().write(rest)?;
            }
            let events = self.events(STALL_TIMEOUT)?;
            if events.contains(PollFlags::POLLOUT) {
                *taken += std::mem::take(&mut self.unread);
            } else if events.contains(PollFlags::POLLERR) {
                return Err(io::ErrorKind::BrokenPipe.into());
            } else {
                return Err(io::Error::other("it has stopped reading"));
            }
        }
        Ok(())
    }

    /// A write end has no event for the arrival of a reader.
    fn wait_for_reader(&mut self) -> io::Result<()> {
        while self.open_deadline.is_some_and(|end| Instant::now() < end)
            && self.events(Duration::ZERO)?.contains(PollFlags::POLLERR)
        {
            poll(&mut [], OPEN_POLL_MILLISECONDS)?;
        }
        self.open_deadline = None;
        Ok(())
    }

    fn events(&self, timeout: Duration) -> io::Result<PollFlags> {
        let mut watched = [PollFd::new(self.fifo.as_fd(), PollFlags::POLLOUT)];
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        poll(&mut watched, timeout)?;
        Ok(watched[0].revents().unwrap_or_else(PollFlags::empty))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn what_a_reader_leaves_in_the_fifo_does_not_count_as_taken() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("logging/fifo");
        create(&path).unwrap();
        let mut writer = Writer::new(Arc::new(open(&path).unwrap()));
        let page = fcntl(writer.fifo.as_ref(), FcntlArg::F_GETPIPE_SZ).unwrap();
        let page = usize::try_from(page).unwrap();
        let mut reader = File::open(path).unwrap();
        let plugin = std::thread::spawn(move || reader.read_exact(&mut vec![0; 2 * page + 1]));
        let mut taken = 0;
        let error = writer.write(&vec![1; 4 * page], &mut taken).unwrap_err();
        plugin.join().unwrap().unwrap();
        assert_eq!((error.kind(), taken), (io::ErrorKind::BrokenPipe, 2 * page));
    }
}

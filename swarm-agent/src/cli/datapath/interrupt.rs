//! Lets a command that runs until it is interrupted clean up. If a signal killed it, the programs
//! would continue to report packets.

use std::os::fd::AsFd;

use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        signal::{SigSet, Signal},
        signalfd::SignalFd,
    },
};

/// Readable after SIGINT, SIGTERM or SIGHUP.
pub(super) struct Interrupt(SignalFd);

impl Interrupt {
    /// Blocks the signals, so that they no longer end the process.
    pub(super) fn catch() -> anyhow::Result<Self> {
        let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
        signals.thread_block()?;
        Ok(Self(SignalFd::new(&signals)?))
    }

    /// Handles each record that the programs write, until a signal arrives.
    pub(super) fn follow<R: Iterator + AsFd>(
        &self,
        mut records: R,
        mut each: impl FnMut(R::Item) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        loop {
            records.by_ref().try_for_each(&mut each)?;
            let readable = |fd| PollFd::new(fd, PollFlags::POLLIN);
            let mut waiting = [readable(self.0.as_fd()), readable(records.as_fd())];
            poll(&mut waiting, PollTimeout::NONE)?;
            if waiting[0].any() == Some(true) {
                return Ok(());
            }
        }
    }

    /// Waits a second. Returns `true` as soon as a signal arrives.
    pub(super) fn within_a_second(&self) -> anyhow::Result<bool> {
        let mut waiting = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
        match poll(&mut waiting, PollTimeout::from(1000_u16)) {
            Ok(0) | Err(Errno::EINTR) => Ok(false),
            Ok(_signal) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}

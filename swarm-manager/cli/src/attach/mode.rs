//! Modes of the terminal on standard input.

use std::io::stdin;

use nix::sys::termios::{LocalFlags, SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

/// A changed mode. The former one comes back when this is dropped.
#[derive(Debug)]
pub(crate) struct InputMode(Option<Termios>);

impl InputMode {
    /// What is typed is not shown.
    pub(crate) fn hidden() -> Self {
        Self::change(|mode| mode.local_flags.remove(LocalFlags::ECHO))
    }

    /// Each key is read at once and as it is, also Ctrl-C: the container's terminal interprets it.
    pub(super) fn raw() -> Self {
        Self::change(cfmakeraw)
    }

    fn change(change: fn(&mut Termios)) -> Self {
        let Ok(before) = tcgetattr(stdin()) else {
            return Self(None);
        };
        let mut mode = before.clone();
        change(&mut mode);
        let changed = tcsetattr(stdin(), SetArg::TCSANOW, &mode).is_ok();
        Self(changed.then_some(before))
    }
}

impl Drop for InputMode {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            // This fails only when the terminal is closed.
            tcsetattr(stdin(), SetArg::TCSANOW, before).unwrap_or_default();
        }
    }
}

//! A terminal for a client, with the test as its user.

use std::{
    fs::File,
    io::{BufReader, Read as _, Write as _},
    os::fd::OwnedFd,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
};

use anyhow::ensure;
use nix::pty::openpty;
use swarm_testkit::wait;

use crate::CONVERGE_TIMEOUT;

#[derive(Debug)]
pub struct Pty {
    slave: OwnedFd,
    keyboard: File,
    output: mpsc::Receiver<u8>,
    screen: String,
}

impl Pty {
    /// A terminal of 30 rows and 100 columns.
    pub fn open() -> anyhow::Result<Self> {
        let pty = openpty(None, None)?;
        let keyboard = File::from(pty.master);
        let bytes = BufReader::new(keyboard.try_clone()?).bytes();
        let (shown, output) = mpsc::channel();
        thread::spawn(move || {
            bytes
                .map_while(Result::ok)
                .try_for_each(|it| shown.send(it))
        });
        let pty = Self {
            slave: pty.slave,
            keyboard,
            output,
            screen: String::new(),
        };
        pty.stty(&["rows", "30", "cols", "100"])?;
        Ok(pty)
    }

    pub fn stty(&self, words: &[&str]) -> anyhow::Result<String> {
        let mut stty = Command::new("stty");
        let output = stty.args(words).stdin(self.slave.try_clone()?).output()?;
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Whether keys reach the client as they are typed.
    pub fn is_raw(&self) -> bool {
        self.stty(&[]).is_ok_and(|mode| mode.contains("-icanon"))
    }

    /// Starts a client on this terminal, with a pipe for its errors, and waits for raw mode.
    pub fn spawn(&self, client: &mut Command) -> anyhow::Result<Child> {
        client
            .stdin(self.slave.try_clone()?)
            .stdout(self.slave.try_clone()?);
        let child = client.stderr(Stdio::piped()).spawn()?;
        wait::until_true("raw mode", CONVERGE_TIMEOUT, || self.is_raw())?;
        Ok(child)
    }

    pub fn press(&mut self, keys: &str) -> anyhow::Result<()> {
        Ok(self.keyboard.write_all(keys.as_bytes())?)
    }

    /// Presses `keys` until the terminal shows `text`, and clears it.
    pub fn until_shown(&mut self, keys: &str, text: &str) -> anyhow::Result<()> {
        wait::until(text, CONVERGE_TIMEOUT, || {
            self.screen.extend(self.output.try_iter().map(char::from));
            if !self.screen.contains(text) {
                self.press(keys)?;
            }
            ensure!(self.screen.contains(text), "{}", self.screen);
            self.screen.clear();
            Ok(())
        })
    }
}

//! A process that writes to a file, and is killed when its value is dropped.

use std::{
    fs::File,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

#[derive(Debug)]
pub(crate) struct Background {
    pub(crate) process: Child,
    pub(crate) output: PathBuf,
}

impl Background {
    pub(crate) fn start(command: &mut Command, output: PathBuf) -> Self {
        let file = File::create(&output).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap());
        let process = command.stderr(file).spawn().unwrap();
        Self { process, output }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

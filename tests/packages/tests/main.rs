//! The packages that `cargo xtask test` has made, installed by dpkg, rpm and `install.sh` into
//! throw-away roots. What systemd makes of their calls is tested in virtual machines.

mod contents;
mod docker;
mod root;
mod scripts;

use std::process::Command;

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}\n{text}{errors}");
    text
}

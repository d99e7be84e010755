//! `--secret-env NAME=... -- COMMAND [ARGUMENT...]`: sets these variables from a file, and executes the
//! command in its own place. `src/oci/secret_env.rs` writes the file and the arguments.

use std::{
    ffi::{OsStr, OsString},
    fs,
    io::ErrorKind,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    process::{Command, exit},
};

const FILE: &str = "/.swarm-env";

pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ! {
    let names: Vec<OsString> = arguments.by_ref().take_while(|it| it != "--").collect();
    let program = arguments.next().unwrap_or_default();
    let entries = match fs::read(FILE) {
        Ok(entries) => entries,
        // Another user than the container's gets none of the variables.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
        Err(error) => {
            eprintln!("cannot read the variables with secrets: {FILE}: {error}");
            exit(126);
        }
    };
    let mut command = Command::new(&program);
    for prefix in names.iter().map(|name| name.as_bytes()) {
        let name = OsStr::from_bytes(prefix.strip_suffix(b"=").unwrap_or(prefix));
        let mut all = entries.split(|byte| *byte == 0);
        match all.find_map(|entry| entry.strip_prefix(prefix)) {
            Some(value) => command.env(name, OsStr::from_bytes(value)),
            None => command.env_remove(name),
        };
    }
    crate::cannot_run(&program, &command.args(arguments).exec())
}

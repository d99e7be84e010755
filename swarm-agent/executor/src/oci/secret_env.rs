//! Variables with secrets. containerd stores the runtime specification, so their values are in a file
//! on the container's tmpfs. Every process starts through `init/secret_env.rs`, which reads that file:
//!
//! ```text
//! /.swarm-init --secret-env NAME= OTHER= -- COMMAND [ARGUMENT...]
//! ```

use std::path::Path;

use oci_spec::runtime::Spec;
use swarm_model::types::FileData;

use super::mounts::bind;
use crate::spec::ContainerFile;

/// Both are in the root directory, which no mount of the user covers.
const LAUNCHER: &str = "/.swarm-init";
pub(crate) const FILE: &str = "/.swarm-env";
const MODE: &str = "--secret-env";

/// The file with the entries, each ended by NUL. Its owner is to be the container's user.
pub(crate) fn file(entries: &[FileData]) -> ContainerFile {
    let ended = entries.iter().flat_map(|it| it.bytes().iter().chain(&[0]));
    ContainerFile {
        target: FILE.to_owned(),
        data: ended.copied().collect::<Vec<u8>>().into(),
        mode: 0o400,
        ..ContainerFile::default()
    }
}

/// Has the container's command start through the built-in init, which is at `binary` on the host.
pub(crate) fn apply(document: &mut Spec, entries: &[FileData], binary: &Path) {
    let names = entries.iter().filter_map(|entry| {
        let name = entry.bytes().split_inclusive(|byte| *byte == b'=').next()?;
        Some(String::from_utf8_lossy(name).into_owned())
    });
    if let Some(process) = document.process_mut() {
        let args = launch(names, process.args().as_deref().unwrap_or_default());
        process.set_args(Some(args));
    }
    let mounts = document.mounts_mut().get_or_insert_default();
    mounts.push(bind(binary, LAUNCHER, &["bind", "ro"]));
}

fn launch(names: impl Iterator<Item = String>, command: &[String]) -> Vec<String> {
    let start = [LAUNCHER, MODE].map(String::from).into_iter().chain(names);
    let command = command.iter().cloned();
    start.chain(["--".to_owned()]).chain(command).collect()
}

/// The names, each with its `=`, and the command of arguments that start through the launcher.
pub(crate) fn split(args: &[String]) -> Option<(&[String], &[String])> {
    let rest = args.get(2..).filter(|_| args[..2] == [LAUNCHER, MODE])?;
    let (names, command) = rest.split_at(rest.iter().position(|it| it == "--")?);
    Some((names, &command[1..]))
}

/// The arguments of a command in a container that was started with `own`. The command's `env` wins.
pub(crate) fn exec_args(own: &[String], command: &[String], env: &[String]) -> Vec<String> {
    let Some((names, _)) = split(own) else {
        return command.to_vec();
    };
    let is_given = |name: &str| env.iter().any(|it| format!("{it}=").starts_with(name));
    launch(names.iter().filter(|it| !is_given(it)).cloned(), command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::strings;

    #[test]
    fn an_exec_gets_the_variables_that_it_does_not_set_or_remove() {
        let own = strings(&[LAUNCHER, MODE, "A=", "AB=", "C=", "--", "app", "--"]);
        let command = strings(&["env", "--"]);
        assert_eq!(
            exec_args(&own, &command, &strings(&["A=1", "C"])),
            [LAUNCHER, MODE, "AB=", "--", "env", "--"]
        );
        for plain in [&["app"][..], &["app", MODE, "A=", "--", "x"]] {
            assert_eq!(exec_args(&strings(plain), &command, &[]), command);
        }
    }
}

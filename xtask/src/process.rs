//! Child processes. Every child gets a `PATH` with cargo's tools, the project's tools and the
//! system's administrative binaries, because root's `PATH` under `su` or in a minimal container
//! lacks some of them.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    panic,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    thread::ScopedJoinHandle,
};

use anyhow::{Context as _, bail};

use crate::workspace;

/// A command in the workspace's root with the search path of [`search_path`].
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(workspace::root())
        .env("PATH", search_path());
    command
}

/// Cargo, as rustup or the system gives it.
pub(crate) fn cargo() -> Command {
    let mut cargo = command("cargo");
    for (name, _) in env::vars_os().filter(|(name, _)| describes_xtask(name)) {
        cargo.env_remove(name);
    }
    cargo
}

/// A command of cargo that cross-compiles for the lints and tests.
pub(crate) fn cargo_for_arm64(verb: &str) -> Command {
    let mut cargo = cargo();
    cargo
        .args([verb, "--target", workspace::ARM64_TARGET])
        .env(
            "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER",
            "aarch64-linux-gnu-gcc",
        )
        // ring's inner loops are assembly.
        .env("CFLAGS_aarch64_unknown_linux_gnu", "-O0");
    cargo
}

/// Whether a variable is one by which `cargo run` tells xtask about its own package. The build
/// script of `ring` runs again when these change: TLS and gRPC would be rebuilt whenever `cargo
/// xtask` and plain `cargo` take turns.
fn describes_xtask(variable: &OsStr) -> bool {
    let name = variable.to_string_lossy();
    name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
}

/// Runs to the end with the terminal attached; a failure names the command.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = status(command)?;
    if !status.success() {
        bail!("{} ({status})", shown(command));
    }
    Ok(())
}

/// Waits for a thread, and goes on with its panic if it had one.
pub(crate) fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panicked| panic::resume_unwind(panicked))
}

/// Runs to the end with the terminal attached and gives how it ended.
pub(crate) fn status(command: &mut Command) -> anyhow::Result<ExitStatus> {
    command
        .status()
        .with_context(|| format!("cannot start {}", shown(command)))
}

/// Runs to the end, quietly; the output comes back, and with a failure it is in the error.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {}", shown(command)))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("{} ({})\n{text}{errors}", shown(command), output.status);
    }
    Ok(text)
}

/// Runs to the end with its messages on the terminal, and gives its standard output.
pub(crate) fn output_with_progress(command: &mut Command) -> anyhow::Result<String> {
    output(command.stderr(Stdio::inherit()))
}

/// Replaces this process by the command: signals from the terminal then reach it and nothing in
/// between.
pub(crate) fn exec(command: &mut Command) -> anyhow::Error {
    let error = command.exec();
    anyhow::Error::new(error).context(format!("cannot start {}", shown(command)))
}

/// Where a binary is on [`search_path`], if anywhere.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    find_in(env::split_paths(&search_path()), program)
}

fn find_in(directories: impl Iterator<Item = PathBuf>, program: &str) -> Option<PathBuf> {
    directories
        .map(|directory| directory.join(program))
        .find(|path| is_executable(path))
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

/// The project's tools, whose versions are pinned, then the caller's `PATH`, cargo's tools and the
/// system's.
pub(crate) fn search_path() -> OsString {
    let given = env::var_os("PATH").unwrap_or_default();
    let mut directories = vec![workspace::tools().join("bin")];
    directories.extend(env::split_paths(&given));
    let cargo_home = env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| env::var_os("HOME").map(|home| Path::new(&home).join(".cargo")));
    let more = cargo_home
        .map(|home| home.join("bin"))
        .into_iter()
        .chain([PathBuf::from("/usr/sbin"), PathBuf::from("/sbin")]);
    for directory in more {
        if !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    env::join_paths(directories).unwrap_or(given)
}

/// The command as one would type it.
pub(crate) fn shown(command: &Command) -> String {
    let words = [command.get_program()]
        .into_iter()
        .chain(command.get_args());
    words
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_is_found_in_the_first_directory_that_has_it_as_an_executable() {
        let directories = || {
            ["/nonexistent", "/bin", "/usr/bin"]
                .into_iter()
                .map(PathBuf::from)
        };
        assert_eq!(find_in(directories(), "sh"), Some(PathBuf::from("/bin/sh")));
        assert_eq!(find_in(directories(), "no-such-program"), None);
        assert_eq!(
            find_in([PathBuf::from("/etc")].into_iter(), "passwd"),
            None,
            "not executable"
        );
    }

    #[test]
    fn only_the_description_of_the_package_is_kept_from_cargo() {
        let given = [
            "CARGO_PKG_NAME",
            "CARGO_MANIFEST_DIR",
            "CARGO_HOME",
            "CARGO_INCREMENTAL",
        ];
        let kept = given.map(|name| !describes_xtask(OsStr::new(name)));
        assert_eq!(kept, [false, false, true, true]);
    }

    #[test]
    fn administrative_binaries_are_on_the_search_path() {
        let directories: Vec<PathBuf> = env::split_paths(&search_path()).collect();
        assert!(directories.contains(&PathBuf::from("/usr/sbin")));
        assert!(directories.contains(&workspace::tools().join("bin")));
    }
}

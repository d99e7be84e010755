//! One pass over the workspace for three checks: clippy, the links in the documentation, and the
//! types for arm64, where `c_char` is unsigned and system calls differ. `cargo clippy`, `cargo doc`
//! and `cargo check --target` would each read every crate again. Build scripts run, so ring's C and
//! the containers' init are really compiled for arm64.
//!
//! Cargo calls this binary instead of `rustc`, as `RUSTC_WORKSPACE_WRAPPER` asks it to.

use std::{
    env,
    ffi::OsString,
    path::Path,
    process::{Command, ExitCode, ExitStatus, Stdio},
};

use anyhow::Context as _;

use crate::process;

fn cargo_check() -> anyhow::Result<Command> {
    let this = env::current_exe().context("xtask does not find its own binary")?;
    let mut cargo = process::cargo_for_arm64("check");
    cargo
        .arg("--workspace")
        .env("RUSTC_WORKSPACE_WRAPPER", this);
    Ok(cargo)
}

/// Checks every target and shows the warnings. Returns whether there are none.
pub(super) fn is_clean() -> anyhow::Result<bool> {
    let mut is_clean = true;
    // `--all-targets` leaves out the integration tests that have `test = false`.
    for targets in ["--all-targets", "--test=*"] {
        if !process::status(cargo_check()?.arg(targets))?.success() {
            return Ok(false);
        }
        let messages = process::output(cargo_check()?.args([targets, "--message-format=json"]))?;
        is_clean &= !messages.lines().any(is_finding);
    }
    Ok(is_clean)
}

/// Whether cargo's message is about the source: cargo repeats these for crates that it finds
/// compiled.
fn is_finding(message: &str) -> bool {
    message.starts_with(r#"{"reason":"compiler-message""#)
}

/// What cargo asks of the compiler, if it called this binary as one: the path of `rustc` and its
/// arguments.
pub(crate) fn invocation() -> Option<Vec<OsString>> {
    let words: Vec<OsString> = env::args_os().skip(1).collect();
    let program = Path::new(words.first()?).file_name()?;
    (program == "rustc").then_some(words)
}

/// A denied lint is a warning, so that the crates above are checked too. A warning fails the check.
const NEVER_STOP: [&str; 2] = ["--cap-lints", "warn"];

/// Compiles a crate as asked, then reads its documentation.
pub(crate) fn run(words: &[OsString]) -> anyhow::Result<ExitCode> {
    let mut clippy = Command::new("clippy-driver");
    let compiled = process::status(clippy.args(words).args(NEVER_STOP))?;
    if !compiled.success() {
        return Ok(code(compiled));
    }
    let words: Option<Vec<&str>> = words.iter().skip(1).map(|word| word.to_str()).collect();
    let Some(arguments) = words.as_deref().and_then(documentation) else {
        return Ok(ExitCode::SUCCESS);
    };
    let mut rustdoc = Command::new("rustdoc");
    rustdoc
        .args(arguments)
        .args(NEVER_STOP)
        .args(["--document-private-items", "-Zunstable-options", "--check"])
        // Only an unstable option checks without writing pages.
        .env("RUSTC_BOOTSTRAP", "1")
        .stdout(Stdio::null());
    process::status(&mut rustdoc).map(code)
}

fn code(status: ExitStatus) -> ExitCode {
    status
        .code()
        .and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from)
}

/// The arguments of `rustdoc` for a crate that `rustc` has compiled with these; `None` for a crate
/// whose documentation is never read: build scripts and tests.
fn documentation(words: &[&str]) -> Option<Vec<String>> {
    let mut paths = words.iter().map(Path::new);
    let source = paths.find(|path| path.extension().is_some_and(|extension| extension == "rs"))?;
    let is_in_src = source.components().any(|part| part.as_os_str() == "src");
    if !is_in_src || words.contains(&"--test") {
        return None;
    }
    let mut arguments = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match *word {
            // How and where to write code.
            "--out-dir" | "-C" => drop(words.next()),
            other if other.starts_with("--emit") => {}
            other => arguments.push(other.to_owned()),
        }
    }
    Some(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &str) -> Option<String> {
        let words: Vec<&str> = line.split(' ').collect();
        documentation(&words).map(|arguments| arguments.join(" "))
    }

    #[test]
    fn libraries_and_binaries_are_read_once_and_tests_never() {
        let read = |line: &str| arguments(line).is_some();
        assert!(read("--crate-name a a/src/lib.rs"));
        assert!(!read("--crate-name a a/src/lib.rs --test"));
        assert!(read("--crate-name a a/src/bin/b/main.rs"));
        assert!(!read("--crate-name a a/src/main.rs --test"));
        assert!(!read("--crate-name a a/tests/main.rs --test"));
        assert!(!read("--crate-name build_script_build a/build.rs"));
        assert!(!read("-vV"));
    }

    #[test]
    fn the_documentation_is_read_with_what_the_code_sees() {
        let rustc = "--crate-name a src/lib.rs --emit=link -C opt-level=1 --cfg b --out-dir target --extern c=c.rmeta";
        assert_eq!(
            arguments(rustc).as_deref(),
            Some("--crate-name a src/lib.rs --cfg b --extern c=c.rmeta")
        );
    }

    #[test]
    fn warnings_are_findings_and_compiled_crates_are_not() {
        assert!(is_finding(
            r#"{"reason":"compiler-message","package_id":"a"}"#
        ));
        assert!(!is_finding(r#"{"reason":"compiler-artifact"}"#));
    }
}

//! How the demonstration looks: a heading per act, and each command as typed on its machine,
//! followed by what it printed.

use std::{
    io::{IsTerminal as _, stdout},
    path::PathBuf,
    process::Command,
};

use anyhow::{Context as _, bail};
use swarm_testkit::lab::Host;

/// A heading.
pub(crate) fn act(text: &str) {
    println!("\n{}", bold(&format!("── {text} ──")));
}

/// A remark.
pub(crate) fn say(text: &str) {
    println!("{text}");
}

/// Shows a command as typed on `machine` and has a shell run it, with the terminal attached.
pub(crate) fn show(machine: &str, typed: &str, shell: &mut Command) -> anyhow::Result<()> {
    prompt(machine, typed);
    let status = shell
        .args(["-c", typed])
        .status()
        .with_context(|| format!("cannot start {typed}"))?;
    if !status.success() {
        bail!("on {machine}: {typed} ({status})");
    }
    Ok(())
}

/// Shows and runs our command line on a host.
pub(crate) fn typed(host: &Host, arguments: &str) -> anyhow::Result<()> {
    show(
        host.name(),
        &format!("swarm-manager {arguments}"),
        &mut shell(host),
    )
}

/// A shell on a host, in which `swarm-manager` is the lab's.
pub(crate) fn shell(host: &Host) -> Command {
    let manager = PathBuf::from(host.swarm_command().get_program());
    let mut path = manager.with_file_name("").into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut shell = host.netns().command("sh");
    shell
        .env("PATH", path)
        .env("SWARM_HOST", format!("unix://{}", host.socket().display()));
    shell
}

pub(crate) fn prompt(machine: &str, typed: &str) {
    println!("{} {}", bold(&format!("{machine} $")), bold(typed));
}

fn bold(text: &str) -> String {
    if stdout().is_terminal() {
        format!("\x1b[1m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}

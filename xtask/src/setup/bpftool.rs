//! bpftool, with which the demo and the debugging guide show maps and programs.

use std::fs;

use anyhow::Context as _;

use super::apt;
use crate::{process, workspace};

pub(super) fn ensure() -> anyhow::Result<()> {
    if works() {
        return Ok(());
    }
    println!("installing bpftool, for looking at the eBPF maps");
    if apt::install(&["bpftool"]).is_ok() && works() {
        return Ok(());
    }
    from_kernel_tools().context("cannot install bpftool: install it, and run this again")
}

fn works() -> bool {
    process::output(process::command("bpftool").arg("version")).is_ok()
}

/// Ubuntu's `bpftool` is a script that fails without the tools of the running kernel. Those of any
/// kernel do.
fn from_kernel_tools() -> anyhow::Result<()> {
    apt::install(&["linux-tools-generic"])?;
    let kernels = fs::read_dir("/usr/lib/linux-tools")?.flatten();
    let binaries = kernels.map(|kernel| kernel.path().join("bpftool"));
    let binary = binaries.filter(|path| path.exists()).max();
    fs::copy(
        binary.context("linux-tools has none")?,
        workspace::tool("bpftool")?,
    )?;
    Ok(())
}

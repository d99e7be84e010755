//! bpftool prints maps and eBPF programs for people. Nothing depends on it, so set-up goes on where
//! it cannot be installed. The version of the backports suite is preferred: from 7.2 on bpftool
//! shows where tcx programs are attached.

use anyhow::Context as _;

use super::debian::{self, PrivateSource};
use crate::process;

pub(super) fn ensure() -> anyhow::Result<()> {
    if process::find("bpftool").is_some() || super::require_debian().is_err() {
        return Ok(());
    }
    super::require_root()?;
    println!("installing bpftool (to look at the maps and eBPF programs)");
    if let Err(reason) = from_backports().or_else(|_| debian::install_plain("bpftool")) {
        println!(
            "bpftool could not be installed; only people who look at maps need it: {reason:#}"
        );
    }
    Ok(())
}

fn from_backports() -> anyhow::Result<()> {
    let codename = debian::codename()?;
    let source = PrivateSource::open(&format!("{codename}-backports"))?;
    let versions = source.versions("bpftool")?;
    source.install(
        "bpftool",
        versions.first().context("no bpftool in backports")?,
    )
}

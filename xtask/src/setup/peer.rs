//! The dockerd beside which the benchmarks measure, and the containerd of both engines.

use std::{fs, path::PathBuf};

use super::apt::{self, PrivateSource};
use crate::workspace;

/// The first suite with dockerd 28.5. Its binaries run with the C library of Debian 12.
const SUITE: &str = "forky";
const CONTAINERD: [&str; 3] = ["containerd", "containerd-shim-runc-v2", "ctr"];

#[derive(Debug)]
pub(crate) struct Peer {
    /// Its containerd is beside it.
    pub(crate) dockerd: PathBuf,
    /// Has a copy of that containerd for our engine, so that the two share no pages.
    pub(crate) containerd_directory: PathBuf,
}

pub(crate) fn ensure() -> anyhow::Result<Peer> {
    apt::ensure("iptables", "iptables")?;
    let root = workspace::tools().join(format!("docker-{SUITE}"));
    if !root.exists() {
        println!("fetching dockerd and containerd of {SUITE} into target/tools");
        let unfinished = root.with_extension("new");
        let packages = ["docker.io", "containerd"].map(str::to_owned);
        PrivateSource::open(SUITE)?.unpack_all(packages.into(), &unfinished)?;
        for name in CONTAINERD {
            let [from, to] = ["usr/bin", "usr/sbin"].map(|it| unfinished.join(it).join(name));
            fs::copy(from, to)?;
        }
        fs::rename(unfinished, &root)?;
    }
    Ok(Peer {
        dockerd: root.join("usr/sbin/dockerd"),
        containerd_directory: root.join("usr/bin"),
    })
}

//! Paths of the checkout, its target directory and what is built there.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

/// The target triple of the eBPF object.
pub(crate) const EBPF_TARGET: &str = "bpfel-unknown-none";

/// The target triple of the other architecture that has packages.
pub(crate) const ARM64_TARGET: &str = "aarch64-unknown-linux-gnu";

/// The root of the checkout.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("xtask is a directory of the workspace")
}

/// Cargo's target directory, honouring `CARGO_TARGET_DIR`.
pub(crate) fn target() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| root().join("target"), |given| root().join(given))
}

/// Where the eBPF programs are built.
pub(crate) fn ebpf_directory() -> PathBuf {
    target().join("ebpf")
}

/// Tools that are kept beside the build instead of being installed on the machine.
pub(crate) fn tools() -> PathBuf {
    target().join("tools")
}

/// Where such a tool is on the search path. Its directory is made.
pub(crate) fn tool(name: &str) -> io::Result<PathBuf> {
    let directory = tools().join("bin");
    fs::create_dir_all(&directory)?;
    Ok(directory.join(name))
}

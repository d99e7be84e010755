//! `cargo xtask setup`: installs what is missing on a Debian machine to build and run everything,
//! and names it. The machine's own package sources are never changed.

mod bpf_linker;
mod bpftool;
pub(crate) mod debian;
mod python;
mod rust_src;
pub(crate) mod third_party;

use std::{fs, process::Command, thread};

use anyhow::bail;

use crate::process;

pub(crate) fn run() -> anyhow::Result<()> {
    // Whatever cargo installs is linked by the C compiler.
    if process::find("cc").is_none() {
        system_packages()?;
    }
    let is_new = process::find("bpf-linker").is_none();
    thread::scope(|scope| {
        // Set-up waits for downloads. Meanwhile the CPUs compile the libraries that every binary
        // needs.
        let libraries = is_new.then(|| scope.spawn(compile_libraries));
        let linker = scope.spawn(bpf_linker::ensure);
        let others = system_packages()
            .and_then(|()| rust_src::ensure())
            .and_then(|()| bpftool::ensure())
            .and_then(|()| third_party::ensure())
            .and_then(|()| python::ensure());
        let libraries = libraries.map_or(Ok(()), process::joined);
        others.and_then(|()| process::joined(linker)).and(libraries)
    })
}

fn compile_libraries() -> anyhow::Result<()> {
    let package = ["build", "--quiet", "--package", "workspace-hack"];
    process::run(process::cargo().args(package))
}

fn system_packages() -> anyhow::Result<()> {
    let packages = debian::missing();
    if packages.is_empty() {
        return Ok(());
    }
    require_root()?;
    require_debian()?;
    debian::install(&packages)
}

/// Hosts are network namespaces and their data path is eBPF: only root makes either.
pub(crate) fn require_root() -> anyhow::Result<()> {
    let uid = process::output(Command::new("id").arg("-u"))?;
    if uid.trim() != "0" {
        bail!("this needs root: it installs packages, makes network namespaces and loads eBPF");
    }
    Ok(())
}

fn require_debian() -> anyhow::Result<()> {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    if !is_debian(&release) || process::find("apt-get").is_none() {
        bail!(
            "set-up knows Debian's packages only; on another system install by hand: {}",
            debian::all_names().join(" ")
        );
    }
    Ok(())
}

/// Whether an `os-release` file names Debian or something built from it.
fn is_debian(os_release: &str) -> bool {
    os_release
        .lines()
        .filter_map(|line| {
            line.strip_prefix("ID=")
                .or_else(|| line.strip_prefix("ID_LIKE="))
        })
        .flat_map(|value| value.trim_matches('"').split_whitespace())
        .any(|id| id == "debian")
}

#[cfg(test)]
mod tests {
    use super::is_debian;

    #[test]
    fn debian_and_its_descendants_are_recognised() {
        assert!(is_debian("NAME=x\nID=debian\n"));
        assert!(is_debian("ID=ubuntu\nID_LIKE=debian\n"));
        assert!(is_debian("ID=mint\nID_LIKE=\"ubuntu debian\"\n"));
        assert!(!is_debian("ID=fedora\nID_LIKE=\"rhel\"\nDEBIAN=debian\n"));
        assert!(!is_debian(""));
    }
}

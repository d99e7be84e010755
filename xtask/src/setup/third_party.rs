//! Third-party binaries that tests use: Docker's own client with buildx and Compose, dockerd for
//! its BuildKit, etcd, Prometheus and Traefik. They are taken out of their packages and kept below
//! `target/`; nothing of them is installed on the machine.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::debian::PrivateSource;
use crate::{
    process::{self, command},
    workspace,
};

/// Debian's packages, with the binaries that are taken out of them.
const DEBIAN: [(&str, &[&str]); 3] = [
    ("docker.io", &["docker"]),
    ("etcd-server", &["etcd"]),
    ("prometheus", &["prometheus", "promtool"]),
];

/// Packages of Debian's unstable suite, because Debian 12 has no buildx, no Compose v2 and no
/// dockerd that builds into containerd: (package, its binary, the name under which that is kept).
const SID: [(&str, &str, &str); 4] = [
    ("docker.io", "usr/sbin/dockerd", "dockerd-sid"),
    ("docker-cli", "usr/bin/docker", "docker-sid"),
    (
        "docker-buildx",
        "usr/libexec/docker/cli-plugins/docker-buildx",
        "buildx-sid",
    ),
    (
        "docker-compose",
        "usr/libexec/docker/cli-plugins/docker-compose",
        "compose-sid",
    ),
];

/// What dockerd needs of the machine: packages, and a file of each.
const NEEDED_BY_DOCKERD: [(&str, &str); 2] = [
    ("iptables", "/usr/sbin/iptables"),
    ("libdevmapper1.02.1", "/usr/share/doc/libdevmapper1.02.1"),
];

pub(super) fn ensure() -> anyhow::Result<()> {
    if super::require_debian().is_err() {
        return Ok(());
    }
    ensure_nginx()?;
    ensure_avahi()?;
    ensure_dockerd()?;
    let missing = |program: &str| process::find(program).is_none();
    let lacks = |programs: &[&str]| programs.iter().any(|program| missing(program));
    let debian: Vec<_> = DEBIAN.iter().filter(|row| lacks(row.1)).collect();
    if !debian.is_empty() {
        super::debian::update()?;
    }
    for (package, programs) in debian {
        take(programs, "usr/bin", |directory| {
            super::debian::unpack(package, directory)
        })?;
    }
    ensure_from_sid()?;
    if !missing("traefik") {
        return Ok(());
    }
    if missing("micromamba") {
        println!(
            "traefik is not here, and Debian has no package of it: one test needs it. With micromamba here, set-up fetches it."
        );
        return Ok(());
    }
    take(&["traefik"], "bin", |directory| {
        let mut create = command("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge"]);
        process::output(create.arg("--prefix").arg(directory).arg("traefik")).map(drop)
    })
}

fn ensure_from_sid() -> anyhow::Result<()> {
    let missing = SID.iter().filter(|row| process::find(row.2).is_none());
    let missing: Vec<_> = missing.collect();
    if missing.is_empty() {
        return Ok(());
    }
    let source = PrivateSource::open("sid")?;
    let directory = workspace::tools().join("unpacked-sid");
    let kept = workspace::tools().join("bin");
    fs::create_dir_all(&kept)?;
    for (package, binary, name) in missing {
        println!("fetching {package} from sid (for tests; kept under target/tools)");
        let version = source.versions(package)?.into_iter().next();
        let version = version.with_context(|| format!("sid has no package {package}"))?;
        source.unpack(package, &version, &directory)?;
        fs::rename(directory.join(binary), kept.join(name))
            .with_context(|| format!("{package} {version} has no {binary}"))?;
    }
    Ok(fs::remove_dir_all(&directory)?)
}

/// The binary of `dockerd`, a peer in benchmarks and the source of imports.
pub(crate) fn ensure_dockerd() -> anyhow::Result<PathBuf> {
    let kept = workspace::tools().join("bin/dockerd");
    if kept.exists() {
        return Ok(kept);
    }
    super::require_debian()?;
    for (package, path) in NEEDED_BY_DOCKERD {
        if !Path::new(path).exists() {
            println!("installing {package}, which dockerd needs");
            super::debian::install_plain(package)?;
        }
    }
    super::debian::update()?;
    take(&["dockerd"], "usr/sbin", |directory| {
        super::debian::unpack("docker.io", directory)
    })?;
    Ok(kept)
}

/// Avahi's daemon, for a test of multicast. Its package would announce this machine from the next
/// boot on.
fn ensure_avahi() -> anyhow::Result<()> {
    if process::find("avahi-daemon").is_some() {
        return Ok(());
    }
    super::debian::update()?;
    for library in ["libavahi-core7", "libdaemon0", "libdbus-1-3", "libexpat1"] {
        super::debian::install_plain(library)?;
    }
    take(&["avahi-daemon"], "usr/sbin", |directory| {
        super::debian::unpack("avahi-daemon", directory)
    })
}

/// nginx, for a test and a benchmark. Its package would enable a web server on port 80 for the next boot.
fn ensure_nginx() -> anyhow::Result<()> {
    if process::find("nginx").is_some() {
        return Ok(());
    }
    super::require_debian()?;
    super::debian::update()?;
    take(&["nginx"], "usr/sbin", |directory| {
        super::debian::unpack("nginx", directory)
    })
}

/// Keeps binaries. `unpack` puts their package into a directory, and they are in `place` below it.
fn take(
    programs: &[&str],
    place: &str,
    unpack: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let names = programs.join("-");
    println!("fetching {names} (for tests; kept under target/tools)");
    let directory = workspace::tools().join(format!("unpacked-{names}"));
    let kept = workspace::tools().join("bin");
    fs::create_dir_all(&kept)?;
    unpack(&directory)?;
    for program in programs {
        fs::rename(directory.join(place).join(program), kept.join(program))?;
    }
    Ok(fs::remove_dir_all(&directory)?)
}

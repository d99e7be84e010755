//! Daemons that tests run beside the product: two releases of dockerd, Avahi, fail2ban, sshd,
//! rclone, rest-server and WordPress. They are taken out of their packages and kept below
//! `target/tools`.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::Context as _;

use super::apt::{self, PrivateSource};
use crate::{process, workspace};

/// The suite and version of a dockerd that builds into containerd, which Debian 12's does not. A
/// released suite keeps the upstream versions of its packages.
const NEW_DOCKERD: (&str, &str) = ("trixie", "26.1.5");

pub(super) fn ensure() -> anyhow::Result<()> {
    ensure_avahi()?;
    ensure_fail2ban()?;
    ensure_sshd()?;
    ensure_rclone()?;
    ensure_rest_server()?;
    ensure_dockerd()?;
    ensure_new_dockerd()?;
    ensure_wordpress()
}

/// A root directory with WordPress and its servers, from which a test makes images.
/// `with-wordpress COMMAND` runs a command in it.
fn ensure_wordpress() -> anyhow::Result<()> {
    const SUITE: &str = "trixie";
    // With nginx and PHP-FPM named, apt does not choose Apache.
    const INSTALL: &str =
        "install base-files bash libc-bin tar nginx php-fpm php mariadb-server wordpress";
    const SCRIPT: &str = "#!/bin/sh\nexec chroot \"${0%/*}/../wordpress\" \"$@\"\n";
    if process::find("with-wordpress").is_some() {
        return Ok(());
    }
    println!("fetching WordPress, nginx, PHP-FPM and MariaDB into target/tools");
    let source = PrivateSource::open(SUITE)?;
    let packages = source.needed_for(&INSTALL.split(' ').collect::<Vec<_>>())?;
    source.unpack_all(packages, &workspace::tools().join("wordpress"))?;
    keep_script("with-wordpress", SCRIPT)
}

fn ensure_new_dockerd() -> anyhow::Result<()> {
    let ((suite, upstream), kept) = (NEW_DOCKERD, workspace::tool("dockerd-new")?);
    if kept.exists() {
        return Ok(());
    }
    println!("fetching dockerd {upstream} into target/tools");
    let source = PrivateSource::open(suite)?;
    let mut offered = source.versions("docker.io")?.into_iter();
    let version = offered.find(|version| version.starts_with(upstream));
    let version = version.with_context(|| format!("{suite} has no docker.io {upstream}"))?;
    let directory = workspace::tools().join("unpacked-dockerd-new");
    source.unpack("docker.io", &version, &directory)?;
    fs::rename(directory.join("usr/sbin/dockerd"), kept)?;
    Ok(fs::remove_dir_all(&directory)?)
}

/// restic's REST server, which Debian 12 lacks.
fn ensure_rest_server() -> anyhow::Result<()> {
    const NAME: &str = "restic-rest-server";
    if process::find(NAME).is_some() {
        return Ok(());
    }
    println!("fetching {NAME} into target/tools");
    let directory = workspace::tools().join("unpacked-rest-server");
    PrivateSource::open("trixie")?.unpack_all([NAME.to_owned()].into(), &directory)?;
    fs::rename(directory.join("usr/bin").join(NAME), workspace::tool(NAME)?)?;
    Ok(fs::remove_dir_all(&directory)?)
}

/// The distribution's `dockerd`, the source of imports and a peer in tests.
pub(crate) fn ensure_dockerd() -> anyhow::Result<PathBuf> {
    let kept = workspace::tool("dockerd")?;
    if !kept.exists() {
        apt::install(&["iptables", "libdevmapper1.02.1"])?;
        apt::keep_binary("docker.io", "dockerd")?;
    }
    Ok(kept)
}

/// A volume plugin, which mounts with FUSE.
fn ensure_rclone() -> anyhow::Result<()> {
    apt::ensure("fuse3", "fusermount3")?;
    if process::find("rclone").is_some() {
        return Ok(());
    }
    apt::keep_binary("rclone", "rclone")
}

/// Installed, its package would announce this machine from the next boot on.
fn ensure_avahi() -> anyhow::Result<()> {
    if process::find("avahi-daemon").is_some() {
        return Ok(());
    }
    apt::install(&["libavahi-core7", "libdaemon0", "libdbus-1-3", "libexpat1"])?;
    apt::keep_binary("avahi-daemon", "avahi-daemon")
}

/// Installed, its package would accept logins to this machine from the next boot on.
fn ensure_sshd() -> anyhow::Result<()> {
    if process::find("sshd").is_some() {
        return Ok(());
    }
    println!("fetching sshd into target/tools");
    apt::install(&["libwrap0"])?;
    let directory = workspace::tools().join("unpacked-sshd");
    apt::unpack("openssh-server", &directory)?;
    // From Debian 13 on, sshd runs these two for each connection.
    let parts = directory.join("usr/lib/openssh");
    if parts.join("sshd-session").exists() {
        apt::install(&["libwtmpdb0"])?;
        for name in ["sshd-session", "sshd-auth"] {
            fs::rename(parts.join(name), workspace::tool(name)?)?;
        }
    }
    fs::rename(directory.join("usr/sbin/sshd"), workspace::tool("sshd")?)?;
    Ok(fs::remove_dir_all(&directory)?)
}

/// Installed, its package would ban this machine's SSH clients from the next boot on.
fn ensure_fail2ban() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"#!/bin/sh
root=$(dirname "$0")/../fail2ban/usr
PYTHONPATH=$root/lib/python3/dist-packages exec /usr/bin/python3 "$root/bin/fail2ban-server" "$@"
"#;
    if process::find("fail2ban-server").is_some() {
        return Ok(());
    }
    println!("fetching fail2ban into target/tools");
    apt::install(&["python3"])?;
    apt::unpack("fail2ban", &workspace::tools().join("fail2ban"))?;
    keep_script("fail2ban-server", SCRIPT)
}

fn keep_script(name: &str, text: &str) -> anyhow::Result<()> {
    let script = workspace::tool(name)?;
    fs::write(&script, text)?;
    Ok(fs::set_permissions(
        script,
        fs::Permissions::from_mode(0o755),
    )?)
}

//! The guest: one emulated CPU without a network or a disk, whose clock counts instructions.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    build::Binaries,
    process,
    setup::apt::{self, PrivateSource},
    test::kernels,
    workspace,
};

const SOURCES: &str = "tests/bench/guest";
const SCRIPT: &str = "hosts.sh";
/// The suite with Linux 6.12.
const KERNEL_SUITE: &str = "trixie";
/// The suite with Debian's newest dockerd.
const ROOT_SUITE: &str = "sid";
const INSTALL: &str = "install base-files bash busybox-static containerd dash docker-cli docker.io \
                       ethtool iproute2 iptables ipvsadm kmod mount runc util-linux";
/// An instruction takes 1 ns, and idle time is skipped. The CPU lacks ERMS, because QEMU counts each
/// byte of `rep movsb` as an instruction.
const QEMU: &str = "-icount shift=0,sleep=off -smp 1 -m 4096 -cpu qemu64,+ssse3,+sse4.1,+sse4.2,\
    +popcnt,+aes,+pclmulqdq,+xsave,+xsaveopt,+avx,+avx2,+bmi1,+bmi2,+abm,+movbe,+rdrand,+rdtscp";
const KERNEL_OPTIONS: &str = "mitigations=off no_timer_check tsc=reliable nowatchdog";
/// Makes `/guest` the root, because runc cannot pivot away from an initramfs.
const ENTER: &str = "echo Linux $(uname -r); mkdir -p /guest/usr/lib/modules
    mount --bind /guest /guest && mount --bind /lib/modules /guest/usr/lib/modules &&
    cd /guest && mount --move . / && chroot . /usr/bin/bash /job";

/// Runs calls of `hosts.sh`. Shows and returns what they print.
pub(super) fn run(binaries: &Binaries, script: &str) -> Result<String> {
    ensure!(
        env::consts::ARCH == "x86_64",
        "ipvs needs an x86-64 machine"
    );
    let mut machine = kernels::machine(KERNEL_SUITE)?;
    let files = workspace::target().join("instructions");
    let root = files.join("guest");
    ensure_root(&root)?;
    ensure_counter(&root.join("usr/bin/swarm-count"))?;
    let (strip, copies) = (
        apt::ensure("binutils", "strip")?,
        Binaries::in_directory(&root.join("usr/bin")),
    );
    for (from, to) in [
        (&binaries.agent, copies.agent),
        (&binaries.manager, copies.manager),
    ] {
        process::run(process::command(&strip).arg(from).arg("-o").arg(to))?;
    }
    let functions = fs::read_to_string(workspace::root().join(SOURCES).join(SCRIPT))?;
    fs::write(root.join("job"), functions + script)?;

    machine.args(QEMU.split(' ')).env("FILES", files);
    machine.env("APPEND", KERNEL_OPTIONS).env("COMMAND", ENTER);
    let mut child = machine.stdout(Stdio::piped()).spawn()?;
    let mut console = Vec::new();
    for line in BufReader::new(child.stdout.take().context("no console")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).trim_end().to_owned();
        // The firmware's escape sequences would clear the terminal.
        if !line.contains('\x1b') {
            println!("{line}");
            console.push(line);
        }
    }
    let status = child.wait()?;
    ensure!(status.success(), "the guest has failed ({status})");
    Ok(console.join("\n"))
}

fn ensure_root(root: &Path) -> Result<()> {
    if root.exists() {
        return Ok(());
    }
    println!("fetching the guest's packages into {}", root.display());
    let source = PrivateSource::open(ROOT_SUITE)?;
    let packages = source.needed_for(&INSTALL.split(' ').collect::<Vec<_>>())?;
    let unfinished = root.with_extension("new");
    fs::create_dir_all(&unfinished)?;
    source.unpack_all(packages, &unfinished)?;
    // The guest unpacks every file at each boot.
    fs::remove_dir_all(unfinished.join("usr/share"))?;
    Ok(fs::rename(unfinished, root)?)
}

/// Compiles `swarm-count`, unless it is newer than its sources.
fn ensure_counter(binary: &Path) -> Result<()> {
    let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    let sources = workspace::root().join(SOURCES);
    let files = fs::read_dir(&sources)?.collect::<Result<Vec<_>, _>>()?;
    let mut paths = files.iter().map(fs::DirEntry::path);
    if paths.all(|it| it.ends_with(SCRIPT) || modified(&it) < modified(binary)) {
        return Ok(());
    }
    let mut rustc = process::command("rustc");
    rustc.args([
        "--edition=2024",
        "-O",
        "-Cstrip=symbols",
        "-Ctarget-feature=+crt-static",
    ]);
    process::run(rustc.arg(sources.join("main.rs")).arg("-o").arg(binary))
}

//! The emulated arm64 machine on the lab's switch. It ends with the lab.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpStream},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, write_script},
    netns::{Netns, run},
};

/// The limit of a boot, a command, and the wait for a state.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(5);
const NICS: &str = "-netdev tap,id=lab,ifname=arm,script=no,downscript=no,vhost=off \
    -device virtio-net-pci,netdev=lab,romfile= -device vmxnet3,romfile=";

#[derive(Debug)]
pub(crate) struct Guest {
    pub(crate) address: Ipv4Addr,
    switch: Netns,
}

impl Guest {
    /// Starts QEMU with the package unpacked over `root`. The console goes to a file.
    pub(crate) fn boot(lab: &Lab, root: &Path, deb: &Path, console: File) -> anyhow::Result<Self> {
        let (files, switch, address) =
            (lab.directory().join("package"), lab.switch(), lab.free_ip());
        run(Command::new("dpkg-deb")
            .arg("--extract")
            .args([deb, &files]))?;
        write_script(&files, "boot.sh", include_str!("boot.sh"))?;
        let tap = "ip tuntap add arm mode tap vnet_hdr; ip link set arm master switch up";
        run(switch.command("sh").args(["-ec", tap]))?;
        let registry = lab.registry();
        let (gateway, _) = registry
            .split_once(':')
            .context("the registry has no port")?;
        let mut machine = switch.command(concat!(env!("CARGO_MANIFEST_DIR"), "/../bpf/vm.sh"));
        machine
            .arg(root)
            .args(NICS.split(' '))
            .env("ARCH", "aarch64");
        machine.env("FILES", files).env("TMPDIR", lab.directory());
        machine.env(
            "COMMAND",
            format!("sh /boot.sh {address} {gateway} {registry}"),
        );
        machine
            .stdin(Stdio::null())
            .stdout(console.try_clone()?)
            .stderr(console)
            .spawn()?;
        Ok(Self { address, switch })
    }

    /// Runs a script as root, up to its first failing command, and returns its output.
    pub(crate) fn sh(&self, script: &str) -> anyhow::Result<String> {
        let mut shell = self
            .switch
            .run(|| Ok(TcpStream::connect((self.address, 23))?))?;
        shell.set_read_timeout(Some(TIMEOUT))?;
        shell.write_all(
            format!("(set -e\n{script}\n) 2>&1 </dev/null; echo exit $?; exit\n").as_bytes(),
        )?;
        let mut text = String::new();
        shell
            .read_to_string(&mut text)
            .with_context(|| format!("arm# {script}"))?;
        let output = text
            .strip_suffix("exit 0\n")
            .with_context(|| format!("arm# {script}\n{text}"))?;
        Ok(output.trim().to_owned())
    }
}

//! A virtual machine on the lab's switch: its disk, its power, and a root shell by SSH.

use std::{
    fmt::Write as _,
    fs::{self, File},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use swarm_testkit::{
    lab::write_script,
    netns::{self, Netns},
    wait,
};

use crate::run::{Run, until};

/// Emulating more of a modern CPU only makes the guest slower.
const CPU: &str = "qemu64,-svm,+ssse3,+sse4.1,+sse4.2,+popcnt,+aes,+pclmulqdq";
/// Without self-tests, watchdogs and start timeouts, which emulation would trip. The stop timeouts
/// are systemd's own, because the time of a power-off is measured. Without the BPF LSM, systemd
/// loads no program of its own at boot. Only [`Machine::use_nic`] loads the other NICs' drivers.
const KERNEL_ARGUMENTS: &str = "root=/dev/vda ro console=ttyS0 loglevel=5 net.ifnames=0 \
    systemd.show_status=auto mitigations=off cryptomgr.notests no_timer_check tsc=reliable \
    systemd.service_watchdogs=0 systemd.default_timeout_start_sec=900 \
    systemd.default_device_timeout_sec=900 lsm=landlock,lockdown,yama,integrity,apparmor \
    modprobe.blacklist=igb,vmxnet3";
const SSH_OPTIONS: &str = "-F /dev/null -o IdentitiesOnly=yes -o IdentityAgent=none \
    -o BatchMode=yes -o LogLevel=ERROR -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
    -o ConnectTimeout=30 -o KexAlgorithms=curve25519-sha256 -c aes128-gcm@openssh.com";

/// Each machine's NICs, as (driver, QEMU's device). They have one MAC address, and only one driver
/// is loaded at a time: the last one at boot.
pub(crate) const NICS: [(&str, &str); 3] = [
    ("igb", "igb"),
    ("vmxnet3", "vmxnet3"),
    ("virtio_net", "virtio-net-pci"),
];

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    directory: PathBuf,
    image: PathBuf,
    console: PathBuf,
    switch: Netns,
    registry: String,
    /// For a boot, a shutdown and a command.
    timeout: Duration,
    qemu: Option<Child>,
    /// The connection that all commands share, because a login takes seconds.
    connection: Option<Child>,
}

impl Machine {
    /// A new machine, powered off, with the package and `files` in root's home.
    pub(crate) fn create(run: &Run, number: u8, files: &[&Path]) -> anyhow::Result<Self> {
        let name = format!("vm{number}");
        let machine = Self {
            address: run.address(10 + number),
            directory: run.lab.directory().join(&name),
            image: run.options.image.clone(),
            console: run.logs.join(format!("{name}-console.log")),
            switch: run.lab.switch(),
            registry: run.lab.registry().to_owned(),
            timeout: 2 * run.timeout(),
            qemu: None,
            connection: None,
            name,
        };
        machine.write_ssh_script()?;
        machine.make_disk(run.address(1), &[&[&*run.options.deb], files].concat())?;
        for (driver, _) in NICS {
            let tap = machine.tap(driver);
            for words in [
                format!("tuntap add {tap} mode tap vnet_hdr"),
                format!("link set {tap} master switch up"),
            ] {
                netns::run(machine.switch.command("ip").args(words.split(' ')))?;
            }
        }
        Ok(machine)
    }

    /// The switch's port for the NIC with this driver.
    fn tap(&self, driver: &str) -> String {
        format!("{}-{driver}", self.name)
    }

    /// QEMU's arguments for one of [`NICS`].
    fn nic(&self, (driver, device): (&str, &str)) -> String {
        let (tap, mac) = (self.tap(driver), self.address.octets()[3]);
        format!(
            "-netdev tap,id={driver},ifname={tap},script=no,downscript=no,vhost=off \
             -device {device},netdev={driver},romfile=,mac=52:54:00:00:00:{mac:02x}"
        )
    }

    /// Replaces `eth0` with another of [`NICS`]. networkd gives that the same address, so the
    /// connection of the commands survives.
    pub(crate) fn use_nic(&self, driver: &str) -> anyhow::Result<()> {
        const DRIVER: &str = "ethtool -i eth0 | sed -n 's/^driver: //p'";
        let script = format!("modprobe -r $({DRIVER}); modprobe {driver}; {DRIVER}");
        self.prints(&script, driver)
    }

    /// The script `ssh` serves the test and whoever debugs it.
    fn write_ssh_script(&self) -> anyhow::Result<()> {
        let (switch, image) = (self.switch.path().display(), self.image.display());
        let (directory, address) = (self.directory.display(), self.address);
        let script = format!(
            "#!/bin/sh\nexec nsenter --net={switch} ssh {SSH_OPTIONS} -i '{image}/key' \
             -S {directory}/connection root@{address} \"$@\"\n"
        );
        write_script(&self.directory, "ssh", &script)
    }

    /// Writes to the disk before the first boot, which costs no emulated time.
    fn make_disk(&self, gateway: Ipv4Addr, files: &[&Path]) -> anyhow::Result<()> {
        let disk = self.directory.join("disk.img");
        let mut copy = Command::new("cp");
        copy.args(["--sparse=always", "--reflink=auto"]);
        netns::run(copy.arg(self.image.join("disk.img")).arg(&disk))?;
        let mut commands = String::new();
        for (directory, name, text) in self.settings(gateway) {
            let file = self.directory.join(name);
            fs::write(&file, text)?;
            writeln!(commands, "cd {directory}\nwrite {} {name}", file.display())?;
        }
        for file in files {
            let name = file.file_name().context("a file has a name")?.display();
            writeln!(commands, "cd /root\nwrite \"{}\" {name}", file.display())?;
        }
        let script = self.directory.join("debugfs");
        fs::write(&script, commands)?;
        netns::run(
            Command::new("debugfs")
                .args(["-w", "-f"])
                .args([script, disk]),
        )
        .map(drop)
    }

    /// The directory, name and text of each file in which the machine differs from the base image.
    fn settings(&self, gateway: Ipv4Addr) -> [(&str, &str, String); 4] {
        let network = format!(
            "[Match]\nName=eth0\n[Network]\nAddress={}/24\nGateway={gateway}\nIPv6AcceptRA=no\n",
            self.address
        );
        [
            ("/etc", "hostname", format!("{}\n", self.name)),
            // With an ID this is no first boot, at which systemd would enable every unit.
            (
                "/etc",
                "machine-id",
                format!("{:032x}\n", self.address.to_bits()),
            ),
            ("/etc/systemd/network", "10-eth0.network", network),
            (
                "/etc/apt/apt.conf.d",
                "90yes",
                "APT::Get::Assume-Yes true;\n".to_owned(),
            ),
        ]
    }

    /// Starts QEMU unless it runs. A reboot ends QEMU too, so that its time can be measured.
    pub(crate) fn power_on(&mut self) -> anyhow::Result<()> {
        if self.is_on()? {
            return Ok(());
        }
        let (directory, registry) = (self.directory.display(), &self.registry);
        let nics = NICS.map(|nic| self.nic(nic)).join(" ");
        // In every unit's environment: /etc/default/swarm-agent stays as the package makes it.
        let arguments = format!(
            "{KERNEL_ARGUMENTS} systemd.setenv=SWARM_REGISTRY_MIRRORS=http://{registry} \
             systemd.setenv=SWARM_INSECURE_REGISTRIES={registry}"
        );
        // `cache=unsafe` ignores flushes. What the guest has written stays in the host's page
        // cache when QEMU is killed, and what it has not written is lost.
        let hardware = format!(
            "-accel tcg -machine q35,sata=off,smbus=off,i8042=off -cpu {CPU} -m 1536 -nodefaults -no-reboot -display none \
             -serial stdio -device virtio-rng-pci \
             -drive file={directory}/disk.img,format=raw,if=virtio,cache=unsafe {nics}"
        );
        let console = File::options()
            .create(true)
            .append(true)
            .open(&self.console)?;
        let mut qemu = self.switch.command("qemu-system-x86_64");
        qemu.args(hardware.split(' ')).args(["-append", &arguments]);
        qemu.arg("-kernel").arg(self.image.join("vmlinuz"));
        qemu.arg("-initrd").arg(self.image.join("initrd.img"));
        qemu.stdin(Stdio::null())
            .stdout(console.try_clone()?)
            .stderr(console);
        self.qemu = Some(qemu.spawn().context("cannot start QEMU")?);
        Ok(())
    }

    fn is_on(&mut self) -> anyhow::Result<bool> {
        is_running(&mut self.qemu)
    }

    /// Waits until the machine takes commands.
    pub(crate) fn until_up(&mut self) -> anyhow::Result<()> {
        let socket = self.directory.join("connection");
        let what = format!("a login on {} ({})", self.name, self.console.display());
        let is_up = until(&what, self.timeout, || {
            if !self.is_on()? {
                return Ok(false);
            }
            if !is_running(&mut self.connection)? {
                self.connect(&socket)?;
            }
            ensure!(socket.exists(), "no connection");
            Ok(true)
        })?;
        ensure!(is_up, "QEMU has ended: see {}", self.console.display());
        Ok(())
    }

    fn connect(&mut self, socket: &Path) -> anyhow::Result<()> {
        if socket.exists() {
            fs::remove_file(socket)?;
        }
        let mut ssh = Command::new(self.directory.join("ssh"));
        ssh.args(["-M", "-N"]).stdin(Stdio::null());
        self.connection = Some(ssh.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(())
    }

    /// Runs `systemctl poweroff` or `reboot`, and waits until the kernel has halted.
    pub(crate) fn shut_down(&mut self, verb: &str) -> anyhow::Result<()> {
        // The connection may end before the command has.
        let asked = self.sh(&format!("systemctl --no-block {verb}"));
        let asked = asked.map_err(|error| error.to_string());
        let halted = wait::until("the machine to halt", self.timeout, || {
            ensure!(
                !self.is_on()?,
                "it still runs; systemctl returned {asked:?}"
            );
            Ok(())
        });
        self.cut_power().and(halted)
    }

    /// Kills QEMU, and with it the guest's page cache.
    pub(crate) fn cut_power(&mut self) -> anyhow::Result<()> {
        for mut process in [self.qemu.take(), self.connection.take()]
            .into_iter()
            .flatten()
        {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Runs a script as root, up to its first failing command. Returns the trimmed standard output.
    pub(crate) fn sh(&self, script: &str) -> anyhow::Result<String> {
        ensure!(self.qemu.is_some(), "{} is off", self.name);
        let output = Command::new("timeout")
            .args(["--signal=KILL", &self.timeout.as_secs().to_string()])
            .arg(self.directory.join("ssh"))
            .arg(format!("set -e\n{script}"))
            .stdin(Stdio::null())
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let (errors, status) = (String::from_utf8_lossy(&output.stderr), output.status);
            bail!(
                "{}# {} ({status})\n{text}{errors}",
                self.name,
                script.trim()
            );
        }
        Ok(text.trim().to_owned())
    }

    /// Fails unless a script prints exactly this.
    pub(crate) fn prints(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        let (name, text) = (&self.name, self.sh(script)?);
        ensure!(
            text == expected,
            "{name}# {script}\n{text}\nexpected: {expected:?}"
        );
        Ok(())
    }

    /// Copies a file from the machine.
    pub(crate) fn download(&self, path: &str, to: &Path) -> anyhow::Result<()> {
        let mut ssh = Command::new(self.directory.join("ssh"));
        ssh.args(["cat", path]).stdin(Stdio::null());
        let status = ssh.stdout(File::create(to)?).status()?;
        ensure!(status.success(), "cannot read {path} on {}", self.name);
        Ok(())
    }
}

fn is_running(process: &mut Option<Child>) -> anyhow::Result<bool> {
    Ok(match process {
        Some(process) => process.try_wait()?.is_none(),
        None => false,
    })
}

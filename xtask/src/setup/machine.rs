//! What a lab needs of the machine and set-up cannot install: rights, a kernel and disk space.
//! They are checked before anything is installed or built.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

use anyhow::{Context as _, ensure};

use crate::{process, workspace};

const OLDEST_KERNEL: [u32; 2] = [6, 1];
/// `CAP_NET_ADMIN` and `CAP_SYS_ADMIN`.
const CAPABILITIES: u64 = 1 << 12 | 1 << 21;
/// Labs and the tests' files are below this directory.
const TEMPORARY: &str = "/tmp";
/// Free space for them, and for a build that has only to be brought up to date.
const SPARE_GIB: u64 = 1;

#[derive(Debug)]
struct Machine {
    is_root: bool,
    /// Whether it has [`CAPABILITIES`], in the initial user namespace as eBPF requires.
    is_privileged: bool,
    kernel: String,
    has_btf: bool,
    has_cgroup2: bool,
    target_free_gib: u64,
    target_used_gib: u64,
    temporary_free_gib: u64,
    temporary_is_overlay: bool,
}

/// Fails with all that this machine lacks for a lab and a build of this size.
pub(crate) fn check(build_gib: u64) -> anyhow::Result<()> {
    let lacks = Machine::read()?.lacks(build_gib);
    ensure!(
        lacks.is_empty(),
        "this machine is not ready:\n  - {}",
        lacks.join("\n  - ")
    );
    Ok(())
}

pub(crate) fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

impl Machine {
    fn read() -> anyhow::Result<Self> {
        let read = |path| fs::read_to_string(path).context(path);
        let status = read("/proc/self/status")?;
        let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
        let effective = u64::from_str_radix(effective.context("no CapEff")?.trim(), 16)?;
        let maps_some_users = read("/proc/self/uid_map").is_ok_and(|it| !it.contains("4294967295"));
        let (target, temporary) = (workspace::target(), Path::new(TEMPORARY));
        let used = process::command("du")
            .arg("-sk")
            .arg(&target)
            .output()?
            .stdout;
        let used = String::from_utf8(used)?;
        let used_kib = used.split('\t').next().and_then(|it| it.parse().ok());
        Ok(Self {
            is_root: is_root(),
            is_privileged: effective & CAPABILITIES == CAPABILITIES && !maps_some_users,
            kernel: read("/proc/sys/kernel/osrelease")?.trim().to_owned(),
            has_btf: Path::new("/sys/kernel/btf/vmlinux").exists(),
            has_cgroup2: read("/proc/mounts")?.contains(" cgroup2 "),
            target_free_gib: df("avail", &target)?.parse::<u64>()? >> 20,
            target_used_gib: used_kib.unwrap_or(0_u64) >> 20,
            temporary_free_gib: df("avail", temporary)?.parse::<u64>()? >> 20,
            temporary_is_overlay: df("fstype", temporary)? == "overlay",
        })
    }

    fn lacks(&self, build_gib: u64) -> Vec<String> {
        let numbers = self
            .kernel
            .split(['.', '-'])
            .map_while(|it| it.parse::<u32>().ok());
        let needed_gib = build_gib
            .saturating_sub(self.target_used_gib)
            .max(SPARE_GIB);
        let (kernel, free) = (&self.kernel, self.target_free_gib);
        #[rustfmt::skip]
        let requirements: [(bool, &str); 8] = [
            (self.is_root,
             "Network namespaces and eBPF need root: sudo -E env \"PATH=$PATH\" cargo xtask ..."),
            (!self.is_root || self.is_privileged,
             "Root lacks the host's CAP_SYS_ADMIN or CAP_NET_ADMIN: use a VM or a privileged container."),
            (numbers.ge(OLDEST_KERNEL),
             &format!("Linux {kernel} is too old: boot 6.1 or later.")),
            (self.has_btf,
             "/sys/kernel/btf/vmlinux is missing: boot a kernel with CONFIG_DEBUG_INFO_BTF."),
            (self.has_cgroup2,
             "cgroup v2 is not mounted: boot with systemd.unified_cgroup_hierarchy=1."),
            (free >= needed_gib,
             &format!("The build needs {needed_gib} GiB, and {free} are free: make room, or set CARGO_TARGET_DIR.")),
            (self.temporary_free_gib >= SPARE_GIB,
             &format!("{TEMPORARY} has less than {SPARE_GIB} GiB free: make room.")),
            (!self.temporary_is_overlay,
             &format!("{TEMPORARY} is on overlayfs, which cannot hold containers: mount a volume there.")),
        ];
        let unmet = requirements.iter().filter(|(is_met, _)| !is_met);
        unmet.map(|(_, advice)| (*advice).to_owned()).collect()
    }
}

/// One column of `df`, with sizes in KiB, for the file system that has or will have a path.
fn df(column: &str, path: &Path) -> anyhow::Result<String> {
    let existing = path.ancestors().find(|it| it.exists()).unwrap_or(path);
    let mut df = process::command("df");
    let table = process::output(df.args(["-k", &format!("--output={column}")]).arg(existing))?;
    Ok(table.lines().last().unwrap_or_default().trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thing_that_a_machine_lacks_is_named_with_its_remedy() {
        let check = |change: fn(&mut Machine), expected: &[&str]| {
            let mut machine = Machine {
                is_root: true,
                is_privileged: true,
                kernel: "6.1.0-37-amd64".to_owned(),
                has_btf: true,
                has_cgroup2: true,
                target_free_gib: 3,
                target_used_gib: 2,
                temporary_free_gib: 1,
                temporary_is_overlay: false,
            };
            change(&mut machine);
            let lacks = machine.lacks(5);
            assert_eq!(lacks.len(), expected.len(), "{lacks:?}");
            for (lack, words) in lacks.iter().zip(expected) {
                assert!(lack.contains(words), "{lack}");
            }
        };
        check(|_| (), &[]);
        check(|it| it.kernel = "10.0-rc1".to_owned(), &[]);
        check(
            |it| it.kernel = "5.15.0-1".to_owned(),
            &["5.15.0-1 is too old"],
        );
        check(
            |it| (it.is_root, it.is_privileged) = (false, false),
            &["sudo"],
        );
        check(|it| it.is_privileged = false, &["privileged container"]);
        check(
            |it| (it.has_btf, it.has_cgroup2) = (false, false),
            &["BTF", "cgroup v2"],
        );
        check(
            |it| it.target_used_gib = 0,
            &["needs 5 GiB, and 3 are free"],
        );
        check(|it| it.temporary_free_gib = 0, &["/tmp has less"]);
        check(|it| it.temporary_is_overlay = true, &["overlayfs"]);
    }
}

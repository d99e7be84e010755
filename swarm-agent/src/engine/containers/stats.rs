//! A container's resource usage, from the cgroup and the network namespace of its init process.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use swarm_api::container::stats::{
    CpuStats, CpuUsage, DiskBytes, InterfaceStats, MemoryStats, PidsStats, ResourceUsage,
};

/// Where control groups are mounted: all controllers with version 2, or a directory for each with
/// version 1.
const ROOT: &str = "/sys/fs/cgroup";
/// Nanoseconds of a tick of `/proc/stat` (100 per second on all architectures that Linux supports).
const TICK: u64 = 10_000_000;

/// The control groups of a process.
struct Cgroups(String);

impl Cgroups {
    fn of(pid: u32) -> Option<Self> {
        fs::read_to_string(format!("/proc/{pid}/cgroup"))
            .ok()
            .map(Self)
    }

    /// The directory of a controller with version 1, or the only one with version 2. Lines are
    /// `number:controllers:path`.
    fn directory(&self, controller: &str) -> Option<PathBuf> {
        let mut lines = self.0.lines().filter_map(|line| {
            let (names, path) = line.split_once(':')?.1.split_once(':')?;
            Some((names, path.trim_start_matches('/')))
        });
        let mut own = lines
            .clone()
            .filter(|(names, _)| names.split(',').any(|name| name == controller));
        if let Some((_, path)) = own.next() {
            return Some(Path::new(ROOT).join(controller).join(path));
        }
        let (_, path) = lines.rfind(|(names, _)| names.is_empty())?;
        Some(Path::new(ROOT).join(path))
    }

    /// The content of the first of these files that exists.
    fn read(&self, controller: &str, files: &[&str]) -> String {
        let directory = self.directory(controller).unwrap_or_default();
        let mut texts = files
            .iter()
            .filter_map(|file| fs::read_to_string(directory.join(file)).ok());
        texts.next().unwrap_or_default()
    }
}

/// The processes in the control group of a container's first process.
pub(super) fn processes(pid: u32) -> Vec<u32> {
    let Some(cgroups) = Cgroups::of(pid) else {
        return Vec::new();
    };
    let numbers = cgroups.read("memory", &["cgroup.procs"]);
    numbers
        .lines()
        .filter_map(|line| line.parse().ok())
        .collect()
}

/// Reads the resource usage of the container with this init process.
pub(super) fn read_usage(pid: u32) -> ResourceUsage {
    let Some(cgroups) = Cgroups::of(pid) else {
        return ResourceUsage::default();
    };
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let microseconds = |text: &str| pairs(text).get("usage_usec").map(|time| time * 1_000);
    let time = cgroups.read("cpuacct", &["cpuacct.usage", "cpu.stat"]);
    ResourceUsage {
        cpu: CpuStats {
            cpu_usage: CpuUsage {
                total_usage: microseconds(&time).unwrap_or_else(|| number(&time)),
            },
            ..host_time(&read("/proc/stat"))
        },
        memory: MemoryStats {
            usage: number(&cgroups.read("memory", &["memory.usage_in_bytes", "memory.current"])),
            limit: memory_limit(
                &cgroups.read("memory", &["memory.limit_in_bytes", "memory.max"]),
                &read("/proc/meminfo"),
            ),
            stats: pairs(&cgroups.read("memory", &["memory.stat"])),
        },
        pids: PidsStats {
            current: number(&cgroups.read("pids", &["pids.current"])),
        },
        disks: disks(&cgroups.read(
            "blkio",
            &["blkio.throttle.io_service_bytes_recursive", "io.stat"],
        )),
        networks: interfaces(&read(&format!("/proc/{pid}/net/dev"))),
    }
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

/// Lines of a name and a number.
fn pairs(text: &str) -> BTreeMap<String, u64> {
    let pair = |line: &str| {
        let (name, value) = line.split_once(' ')?;
        Some((name.to_owned(), value.trim().parse().ok()?))
    };
    text.lines().filter_map(pair).collect()
}

/// The host's CPU time from `/proc/stat`: its first line has the sum of all CPUs, then each has its
/// own.
fn host_time(stat: &str) -> CpuStats {
    let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
    let sum = lines.next().unwrap_or_default().split_whitespace().skip(1);
    // The last two fields, time of guests, are contained in others.
    let ticks: u64 = sum.take(8).map(number).sum();
    CpuStats {
        system_cpu_usage: ticks * TICK,
        online_cpus: u32::try_from(lines.count()).unwrap_or(u32::MAX),
        ..CpuStats::default()
    }
}

/// The limit of a container, at most what the host has. Without a limit there is a word or a huge
/// number.
fn memory_limit(limit: &str, meminfo: &str) -> u64 {
    let total = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"));
    let kilobytes = total.map_or(0, |total| number(total.trim().trim_end_matches(" kB")));
    let all = kilobytes * 1_024;
    limit
        .trim()
        .parse()
        .map_or(all, |limit: u64| limit.min(all))
}

/// `8:0 Read 4096` with version 1, `8:0 rbytes=4096 wbytes=0 ...` with version 2.
fn disks(text: &str) -> Vec<DiskBytes> {
    let mut found = Vec::new();
    for line in text.lines() {
        let Some((disk, rest)) = line.split_once(' ') else {
            continue;
        };
        let Some((major, minor)) = disk.split_once(':') else {
            continue; // the total of version 1
        };
        let words: Vec<&str> = rest.split([' ', '=']).collect();
        for pair in words.chunks_exact(2) {
            let op = match pair[0] {
                "Read" | "rbytes" => "read",
                "Write" | "wbytes" => "write",
                _ => continue,
            };
            found.push(DiskBytes {
                major: number(major),
                minor: number(minor),
                op: op.to_owned(),
                value: number(pair[1]),
            });
        }
    }
    found
}

/// Traffic from `/proc/PID/net/dev`: eight numbers of what was received, then eight of what was
/// sent.
fn interfaces(text: &str) -> BTreeMap<String, InterfaceStats> {
    let interface = |line: &str| {
        let (name, numbers) = line.split_once(':')?;
        let numbers: Vec<u64> = numbers.split_whitespace().map(number).collect();
        let [
            rx_bytes,
            rx_packets,
            rx_errors,
            rx_dropped,
            _,
            _,
            _,
            _,
            tx_bytes,
            tx_packets,
            tx_errors,
            tx_dropped,
            ..,
        ] = numbers[..]
        else {
            return None;
        };
        let stats = InterfaceStats {
            rx_bytes,
            rx_packets,
            rx_errors,
            rx_dropped,
            tx_bytes,
            tx_packets,
            tx_errors,
            tx_dropped,
        };
        Some((name.trim().to_owned(), stats))
    };
    let all = text.lines().filter_map(interface);
    all.filter(|(name, _)| name != "lo").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_has_a_directory_of_its_own_or_shares_one() {
        let both = Cgroups(String::from("4:memory:/a/b\n3:cpu,cpuacct:/c\n0::/d\n"));
        for (controller, directory) in [
            ("memory", "/sys/fs/cgroup/memory/a/b"),
            ("cpuacct", "/sys/fs/cgroup/cpuacct/c"),
            ("pids", "/sys/fs/cgroup/d"),
        ] {
            assert_eq!(both.directory(controller).unwrap(), Path::new(directory));
        }
    }

    #[test]
    fn the_kernels_files_are_read_in_both_versions() {
        let stat = "cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1 1 1 1 1 1 1 1 1\ncpu1 0 1 2 3 4 5 6 7 8 9\nintr 5\n";
        let time = host_time(stat);
        assert_eq!((time.system_cpu_usage, time.online_cpus), (36 * TICK, 2));
        let meminfo = "MemTotal:  4 kB\nMemFree: 1 kB\n";
        for (limit, expected) in [
            ("max\n", 4_096),
            ("9223372036854771712\n", 4_096),
            ("100\n", 100),
        ] {
            assert_eq!(memory_limit(limit, meminfo), expected);
        }
        let read = |text| {
            let disks = disks(text);
            let row = |disk: DiskBytes| (disk.major, disk.minor, disk.op, disk.value);
            disks.into_iter().map(row).collect::<Vec<_>>()
        };
        let expected = [(8, 1, "read".to_owned(), 5), (8, 1, "write".to_owned(), 6)];
        assert_eq!(
            read("8:1 Read 5\n8:1 Write 6\n8:1 Sync 9\nTotal 11\n"),
            expected
        );
        assert_eq!(read("8:1 rbytes=5 wbytes=6 rios=1 wios=1\n"), expected);
        let dev = "Inter-| Receive | Transmit\n face |bytes packets\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n";
        let interfaces = interfaces(dev);
        assert_eq!(interfaces.len(), 1);
        assert_eq!(
            (interfaces["eth0"].rx_bytes, interfaces["eth0"].tx_dropped),
            (1, 8)
        );
    }
}

//! A container's resource usage, from its cgroup and the network namespace of its init process.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use procfs_core::{
    FromRead as _, Meminfo, ProcessCGroup, ProcessCGroups, net::InterfaceDeviceStatus,
};
use swarm_agent_executor::cgroup_processes;
use swarm_api::container::stats::{
    CpuStats, CpuUsage, DiskCounter, InterfaceStats, MemoryStats, PidsStats, ResourceUsage,
    ThrottlingData,
};

use super::cpu_ticks::{CpuTicks, TICKS_PER_SECOND};

/// Where control groups are mounted: all controllers with version 2, or a directory for each with
/// version 1.
const ROOT: &str = "/sys/fs/cgroup";
/// Nanoseconds of a tick.
const TICK: u64 = 1_000_000_000 / TICKS_PER_SECOND;
const MICROSECOND: u64 = 1_000;

/// The cgroup that freezes a running container.
pub(crate) fn freezer(id: &str, pid: u32) -> Option<PathBuf> {
    let directory = Cgroups::of(id, pid)?.directory("freezer")?;
    // The process identifier may be another process's by now.
    directory
        .to_string_lossy()
        .contains(id)
        .then_some(directory)
}

/// The control groups of a container.
struct Cgroups<'a> {
    root: &'a Path,
    id: &'a str,
    /// The cgroups of its init process.
    of_init: Vec<ProcessCGroup>,
}

impl<'a> Cgroups<'a> {
    fn of(id: &'a str, pid: u32) -> Option<Self> {
        Some(Self {
            root: Path::new(ROOT),
            id,
            of_init: ProcessCGroups::from_file(format!("/proc/{pid}/cgroup"))
                .ok()?
                .0,
        })
    }

    /// The directory of a controller with version 1, or the only one with version 2. The init
    /// process may have moved to a child, as systemd does. Whatever the runtime and the driver, the
    /// container's own cgroup has its identifier in the name.
    fn directory(&self, controller: &str) -> Option<PathBuf> {
        let has_controller =
            |cgroup: &&ProcessCGroup| cgroup.controllers.iter().any(|name| name == controller);
        let is_unified = |cgroup: &&ProcessCGroup| cgroup.controllers.is_empty();
        let (mut directory, cgroup) = match self.of_init.iter().find(has_controller) {
            Some(cgroup) => (self.root.join(controller), cgroup),
            None => (self.root.into(), self.of_init.iter().rfind(is_unified)?),
        };

        for name in cgroup.pathname.trim_start_matches('/').split('/') {
            directory.push(name);
            if name.contains(self.id) {
                break;
            }
        }
        Some(directory)
    }

    /// The content of the first of these files that exists.
    fn read(&self, controller: &str, files: &[&str]) -> String {
        let directory = self.directory(controller);
        let read = |file: &&str| fs::read_to_string(directory.as_ref()?.join(file)).ok();
        files.iter().find_map(read).unwrap_or_default()
    }

    fn cpu(&self) -> (CpuUsage, ThrottlingData) {
        let stat = pairs(&self.read("cpu", &["cpu.stat"]));
        let ticks = pairs(&self.read("cpuacct", &["cpuacct.stat"]));
        let field = |name: &str| stat.get(name).copied().unwrap_or(0);
        // Each version has only one of the two terms.
        let time = |v1: u64, v2: &str| v1 + field(v2) * MICROSECOND;
        let ticked = |name: &str| ticks.get(name).map_or(0, |count| count * TICK);
        let total = number(&self.read("cpuacct", &["cpuacct.usage"]));
        let per_cpu = self.read("cpuacct", &["cpuacct.usage_percpu"]);
        let usage = CpuUsage {
            total_usage: time(total, "usage_usec"),
            percpu_usage: per_cpu.split_whitespace().map(number).collect(),
            usage_in_kernelmode: time(ticked("system"), "system_usec"),
            usage_in_usermode: time(ticked("user"), "user_usec"),
        };
        let throttling = ThrottlingData {
            periods: field("nr_periods"),
            throttled_periods: field("nr_throttled"),
            throttled_time: time(field("throttled_time"), "throttled_usec"),
        };
        (usage, throttling)
    }

    fn memory(&self, host_memory_bytes: u64) -> MemoryStats {
        let read = |files: &[&str]| self.read("memory", files);
        let ooms = pairs(&read(&["memory.events"])).remove("oom");
        let mut stats = pairs(&read(&["memory.stat"]));
        // Linux 5.9 has split these in two, and Docker still has their names.
        for name in ["workingset_refault", "workingset_activate"] {
            let part = |kind| stats.get(&format!("{name}_{kind}")).copied();
            if let (Some(anon), Some(file)) = (part("anon"), part("file")) {
                stats.insert(name.to_owned(), anon + file);
            }
        }
        MemoryStats {
            usage: number(&read(&["memory.usage_in_bytes", "memory.current"])),
            max_usage: number(&read(&["memory.max_usage_in_bytes", "memory.peak"])),
            failcnt: ooms.unwrap_or_else(|| number(&read(&["memory.failcnt"]))),
            limit: memory_limit(
                &read(&["memory.limit_in_bytes", "memory.max"]),
                host_memory_bytes,
            ),
            stats,
        }
    }

    fn pids(&self) -> PidsStats {
        let is_v2 = self.root.join("cgroup.controllers").exists();
        let limit = self.read("pids", &["pids.max"]);
        let is_largest = is_v2 && limit.trim() == "max";
        PidsStats {
            current: number(&self.read("pids", &["pids.current"])),
            limit: if is_largest { u64::MAX } else { number(&limit) },
        }
    }

    fn usage(&self, host_ticks: CpuTicks, host_memory_bytes: u64) -> ResourceUsage {
        let (cpu_usage, throttling_data) = self.cpu();
        let counters = |v1: &str, v2| disks(&self.read("blkio", &[v1, "io.stat"]), v2);
        ResourceUsage {
            cpu: CpuStats {
                cpu_usage,
                throttling_data,
                system_cpu_usage: host_ticks.total * TICK,
                online_cpus: host_ticks.cpus,
            },
            memory: self.memory(host_memory_bytes),
            pids: self.pids(),
            disk_bytes: counters("blkio.throttle.io_service_bytes_recursive", "bytes"),
            disk_operations: counters("blkio.throttle.io_serviced_recursive", "ios"),
            networks: BTreeMap::new(),
        }
    }
}

/// The processes of the container with this init process.
pub(crate) fn processes(id: &str, pid: u32) -> Vec<u32> {
    let directory = Cgroups::of(id, pid).and_then(|cgroups| cgroups.directory("memory"));
    directory.map_or_else(Vec::new, |directory| cgroup_processes(&directory))
}

/// Reads the resource usage of the container with this init process.
pub(crate) fn read_usage(id: &str, pid: u32) -> ResourceUsage {
    let Some(cgroups) = Cgroups::of(id, pid) else {
        return ResourceUsage::default();
    };

    let host_ticks = CpuTicks::read().unwrap_or_default();
    let host_memory_bytes = Meminfo::from_file("/proc/meminfo").map_or(0, |host| host.mem_total);
    let devices = InterfaceDeviceStatus::from_file(format!("/proc/{pid}/net/dev"));

    ResourceUsage {
        networks: devices.map_or_default(interfaces),
        ..cgroups.usage(host_ticks, host_memory_bytes)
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

/// The limit of a container, at most what the host has. Without a limit there is a word or a huge
/// number.
fn memory_limit(limit: &str, host_memory_bytes: u64) -> u64 {
    let limit = limit.trim().parse().unwrap_or(u64::MAX);
    limit.min(host_memory_bytes)
}

/// `8:0 Read 4096` with version 1, `8:0 rbytes=4096 wbytes=0 rios=1 ...` with version 2, where
/// `unit` selects `bytes` or `ios`.
fn disks(text: &str, unit: &str) -> Vec<DiskCounter> {
    let mut found = Vec::new();
    for line in text.lines() {
        let Some((disk, rest)) = line.split_once(' ') else {
            continue;
        };
        let Some((major, minor)) = disk.split_once(':') else {
            continue; // the total of version 1
        };
        let words: Vec<&str> = rest.split([' ', '=']).collect();
        for pair in words.as_chunks::<2>().0 {
            let op = match pair[0].strip_suffix(unit).unwrap_or(pair[0]) {
                "Read" | "r" => "read",
                "Write" | "w" => "write",
                _ => continue,
            };
            found.push(DiskCounter {
                major: number(major),
                minor: number(minor),
                op: op.to_owned(),
                value: number(pair[1]),
            });
        }
    }
    found
}

/// The traffic of each interface but loopback.
fn interfaces(devices: InterfaceDeviceStatus) -> BTreeMap<String, InterfaceStats> {
    let external = devices.0.into_values().filter(|device| device.name != "lo");
    let counted = external.map(|device| {
        let stats = InterfaceStats {
            rx_bytes: device.recv_bytes,
            rx_packets: device.recv_packets,
            rx_errors: device.recv_errs,
            rx_dropped: device.recv_drop,
            tx_bytes: device.sent_bytes,
            tx_packets: device.sent_packets,
            tx_errors: device.sent_errs,
            tx_dropped: device.sent_drop,
        };
        (device.name, stats)
    });
    counted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files as `CONTROLLER NAME TEXT`, with `;` for a line break. Version 2 has no controllers.
    const V1: &str = "cpuacct cpuacct.usage 90000000
        cpuacct cpuacct.stat user 5;system 4
        cpuacct cpuacct.usage_percpu 80000000 10000000
        cpu cpu.stat nr_periods 3;nr_throttled 2;throttled_time 1000
        memory memory.usage_in_bytes 10
        memory memory.max_usage_in_bytes 20
        memory memory.limit_in_bytes 30
        memory memory.failcnt 6
        memory memory.stat workingset_refault_anon 1;workingset_refault_file 2
        pids pids.current 7
        pids pids.max max
        blkio blkio.throttle.io_service_bytes_recursive 8:0 Read 512;8:0 Write 0;Total 512
        blkio blkio.throttle.io_serviced_recursive 8:0 Read 1;8:0 Write 0;Total 1";
    const V2: &str = ". cpu.stat usage_usec 90000;user_usec 50000;system_usec 40000;nr_periods 3;\
          nr_throttled 2;throttled_usec 1
        . memory.current 10
        . memory.peak 20
        . memory.max 30
        . memory.events max 99;oom 6
        . memory.stat workingset_refault_anon 1;workingset_refault_file 2
        . pids.current 7
        . pids.max max
        . ../../cgroup.controllers cpu
        . io.stat 8:0 rbytes=512 wbytes=0 rios=1 wios=0 dbytes=9 dios=9";

    /// The usage of a container with the cgroup `a/swarm-c1.scope` and these files in it.
    fn usage(of_init: &str, files: &str) -> ResourceUsage {
        let root = tempfile::tempdir().unwrap();
        for line in files.lines() {
            let words: Vec<_> = line.trim().splitn(3, ' ').collect();
            let directory = root.path().join(words[0]).join("a/swarm-c1.scope");
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(words[1]), words[2].replace(';', "\n")).unwrap();
        }
        let of_init = of_init.replace("PATH", "/a/swarm-c1.scope/init.scope");
        let cgroups = Cgroups {
            root: root.path(),
            id: "c1",
            of_init: ProcessCGroups::from_read(of_init.as_bytes()).unwrap().0,
        };
        let host_ticks = CpuTicks {
            total: 36,
            idle: 9,
            cpus: 2,
        };
        cgroups.usage(host_ticks, 4_096)
    }

    #[test]
    fn usage_is_that_of_the_containers_cgroup_with_both_versions() {
        let mut v1 = usage(
            "4:memory:PATH\n3:cpu,cpuacct:PATH\n2:pids:PATH\n1:blkio:PATH",
            V1,
        );
        let cpu = serde_json::json!({
            "cpu_usage": {
                "total_usage": 90_000_000, "percpu_usage": [80_000_000, 10_000_000],
                "usage_in_kernelmode": 40_000_000, "usage_in_usermode": 50_000_000,
            },
            "throttling_data": {"periods": 3, "throttled_periods": 2, "throttled_time": 1000},
            "system_cpu_usage": 360_000_000, "online_cpus": 2,
        });
        assert_eq!(serde_json::to_value(&v1.cpu).unwrap(), cpu);
        let memory = &v1.memory;
        let numbers = [memory.usage, memory.max_usage, memory.limit, memory.failcnt];
        assert_eq!(numbers, [10, 20, 30, 6]);
        assert_eq!(memory.stats["workingset_refault"], 3);
        assert_eq!([v1.pids.current, v1.pids.limit], [7, 0]);
        let read = [v1.disk_bytes[0].value, v1.disk_operations[0].value];
        assert_eq!(read, [512, 1]);
        v1.cpu.cpu_usage.percpu_usage.clear();
        v1.pids.limit = u64::MAX;
        assert_eq!(usage("0::PATH", V2), v1);
    }

    #[test]
    fn the_kernels_files_are_read_in_both_versions() {
        for (limit, expected) in [
            ("max\n", 4_096),
            ("9223372036854771712\n", 4_096),
            ("100\n", 100),
        ] {
            assert_eq!(memory_limit(limit, 4_096), expected);
        }
        let read = |text| {
            let disks = disks(text, "bytes");
            let row = |disk: DiskCounter| (disk.major, disk.minor, disk.op, disk.value);
            disks.into_iter().map(row).collect::<Vec<_>>()
        };
        let expected = [(8, 1, "read".to_owned(), 5), (8, 1, "write".to_owned(), 6)];
        assert_eq!(
            read("8:1 Read 5\n8:1 Write 6\n8:1 Sync 9\nTotal 11\n"),
            expected
        );
        assert_eq!(read("8:1 rbytes=5 wbytes=6 rios=1 wios=1\n"), expected);
        let dev = "Inter-| Receive | Transmit\n face |bytes packets\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n";
        let interfaces = interfaces(InterfaceDeviceStatus::from_read(dev.as_bytes()).unwrap());
        assert_eq!(interfaces.len(), 1);
        assert_eq!(
            (interfaces["eth0"].rx_bytes, interfaces["eth0"].tx_dropped),
            (1, 8)
        );
    }
}

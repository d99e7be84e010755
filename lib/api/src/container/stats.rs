//! What a container uses of CPU, memory, disk and network, as `docker stats` reads it. These
//! responses have names in lower case.

use std::collections::BTreeMap;

use serde::Serialize;
use swarm_derive::docker;
use swarm_model::time::Timestamp;

use crate::{
    container::Container,
    json::{is_default, rfc3339},
};

/// The lists of `blkio_stats` that only the I/O scheduler CFQ has filled. Linux 5.0 has removed it.
const CFQ_LISTS: [&str; 6] = [
    "io_queue_recursive",
    "io_service_time_recursive",
    "io_wait_time_recursive",
    "io_merged_recursive",
    "io_time_recursive",
    "sectors_recursive",
];

/// The resource usage of one container at one moment. All zero if it does not run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// CPU time.
    pub cpu: CpuStats,
    /// Memory.
    pub memory: MemoryStats,
    /// Processes.
    pub pids: PidsStats,
    /// Bytes that were read from and written to disks.
    pub disk_bytes: Vec<DiskCounter>,
    /// The number of these reads and writes.
    pub disk_operations: Vec<DiskCounter>,
    /// Traffic by interface.
    pub networks: BTreeMap<String, InterfaceStats>,
}

/// CPU time of a container, and of the whole host as the measure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CpuStats {
    /// Time of the container.
    pub cpu_usage: CpuUsage,
    /// Time of the host, idle time included, in nanoseconds.
    pub system_cpu_usage: u64,
    /// Number of CPUs.
    pub online_cpus: u32,
    /// What its CPU limit has held back.
    pub throttling_data: ThrottlingData,
}

/// How often a container has used up its CPU quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ThrottlingData {
    /// The periods in which it has run with a quota.
    pub periods: u64,
    /// Those in which it has used that up.
    pub throttled_periods: u64,
    /// How long it has waited for that reason, in nanoseconds.
    pub throttled_time: u64,
}

/// CPU time of a container in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CpuUsage {
    /// All of it.
    pub total_usage: u64,
    /// The same on each CPU. Only cgroup v1 counts that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub percpu_usage: Vec<u64>,
    /// The part in the kernel.
    pub usage_in_kernelmode: u64,
    /// The part in user space.
    pub usage_in_usermode: u64,
}

/// Memory in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MemoryStats {
    /// What is used, with the page cache.
    pub usage: u64,
    /// The most that was ever used.
    #[serde(skip_serializing_if = "is_default")]
    pub max_usage: u64,
    /// How often the limit was reached (cgroup v1), or reached with nothing to reclaim (v2).
    #[serde(skip_serializing_if = "is_default")]
    pub failcnt: u64,
    /// The limit, or all memory of the host.
    pub limit: u64,
    /// The kernel's `memory.stat`. Clients subtract the inactive page cache.
    pub stats: BTreeMap<String, u64>,
}

/// Processes of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PidsStats {
    /// How many there are.
    pub current: u64,
    /// How many there may be. Without a limit, Docker has none with cgroup v1, and the largest
    /// number with v2.
    #[serde(skip_serializing_if = "is_default")]
    pub limit: u64,
}

/// Bytes or operations that went to or from one disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DiskCounter {
    /// Major number of the disk.
    pub major: u64,
    /// Minor number of the disk.
    pub minor: u64,
    /// `read` or `write`.
    pub op: String,
    /// Their number.
    pub value: u64,
}

/// Traffic of one interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct InterfaceStats {
    pub rx_bytes: u64,
    pub rx_packets: u64,
    pub rx_errors: u64,
    pub rx_dropped: u64,
    pub tx_bytes: u64,
    pub tx_packets: u64,
    pub tx_errors: u64,
    pub tx_dropped: u64,
}

/// One response of `/containers/{id}/stats`.
#[derive(Clone, Debug, Serialize)]
#[expect(clippy::struct_field_names, reason = "the names are Docker's")]
pub struct Stats {
    id: String,
    name: String,
    os_type: &'static str,
    read: String,
    preread: String,
    cpu_stats: CpuStats,
    precpu_stats: CpuStats,
    memory_stats: MemoryStats,
    pids_stats: PidsStats,
    blkio_stats: BTreeMap<&'static str, Vec<DiskCounter>>,
    /// This and the next have values only on Windows.
    num_procs: u32,
    storage_stats: BTreeMap<String, u64>,
    networks: BTreeMap<String, InterfaceStats>,
}

impl Stats {
    /// Describes a sample. Clients compute percentages from the difference to the previous sample.
    pub fn new(
        container: &Container,
        (read, usage): (Timestamp, ResourceUsage),
        (preread, before): (Timestamp, CpuStats),
    ) -> Self {
        let mut blkio_stats = BTreeMap::from(CFQ_LISTS.map(|name| (name, Vec::new())));
        blkio_stats.insert("io_service_bytes_recursive", usage.disk_bytes);
        blkio_stats.insert("io_serviced_recursive", usage.disk_operations);
        Self {
            id: container.id.clone(),
            name: format!("/{}", container.name),
            os_type: "linux",
            read: rfc3339(read),
            preread: rfc3339(preread),
            cpu_stats: usage.cpu,
            precpu_stats: before,
            memory_stats: usage.memory,
            pids_stats: usage.pids,
            blkio_stats,
            num_procs: 0,
            storage_stats: BTreeMap::new(),
            networks: usage.networks,
        }
    }
}

/// The processes of a container in columns.
#[docker]
pub struct Top {
    /// Headers of the columns.
    pub titles: Vec<String>,
    /// The processes.
    pub processes: Vec<Vec<String>>,
}

impl Top {
    /// Selects the container's processes from what `ps` has printed. `None` if there is no column
    /// with their numbers.
    pub fn from_ps(printed: &str, container: &[u32]) -> Option<Self> {
        let mut lines = printed.lines();
        let titles: Vec<String> = words(lines.next()?);
        let number = titles.iter().position(|title| title == "PID")?;
        let belongs = |row: &Vec<String>| {
            let number = row.get(number).and_then(|number| number.parse().ok());
            number.is_some_and(|number| container.contains(&number))
        };
        let rows = lines.map(words).filter(belongs);
        // Only the last column has spaces.
        let processes = rows.map(|mut row| {
            let last = row.split_off((titles.len() - 1).min(row.len()));
            row.push(last.join(" "));
            row
        });
        Some(Self {
            processes: processes.collect(),
            titles,
        })
    }
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_of_the_container_are_selected_from_those_of_the_host() {
        let printed = "UID   PID  PPID CMD\nroot    1     0 /sbin/init\nroot   12     1 sleep 5 6\nx  13 12 sh\n";
        let top = Top::from_ps(printed, &[12, 13, 99]).unwrap();
        assert_eq!(top.titles, ["UID", "PID", "PPID", "CMD"]);
        assert_eq!(
            top.processes,
            [["root", "12", "1", "sleep 5 6"], ["x", "13", "12", "sh"]]
        );
        assert_eq!(Top::from_ps("UID CMD\nroot sh\n", &[12]), None);
    }
}

//! The CPU time and the memory that the whole host uses.

use std::{fs, io};

use swarm_model::agent_call::HostUsage;

const NANO_CPUS: u64 = 1_000_000_000;

/// The host's counters at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostSample {
    /// Ticks of all CPUs together.
    total: u64,
    idle: u64,
    cpus: u64,
    total_memory_bytes: u64,
    available_memory_bytes: u64,
}

impl HostSample {
    pub(crate) fn read() -> io::Result<Self> {
        let stat = fs::read_to_string("/proc/stat")?;
        Ok(Self::parse(&stat, &fs::read_to_string("/proc/meminfo")?))
    }

    fn parse(stat: &str, meminfo: &str) -> Self {
        let number = |text: &str| text.parse::<u64>().unwrap_or(0);
        let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
        // user, nice, system, idle, iowait, irq, softirq, steal. Guests are part of the first two.
        let sum = lines.next().unwrap_or_default().split_whitespace();
        let ticks = sum.skip(1).take(8).map(number);
        let bytes = |name: &str| {
            let rest = meminfo.lines().find_map(|line| line.strip_prefix(name));
            let kilobytes = rest.and_then(|rest| rest.split_whitespace().next());
            kilobytes.map_or(0, number) * 1_024
        };
        Self {
            total: ticks.clone().sum(),
            idle: ticks.skip(3).take(2).sum(),
            cpus: lines.map(|_| 1).sum(),
            total_memory_bytes: bytes("MemTotal:"),
            available_memory_bytes: bytes("MemAvailable:"),
        }
    }

    /// The average CPU since an earlier sample, and the memory now.
    pub(crate) fn since(self, before: Self) -> HostUsage {
        let total = self.total.saturating_sub(before.total);
        let busy = total.saturating_sub(self.idle.saturating_sub(before.idle));
        let memory = self.total_memory_bytes;
        HostUsage {
            nano_cpus: busy * NANO_CPUS / total.max(1) * self.cpus,
            total_nano_cpus: NANO_CPUS * self.cpus,
            memory_bytes: memory.saturating_sub(self.available_memory_bytes),
            total_memory_bytes: memory,
            ..HostUsage::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_busy_unless_it_idles_or_waits_for_a_disk() {
        let sample = |ticks: &str| {
            let stat = format!("cpu  {ticks}\ncpu0 1\ncpu1 1\nintr 5\n");
            HostSample::parse(
                &stat,
                "MemTotal:  4 kB\nMemFree: 1 kB\nMemAvailable: 3 kB\n",
            )
        };
        let before = sample("10 0 10 100 10 0 0 0 5 0");
        let expected = HostUsage {
            nano_cpus: 500_000_000,
            total_nano_cpus: 2_000_000_000,
            memory_bytes: 1_024,
            total_memory_bytes: 4_096,
            ..HostUsage::default()
        };
        assert_eq!(sample("40 0 20 200 60 0 10 0 25 0").since(before), expected);
        assert_eq!(before.since(before).nano_cpus, 0);
    }
}

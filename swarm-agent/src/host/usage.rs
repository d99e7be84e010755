//! The CPU time and the memory that the whole host uses.

use procfs_core::{FromRead as _, Meminfo, ProcResult};
use swarm_model::agent_call::HostUsage;

use super::cpu_ticks::CpuTicks;

const NANO_CPUS: u64 = 1_000_000_000;

/// The host's counters at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostSample {
    ticks: CpuTicks,
    total_memory_bytes: u64,
    available_memory_bytes: u64,
}

impl HostSample {
    pub(crate) fn read() -> ProcResult<Self> {
        let ticks = CpuTicks::read()?;
        let memory = Meminfo::from_file("/proc/meminfo")?;
        Ok(Self {
            ticks,
            total_memory_bytes: memory.mem_total,
            available_memory_bytes: memory.mem_available.unwrap_or(0),
        })
    }

    /// The average CPU since an earlier sample, and the memory now.
    pub(crate) fn since(self, before: Self) -> HostUsage {
        let total = self.ticks.total.saturating_sub(before.ticks.total);
        let idle = self.ticks.idle.saturating_sub(before.ticks.idle);
        let busy = total.saturating_sub(idle);
        let cpus = u64::from(self.ticks.cpus);
        let memory = self.total_memory_bytes;

        HostUsage {
            nano_cpus: busy * NANO_CPUS / total.max(1) * cpus,
            total_nano_cpus: NANO_CPUS * cpus,
            memory_bytes: memory.saturating_sub(self.available_memory_bytes),
            total_memory_bytes: memory,
            ..HostUsage::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::sysinfo::sysinfo;

    use super::*;

    #[test]
    fn cpu_usage_is_the_average_since_the_earlier_sample() {
        let sample = |total, idle| HostSample {
            ticks: CpuTicks {
                total,
                idle,
                cpus: 2,
            },
            total_memory_bytes: 4_096,
            available_memory_bytes: 3_072,
        };
        let before = sample(130, 110);
        let expected = HostUsage {
            nano_cpus: 500_000_000,
            total_nano_cpus: 2_000_000_000,
            memory_bytes: 1_024,
            total_memory_bytes: 4_096,
            ..HostUsage::default()
        };
        assert_eq!(sample(330, 260).since(before), expected);
        assert_eq!(before.since(before).nano_cpus, 0);
    }

    #[test]
    fn a_sample_of_this_host_has_its_memory_in_bytes() {
        let sample = HostSample::read().unwrap();
        // In a container, the file may show less than the system call.
        let plausible = 1 << 28..=sysinfo().unwrap().ram_total();
        assert!(plausible.contains(&sample.total_memory_bytes), "{sample:?}");
    }
}

//! The CPU time of the whole host, from `/proc/stat` (proc_stat(5)).

use procfs_core::{ExplicitSystemInfo, FromReadSI as _, KernelStats, ProcResult};

/// The same on all architectures that Linux supports.
pub(super) const TICKS_PER_SECOND: u64 = 100;

/// The parser of `/proc/stat` reads only the length of a tick from this.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    ticks_per_second: TICKS_PER_SECOND,
    boot_time_secs: 0,
    page_size: 0,
    is_little_endian: cfg!(target_endian = "little"),
};

/// The ticks of all CPUs together since the boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CpuTicks {
    pub(super) total: u64,
    /// Includes the waits for a disk.
    pub(super) idle: u64,
    /// The CPUs that are online.
    pub(super) cpus: u32,
}

impl CpuTicks {
    pub(super) fn read() -> ProcResult<Self> {
        Ok(Self::of(&KernelStats::from_file("/proc/stat", &SYSTEM)?))
    }

    fn of(stats: &KernelStats) -> Self {
        let time = &stats.total;
        let idle = time.idle + time.iowait.unwrap_or(0);
        // The time of guests is part of `user` and `nice`.
        let processes = time.user + time.nice + time.system;
        let others: u64 = [time.irq, time.softirq, time.steal].iter().flatten().sum();

        Self {
            total: idle + processes + others,
            idle,
            cpus: u32::try_from(stats.cpu_time.len()).unwrap_or(u32::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_busy_unless_it_idles_or_waits_for_a_disk() {
        let stat = "cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1 1 1 1 1 1 1 1 1\n\
                    cpu1 0 1 2 3 4 5 6 7 8 9\nintr 5\nctxt 1\nbtime 1\nprocesses 1\n";
        let stats = KernelStats::from_read(stat.as_bytes(), &SYSTEM).unwrap();
        let expected = CpuTicks {
            total: 36,
            idle: 9,
            cpus: 2,
        };
        assert_eq!(CpuTicks::of(&stats), expected);
    }
}

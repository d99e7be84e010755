//! The thresholds from which an agent reports its runtime and its disks.

use alloc::string::String;

use swarm_model::{
    types::{FullDisk, RestartCondition, Task},
    volumes::is_stateless,
};

/// The use from which a disk is reported.
const FULL_PERCENT: u16 = 90;
/// A disk is exhausted when less than a twentieth is left, and less than these amounts.
const ENOUGH_BYTES: u64 = 1 << 30;
const ENOUGH_INODES: u64 = 20_000;

/// The last results of a periodic probe. One failure is no finding: containerd may be restarting, or
/// a disk frozen for a snapshot.
#[derive(Debug, Default)]
pub struct ProbeRecord {
    has_failed: bool,
}

impl ProbeRecord {
    /// Takes the error of a probe, and returns it if it is to be reported.
    pub fn confirm(&mut self, error: Option<String>) -> Option<String> {
        let had_failed = core::mem::replace(&mut self.has_failed, error.is_some());
        error.filter(|_| had_failed)
    }
}

/// Bytes or inodes, as `df` counts them: those that are reserved for root are in neither figure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub used: u64,
    /// 0 for the inodes of a file system that has no fixed number, such as Btrfs.
    pub total: u64,
}

impl Space {
    /// Whether the space is exhausted, and its use in percent. Like `df`, this rounds up.
    fn fullness(self, enough: u64) -> (bool, u16) {
        let percent = (u128::from(self.used) * 100).div_ceil(u128::from(self.total).max(1));
        let is_exhausted = self.total.saturating_sub(self.used) < enough.min(self.total / 20);
        (is_exhausted, u16::try_from(percent).unwrap_or(u16::MAX))
    }
}

/// The finding about the scarcer of a file system's bytes and inodes.
pub fn full_disk(path: &str, bytes: Space, inodes: Space) -> Option<FullDisk> {
    let (bytes, inodes) = (bytes.fullness(ENOUGH_BYTES), inodes.fullness(ENOUGH_INODES));
    let (is_exhausted, percent) = bytes.max(inodes);
    (percent >= FULL_PERCENT).then(|| FullDisk {
        path: path.into(),
        percent,
        is_of_inodes: inodes > bytes,
        is_exhausted,
        consumer: String::new(),
    })
}

/// Whether a task whose process is gone has failed, although the runtime cannot report its exit. Others
/// wait for that report: their data is here, or their exit code decides whether they run again. A
/// server is not meant to succeed, so under `on-failure` its end counts as a failure.
pub fn may_report_gone(task: &Task, is_server: bool) -> bool {
    let restarts = match task.spec.restart.as_ref().map(|it| it.condition) {
        None | Some(RestartCondition::Any) => true,
        Some(RestartCondition::OnFailure) => is_server,
        Some(RestartCondition::None) => false,
    };
    restarts && task.job_iteration.is_none() && is_stateless(&task.spec.container)
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{Mount, MountKind, Version, VolumeMount};

    use super::*;

    #[test]
    fn a_probe_is_reported_from_its_second_failure_until_its_first_success() {
        let mut record = ProbeRecord::default();
        let failures = [true, false, true, true, true, false];
        let reported = failures.map(|fails| record.confirm(fails.then(String::new)).is_some());
        assert_eq!(reported, [false, false, false, true, true, false]);
    }

    #[test]
    fn a_disk_is_reported_in_its_last_tenth_and_exhausted_only_if_little_is_left() {
        for (bytes, inodes, expected) in [
            ((0, 0), (0, 0), None),
            ((890, 1000), (1, 100), None),
            ((891, 1000), (0, 0), Some((90, false, false))),
            ((951, 1000), (92, 100), Some((96, false, true))),
            ((990 << 30, 1000 << 30), (0, 0), Some((99, false, false))),
            ((990 << 30, 1000 << 30), (97, 100), Some((97, true, true))),
        ] {
            let [bytes, inodes] = [bytes, inodes].map(|(used, total)| Space { used, total });
            let found = full_disk("/a", bytes, inodes);
            assert_eq!(
                found.map(|it| (it.percent, it.is_of_inodes, it.is_exhausted)),
                expected
            );
        }
    }

    #[test]
    fn only_a_stateless_task_that_is_meant_to_stay_ends_without_its_exit_code() {
        let [plain, mut job, mut once, mut db] = <[Task; 4]>::default();
        job.job_iteration = Some(Version(1));
        once.spec.restart.get_or_insert_default().condition = RestartCondition::OnFailure;
        let kind = MountKind::Volume(VolumeMount {
            source: "data".into(),
            ..VolumeMount::default()
        });
        db.spec.container.mounts.push(Mount {
            kind,
            ..Mount::default()
        });
        for is_server in [false, true] {
            assert_eq!(
                [&plain, &job, &once, &db].map(|it| may_report_gone(it, is_server)),
                [true, false, is_server, false]
            );
        }
    }
}

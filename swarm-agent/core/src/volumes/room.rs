//! The checks of free space. Each kind of copy leaves its own reserve on the volumes' disk.

/// The reserve at the target of a move.
const MOVE_RESERVE: u64 = 32 << 20;
/// The reserve at both ends of a standby's cycle, and at the target of a restore.
const STANDBY_RESERVE: u64 = 128 << 20;
/// The share of the disk that a backup leaves free, and so does a move under the policy `auto`.
const FREE_PERCENT: u64 = 15;

/// The bytes of a disk. As for `df`, its size is the sum of both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub used: u64,
    pub free: u64,
}

/// A copy does not fit. All sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRoom {
    #[error(
        "not enough disk space: {} MiB are needed, and {} MiB are free",
        needed >> 20,
        free >> 20
    )]
    Space { needed: u64, free: u64 },
    #[error(
        "a local copy would leave less than {FREE_PERCENT} % of the disk free: free {} MiB there",
        lacking.div_ceil(1 << 20)
    )]
    BackupShare { lacking: u64 },
    #[error(
        "the volume would leave less than {FREE_PERCENT} % of the disk free: free {} MiB there, or use `volume move`",
        lacking.div_ceil(1 << 20)
    )]
    MoveShare { lacking: u64 },
}

fn check(needed: u64, free: u64) -> Result<(), NoRoom> {
    if needed > free {
        return Err(NoRoom::Space { needed, free });
    }
    Ok(())
}

/// Checks the room for a volume of `bytes`, of which an earlier attempt has `staged` some.
pub fn for_move(bytes: u64, staged: u64, disk: DiskUsage) -> Result<(), NoRoom> {
    let needed = bytes.saturating_add(MOVE_RESERVE);
    check(needed, disk.free.saturating_add(staged))
}

/// The same for a move that no label and no operator has asked for.
pub fn for_unprompted_move(bytes: u64, staged: u64, disk: DiskUsage) -> Result<(), NoRoom> {
    let reserve = disk.used.saturating_add(disk.free) / 100 * FREE_PERCENT;
    match bytes
        .saturating_sub(staged)
        .saturating_add(reserve)
        .saturating_sub(disk.free)
    {
        0 => for_move(bytes, staged, disk),
        lacking => Err(NoRoom::MoveShare { lacking }),
    }
}

/// Checks the room for two generations of `bytes`, of which the slots have `present`.
pub fn for_standby(bytes: u64, present: u64, disk: DiskUsage) -> Result<(), NoRoom> {
    let missing = bytes.saturating_mul(2).saturating_sub(present);
    check(missing.saturating_add(STANDBY_RESERVE), disk.free)
}

/// Checks that a cycle or a freeze has not used up the reserve.
pub fn standby_reserve(disk: DiskUsage) -> Result<(), NoRoom> {
    check(STANDBY_RESERVE, disk.free)
}

/// Checks the room for the snapshots of a restore.
pub fn for_restore(bytes: u64, disk: DiskUsage) -> Result<(), NoRoom> {
    check(bytes.saturating_add(STANDBY_RESERVE), disk.free)
}

/// Checks the room for further bytes of a backup's local files.
pub fn for_backup(bytes: u64, disk: DiskUsage) -> Result<(), NoRoom> {
    let reserve = disk.used.saturating_add(disk.free) / 100 * FREE_PERCENT;
    match bytes.saturating_add(reserve).saturating_sub(disk.free) {
        0 => Ok(()),
        lacking => Err(NoRoom::BackupShare { lacking }),
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn disk(used: u64, free: u64) -> DiskUsage {
        DiskUsage { used, free }
    }

    #[test]
    fn a_local_copy_leaves_15_percent_of_the_disk_free() {
        let half = disk(50 * GIB, 50 * GIB);
        assert_eq!(for_backup(35 * GIB, half), Ok(()));

        let refusal = for_backup(36 * GIB, half).unwrap_err().to_string();
        assert!(refusal.ends_with("free 1024 MiB there"), "{refusal}");
        for_backup(0, disk(86 * GIB, 14 * GIB)).unwrap_err();
    }

    #[test]
    fn a_move_under_auto_leaves_15_percent_of_the_disk_free() {
        let half = disk(50 * GIB, 50 * GIB);
        assert_eq!(for_unprompted_move(36 * GIB, GIB, half), Ok(()));

        let refusal = for_unprompted_move(36 * GIB, 0, half)
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("free 1024 MiB there"), "{refusal}");
    }

    #[test]
    fn a_move_leaves_32_mib_free_and_a_standby_or_a_restore_128() {
        let free = disk(GIB, 1000 * MIB);
        assert_eq!(for_move(1068 * MIB, 100 * MIB, free), Ok(()));
        assert_eq!(for_standby(486 * MIB, 100 * MIB, free), Ok(()));
        assert_eq!(for_restore(872 * MIB, free), Ok(()));

        for_move(1069 * MIB, 100 * MIB, free).unwrap_err();
        for_standby(487 * MIB, 100 * MIB, free).unwrap_err();
        assert_eq!(
            for_restore(873 * MIB, free).unwrap_err().to_string(),
            "not enough disk space: 1001 MiB are needed, and 1000 MiB are free"
        );
    }
}

//! The files of off-site backups that a release leaves on a node, in
//! `tests/releases/VERSION/backup-copies`: a local copy, and a fetched snapshot before its commit.

#![expect(clippy::unwrap_used, reason = "tests and their helpers")]

use std::{collections::BTreeMap, fs, io, path::Path};

use swarm_agent_core::volumes::{NodeStep, Stamp};
use swarm_agent_volumes::{VolumeDisk, VolumeStore};
use swarm_samples::{copy_release, releases};

const VOLUME: &str = "data";
const RESTORE: u64 = 7;

fn labels() -> BTreeMap<String, String> {
    [("tier".into(), "db".into())].into()
}

/// Makes the volume's local copy, with the file `rows`.
fn write_local_copy(disk: &VolumeDisk, rows: &str) -> io::Result<()> {
    let data = disk.local_copy(VOLUME).unwrap().join("_data");
    fs::create_dir(&data)?;
    fs::write(data.join("rows"), rows)?;
    disk.label_local_copy(VOLUME, &labels()).unwrap();
    Ok(())
}

fn write(directory: &Path) -> io::Result<()> {
    VolumeStore::open(directory).unwrap();
    let disk = VolumeDisk::new(directory);

    // A fetched snapshot has the entries of the local copy from which it was made.
    write_local_copy(&disk, "fetched")?;
    let fetched = disk.take_local_copy(VOLUME).unwrap().unwrap();
    disk.keep_restored(VOLUME, RESTORE, &fetched).unwrap();

    write_local_copy(&disk, "copied")
}

/// Commits a restore, and compares the volume that results.
fn assert_installs(disk: &VolumeDisk, restore: u64, rows: &str) {
    assert_eq!(disk.read(VOLUME).unwrap().restored, Some(restore));
    let install = NodeStep::InstallRestored(Stamp::default());
    disk.apply(VOLUME, &install).unwrap();

    let volume = disk.volume(VOLUME).unwrap().unwrap();
    let found = fs::read_to_string(volume.mountpoint.join("rows")).unwrap();
    assert_eq!(found, rows);
    assert_eq!(volume.labels, labels());
    assert_eq!(disk.restored(VOLUME).unwrap(), None);
}

#[test]
fn the_fetched_snapshot_and_the_local_copy_of_every_release_become_volumes() {
    for release in releases("backup-copies", write).unwrap() {
        let state = tempfile::tempdir().unwrap();
        copy_release(&release, state.path()).unwrap();
        VolumeStore::open(state.path()).unwrap();
        let disk = VolumeDisk::new(state.path());
        assert_installs(&disk, RESTORE, "fetched");

        disk.apply(VOLUME, &NodeStep::SetAside).unwrap();
        let copy = disk.take_local_copy(VOLUME).unwrap().unwrap();
        disk.keep_restored(VOLUME, RESTORE + 1, &copy).unwrap();
        assert_installs(&disk, RESTORE + 1, "copied");
    }
}

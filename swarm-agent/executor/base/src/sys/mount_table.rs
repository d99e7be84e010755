//! The host's mounts, from `/proc/self/mountinfo` (proc_pid_mountinfo(5)).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The types of file systems that several hosts can mount at once.
const NETWORK_TYPES: [&str; 19] = [
    "beegfs",
    "ceph",
    "cifs",
    "fuse.ceph-fuse",
    "fuse.gcsfuse",
    "fuse.glusterfs",
    "fuse.juicefs",
    "fuse.mfs",
    "fuse.rclone",
    "fuse.s3fs",
    "fuse.seaweedfs",
    "fuse.sshfs",
    "gfs2",
    "gpfs",
    "lustre",
    "nfs",
    "nfs4",
    "ocfs2",
    "smb3",
];

#[derive(Debug, PartialEq, Eq)]
pub struct HostMount {
    pub point: PathBuf,
    /// Mounts below it propagate in both directions.
    pub shared: bool,
    /// It receives the mounts of another one.
    pub slave: bool,
    /// Its file system is one that other hosts can mount too.
    pub is_network: bool,
}

/// The mount that a path is on.
pub fn containing(path: &Path) -> io::Result<HostMount> {
    let table = fs::read("/proc/self/mountinfo")?;
    find(&String::from_utf8_lossy(&table), &fs::canonicalize(path)?)
        .ok_or_else(|| io::Error::other("not in the mount table"))
}

pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    Ok(containing(path)?.point == fs::canonicalize(path)?)
}

/// A mount point at `directory` or below it.
pub fn first_below(directory: &Path) -> io::Result<Option<PathBuf>> {
    let (table, directory) = (
        fs::read("/proc/thread-self/mountinfo")?,
        fs::canonicalize(directory)?,
    );
    let table = String::from_utf8_lossy(&table);
    let mut points = table.lines().filter_map(parse).map(|mount| mount.point);
    Ok(points.find(|point| point.starts_with(&directory)))
}

/// The mount points of FUSE at `directory` or below it.
pub fn fuse_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let table = fs::read("/proc/thread-self/mountinfo")?;
    let (table, directory) = (
        String::from_utf8_lossy(&table),
        fs::canonicalize(directory)?,
    );
    let lines = table.lines().filter(|line| line.contains(" - fuse"));
    let points = lines.filter_map(parse).map(|mount| mount.point);
    Ok(points.filter(|it| it.starts_with(&directory)).collect())
}

/// Whether a path, as it is written, leads through a mount of FUSE. Asks no file system.
pub(super) fn is_below_fuse(path: &Path) -> bool {
    let table = fs::read("/proc/thread-self/mountinfo").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let lines = table.lines().filter(|line| line.contains(" - fuse"));
    lines
        .filter_map(parse)
        .any(|mount| path.starts_with(mount.point))
}

/// Of two mounts at one place the later one is visible, and `max_by_key` returns the last.
fn find(table: &str, path: &Path) -> Option<HostMount> {
    let mounts = table.lines().filter_map(parse);
    let above = mounts.filter(|mount| path.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.as_os_str().len())
}

fn parse(line: &str) -> Option<HostMount> {
    let mut fields = line.split(' ');
    let point = fields.nth(4)?.replace("\\040", " ").replace("\\134", "\\");
    let optional = fields.by_ref().skip(1).take_while(|field| *field != "-");
    let optional: Vec<_> = optional.collect();
    let has = |tag| optional.iter().any(|field| field.starts_with(tag));
    Some(HostMount {
        point: point.into(),
        shared: has("shared:"),
        slave: has("master:"),
        is_network: NETWORK_TYPES.contains(&fields.next()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_on_the_innermost_and_latest_mount_above_it() {
        let table = "1 0 8:1 / / rw shared:1 - ext4 /dev/a rw\n\
                     2 1 0:2 / /a\\040b rw shared:2 - tmpfs x rw\n\
                     3 2 0:3 / /a\\040b rw master:2 - tmpfs x rw\n\
                     4 1 0:4 / /srv rw - nfs4 shared:9 rw\n";
        for (path, point, shared, slave) in [
            ("/srv2", "/", true, false),
            ("/a b/c", "/a b", false, true),
            ("/srv", "/srv", false, false),
        ] {
            let expected = HostMount {
                point: point.into(),
                shared,
                slave,
                is_network: path == "/srv",
            };
            assert_eq!(find(table, Path::new(path)), Some(expected));
        }
    }
}

//! Copies between file systems that differ in what they list and take.

use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rustix::fs::{FallocateFlags, IFlags, XattrFlags, fallocate, ioctl_setflags, lsetxattr};

use super::*;
use crate::{Snapshot, allocated_bytes, clone_time, copy, has_reflinks, uncompressed_bytes};

/// A file system in a file, which is unmounted when this is dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn new(top: &Path, kind: &str) -> Self {
        let (image, path) = (top.join(format!("{kind}.img")), top.join(kind));
        fs::create_dir(&path).unwrap();
        let run = |command: &mut Command| {
            assert!(command.output().unwrap().status.success(), "{command:?}");
        };
        if kind == "ramfs" {
            run(Command::new("mount").args(["-t", kind, kind]).arg(&path));
        } else {
            File::create(&image).unwrap().set_len(320 << 20).unwrap();
            run(Command::new(format!("mkfs.{kind}")).arg("-q").arg(&image));
            run(Command::new("mount")
                .args(["-o", "loop"])
                .arg(&image)
                .arg(&path));
        }
        Self(path)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        drop(Command::new("umount").arg(&self.0).status());
    }
}

/// The ACL that gives one user all rights.
pub(super) fn acl(user: u32) -> Vec<u8> {
    // Version 2, then the owner, the user, the group, the mask and the others.
    let entries = [(1_u32, !0_u32), (2, user), (4, !0), (16, !0), (32, !0)];
    let words = entries.iter().flat_map(|(tag, id)| [tag | 7 << 16, *id]);
    [2].into_iter()
        .chain(words)
        .flat_map(u32::to_le_bytes)
        .collect()
}

fn set_acls(source: &Path, user: u32) {
    let set = |path: &Path, name| lsetxattr(path, name, &acl(user), XattrFlags::empty()).unwrap();
    set(source, "system.posix_acl_access");
    set(source, "system.posix_acl_default");
    set(&source.join("file"), "system.posix_acl_access");
}

#[test]
#[ignore = "needs root"]
fn acls_and_preallocated_space_move_between_ext4_xfs_and_btrfs_in_all_directions() {
    const RESERVED: u64 = 4 << 20;
    let top = tempdir().unwrap();
    let disks = ["ext4", "xfs", "btrfs"].map(|kind| Mounted::new(top.path(), kind));
    for (number, (from, to)) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)]
        .into_iter()
        .enumerate()
    {
        let name = number.to_string();
        let [source, target, index] =
            [&disks[from].0, &disks[to].0, top.path()].map(|it| it.join(&name));
        fs::create_dir(&source).unwrap();
        let file = File::create(source.join("file")).unwrap();
        fallocate(&file, FallocateFlags::empty(), 0, RESERVED).unwrap();
        File::create(source.join("sparse"))
            .unwrap()
            .set_len(RESERVED)
            .unwrap();
        lsetxattr(source.join("file"), "user.a", b"1", XattrFlags::empty()).unwrap();
        if from == 2 {
            lsetxattr(&source, "btrfs.compression", b"zstd", XattrFlags::empty()).unwrap();
        }
        let mut base = None;
        for (user, is_last) in [(5, false), (6, true)] {
            set_acls(&source, user);
            let copied = copy(
                &source,
                &target,
                &index,
                Pass { base, is_last },
                &mut |_| Ok(()),
            );
            base = Some(copied.unwrap().id);
            assert_eq!(listing(&target), listing(&source), "{}", target.display());
        }
        for bytes in [uncompressed_bytes(&source), allocated_bytes(&target)] {
            assert!(
                (RESERVED..2 * RESERVED).contains(&bytes),
                "{bytes} in {}",
                target.display()
            );
        }
    }
}

#[test]
#[ignore = "needs root"]
fn an_attribute_that_the_destination_refuses_ends_the_pass_with_its_name() {
    let pair = Pair::new();
    let without_acls = Mounted::new(pair.top.path(), "ramfs");
    fs::write(pair.from("file"), "text").unwrap();
    set_acls(&pair.from(""), 5);
    let copied = copy(
        &pair.from(""),
        &without_acls.0,
        &pair.path("index"),
        Pass::default(),
        &mut |_| Ok(()),
    );
    let error = copied.unwrap_err().to_string();
    assert!(
        error.contains("cannot store the extended attribute system.posix_acl_access"),
        "{error}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_snapshot_sends_what_the_source_had_when_it_was_taken_with_and_without_reflinks() {
    let top = tempdir().unwrap();
    for (kind, clones) in [("ext4", false), ("xfs", true), ("btrfs", true)] {
        let disk = Mounted::new(top.path(), kind);
        let pair = Pair {
            top: tempfile::tempdir_in(&disk.0).unwrap(),
            base: None,
        };
        let (source, index, mut base) = (pair.from(""), pair.path("index"), None);
        [&source, &index]
            .into_iter()
            .try_for_each(fs::create_dir)
            .unwrap();
        assert_eq!(has_reflinks(&source, &index), clones, "{kind}");
        // Each byte stands for 128 KiB. Files grow, shrink, and get zeros.
        let write = |name, blocks: &[u8]| {
            let content: Vec<_> = blocks.iter().map(|it| vec![*it; 128 << 10]).collect();
            fs::write(pair.from(name), content.concat()).unwrap();
        };
        let rounds: [([&[u8]; 3], u64); 3] = [
            ([&[1, 2, 3], &[4], &[5, 6, 7, 8]], 8),
            ([&[1, 9, 3, 4], &[4, 5], &[0, 6]], 3),
            ([&[1, 9, 3, 4], &[6], &[0, 6, 0, 8]], 2),
        ];
        for (files, changed) in rounds {
            for (name, blocks) in ["a", "b", "c"].into_iter().zip(files) {
                write(name, blocks);
            }
            let (expected, mut stream) = (listing(&source), Vec::new());
            let snapshot = Snapshot::take(&source, &index, base, &|| Ok(())).unwrap();
            write("a", &[42; 3]);
            snapshot.send(&mut stream).unwrap();
            let summary = pair.receive(&stream).unwrap();
            assert_eq!(
                (listing(&pair.to("")), summary.sent_bytes),
                (expected, changed << 17),
                "{kind}"
            );
            base = Some(summary.id);
        }
    }
}

/// A pair on the disk, whose source has the empty file `table`.
fn with_table(disk: &Mounted) -> (Pair, File) {
    let top = tempfile::tempdir_in(&disk.0).unwrap();
    let pair = Pair { top, base: None };
    for name in ["from", "index"] {
        fs::create_dir(pair.path(name)).unwrap();
    }
    let table = File::create(pair.from("table")).unwrap();
    (pair, table)
}

/// Copies a snapshot, and returns the number of parts that it has cloned. Its check refuses the
/// part after `limit`.
fn cloned_parts(pair: &Pair, limit: u64) -> io::Result<u64> {
    let (parts, spooler) = (AtomicU64::new(0), std::thread::current().id());
    let check = || {
        if std::thread::current().id() != spooler && parts.fetch_add(1, Relaxed) == limit {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    };
    let mut stream = Vec::new();
    Snapshot::take(&pair.from(""), &pair.path("index"), None, &check)?.send(&mut stream)?;
    pair.receive(&stream)?;
    pair.assert_equal();
    Ok(parts.into_inner())
}

#[test]
#[ignore = "needs root"]
fn a_fragmented_file_is_read_or_cloned_in_parts_between_which_the_snapshot_can_end() {
    let top = tempdir().unwrap();
    for kind in ["xfs", "btrfs"] {
        let disk = Mounted::new(top.path(), kind);
        let ((pair, table), began) = (with_table(&disk), SystemTime::now());
        table.set_len((40 << 20) + 1).unwrap();
        for extent in 0..600 {
            table.write_all_at(&[7; 4096], extent * 8192).unwrap();
        }
        assert_eq!(cloned_parts(&pair, 9).unwrap(), 0, "{kind}");
        table.write_all_at(&vec![8; 24 << 20], 8 << 20).unwrap();
        assert_eq!(cloned_parts(&pair, 9).unwrap(), 5, "{kind}");
        assert_eq!(
            cloned_parts(&pair, 2).unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
        let estimates = [began, began + Duration::from_hours(1)]
            .map(|it| clone_time(&pair.from(""), it).as_millis());
        assert_eq!(estimates, [3, 0], "{kind}");
    }
}

#[test]
#[ignore = "needs root"]
fn btrfs_clones_a_file_whose_copy_on_write_flag_differs_from_the_directory_of_the_clones() {
    let top = tempdir().unwrap();
    let disk = Mounted::new(top.path(), "btrfs");
    for flagged in ["from/table", "index"] {
        let (pair, table) = with_table(&disk);
        ioctl_setflags(File::open(pair.path(flagged)).unwrap(), IFlags::NOCOW).unwrap();
        // A refused clone would end with the first of the two parts.
        for offset in [0, 129 << 20] {
            table.write_all_at(&vec![7; 1 << 20], offset).unwrap();
        }
        assert_eq!(cloned_parts(&pair, 9).unwrap(), 2, "{flagged}");
    }
}

//! What single passes keep, send and read.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, lchown, symlink};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::UNIX_EPOCH;

use rustix::fs::{CWD, FileType, Mode, OFlags, XattrFlags, lsetxattr, mknodat};

use super::*;
use crate::blocks::{BLOCK, BLOCK_BYTES};
use crate::sender::settling::can_settle;
use crate::{allocated_bytes, copy};

fn write_at(path: &Path, offset: u64, bytes: &[u8]) {
    let mut options = File::options();
    let file = options.write(true).create(true).truncate(false).open(path);
    file.unwrap().write_all_at(bytes, offset).unwrap();
}

fn is_read_during(file: &Path, work: impl FnOnce()) -> bool {
    use rustix::fs::inotify::{CreateFlags, WatchFlags, add_watch, init};
    let watcher = init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
    add_watch(&watcher, file, WatchFlags::ACCESS).unwrap();
    work();
    rustix::io::read(&watcher, &mut [0_u8; 1024][..]).is_ok()
}

#[test]
#[ignore = "needs root"]
fn owners_attributes_acls_and_all_kinds_of_files_are_kept() {
    let mut pair = Pair::new();
    let odd = OsStr::from_bytes(b"\xff\n");
    fs::create_dir(pair.from("sub")).unwrap();
    fs::write(pair.from("sub/file"), "text").unwrap();
    fs::write(pair.from(odd), "text").unwrap();
    symlink("/nowhere", pair.from("link")).unwrap();
    for (name, kind, device) in [
        ("pipe", FileType::Fifo, 0),
        ("socket", FileType::Socket, 0),
        ("null", FileType::CharacterDevice, 0x103),
    ] {
        mknodat(CWD, pair.from(name), kind, Mode::RUSR, device).unwrap();
    }
    let names = ["sub/file", "sub", "link", "pipe", "null", ""];
    for name in names {
        lchown(pair.from(name), Some(472), Some(7)).unwrap();
        lsetxattr(pair.from(name), "trusted.a", b"1", XattrFlags::empty()).unwrap();
    }
    fs::set_permissions(pair.from("sub/file"), Permissions::from_mode(0o4750)).unwrap();
    let acl = file_systems::acl(5);
    for name in ["system.posix_acl_access", "system.posix_acl_default"] {
        lsetxattr(pair.from("sub"), name, &acl, XattrFlags::empty()).unwrap();
    }
    pair.pass(false);
    pair.assert_equal();

    // In the destination it inherits an ACL that it must not keep.
    fs::rename(pair.from(odd), pair.from("sub/moved")).unwrap();
    write_at(&pair.from("sub/file"), 0, b"next");
    for name in names {
        rustix::fs::lremovexattr(pair.from(name), "trusted.a").unwrap();
    }
    pair.pass(true);
    pair.assert_equal();
}

#[test]
fn a_later_pass_sends_only_the_blocks_that_differ() {
    let mut pair = Pair::new();
    fs::write(pair.from("table"), vec![1; 10 * BLOCK_BYTES]).unwrap();
    assert_eq!(pair.pass(false).sent_bytes, 10 * BLOCK);
    write_at(&pair.from("table"), 3 * BLOCK + 5, b"row");
    write_at(&pair.from("table"), 5 * BLOCK, &vec![0; BLOCK_BYTES]);
    let last = pair.pass(true);
    assert_eq!((last.files, last.sent_bytes), (1, BLOCK));
    pair.assert_equal();
    assert!(pair.send(true).1.len() < 200, "nothing differs");
}

#[test]
fn a_file_is_read_until_it_has_settled_in_any_pass() {
    let mut pair = Pair::new();
    let file = pair.from("file");
    fs::write(&file, "text").unwrap();
    let (written, mut stream) = (fs::metadata(&file).unwrap().modified().unwrap(), Vec::new());
    let (source, index) = (pair.from(""), pair.path("index"));
    send_at(written, &source, &index, Pass::default(), &mut stream).unwrap();
    pair.base = Some(pair.receive(&stream).unwrap().id);
    assert!(is_read_during(&file, || _ = pair.pass(false)));
    let settles = can_settle(&File::open(source).unwrap()).unwrap();
    assert_eq!(is_read_during(&file, || _ = pair.pass(true)), !settles);
}

#[test]
fn exchanged_directories_are_seen_although_sizes_and_times_are_equal() {
    let mut pair = Pair::new();
    for name in ["blue", "grey"] {
        fs::create_dir(pair.from(name)).unwrap();
        let file = pair.from(name).join("file");
        fs::write(&file, name).unwrap();
        File::open(file).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    pair.pass(false);
    for (old, new) in [("blue", "x"), ("grey", "blue"), ("x", "grey")] {
        fs::rename(pair.from(old), pair.from(new)).unwrap();
    }
    pair.pass(true);
    pair.assert_equal();
}

#[test]
fn holes_are_neither_read_nor_written() {
    let mut pair = Pair::new();
    // Reading it would take many minutes.
    write_at(&pair.from("sparse"), 1 << 40, b"end");
    write_at(&pair.from("sparse"), 1 << 20, b"start");
    let first = pair.pass(false);
    assert_eq!(first.sent_bytes, BLOCK + 3);
    assert_eq!(first.total_bytes, allocated_bytes(&pair.from("")));
    assert!(allocated_bytes(&pair.to("")) <= first.total_bytes);
    let (copy, mut end) = (File::open(pair.to("sparse")).unwrap(), [0; 3]);
    copy.read_exact_at(&mut end, 1 << 40).unwrap();
    assert_eq!(&end, b"end");
}

#[test]
fn another_base_or_a_damaged_index_makes_the_pass_full() {
    let mut pair = Pair::new();
    fs::write(pair.from("file"), "text").unwrap();
    pair.base = Some(pair.pass(false).id ^ 1);
    assert_eq!(pair.pass(false).sent_bytes, 4);
    write_at(&pair.path("index/index-1"), 12, b"damage");
    assert_eq!(pair.pass(false).sent_bytes, 4);
    assert_eq!(pair.pass(false).sent_bytes, 0);
}

#[test]
fn a_tree_deeper_than_the_longest_path_is_copied_and_removed() {
    let mut pair = Pair::new();
    let name = "d".repeat(20);
    let descend = |top: PathBuf, visit: &dyn Fn(&File)| {
        (0..500).fold(File::open(top).unwrap(), |parent, _| {
            visit(&parent);
            let child = rustix::fs::openat(parent, &name, OFlags::DIRECTORY, Mode::empty());
            child.unwrap().into()
        })
    };
    let make = |parent: &File| rustix::fs::mkdirat(parent, &name, Mode::RWXU).unwrap();
    rustix::fs::symlinkat("bottom", descend(pair.from(""), &make), "link").unwrap();
    pair.pass(false);
    let link = rustix::fs::readlinkat(descend(pair.to(""), &|_| ()), "link", Vec::new());
    assert_eq!(link.unwrap().as_bytes(), b"bottom");
    fs::remove_dir_all(pair.from(&name)).unwrap();
    pair.pass(true);
    pair.assert_equal();
}

#[test]
fn files_may_come_and_go_during_a_pass_that_is_not_the_last() {
    let (pair, is_done) = (Pair::new(), AtomicBool::new(false));
    let run = |base, is_last| {
        let (pass, index) = (Pass { base, is_last }, pair.path("index"));
        copy(&pair.from(""), &pair.to(""), &index, pass, &mut |_| Ok(())).map(|it| Some(it.id))
    };
    let base = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut random = fastrand::Rng::with_seed(1);
            while !is_done.load(Relaxed) {
                random::mutate(&pair.from(""), &mut random);
            }
        });
        let base = (0..30).try_fold(None, |base, _| run(base, false));
        is_done.store(true, Relaxed);
        base
    });
    run(base.unwrap(), true).unwrap();
    pair.assert_equal();
}

#[test]
fn an_error_at_either_end_is_the_error_of_the_pass() {
    let pair = Pair::new();
    fs::write(pair.from("file"), vec![1; 40 * BLOCK_BYTES]).unwrap();
    let (to, index, pass) = (pair.to(""), pair.path("index"), Pass::default());
    let ended = copy(&pair.from(""), &to, &index, pass, &mut |_| {
        Err(io::Error::other("enough"))
    });
    assert_eq!(ended.unwrap_err().to_string(), "enough");
    let failed = copy(&pair.from("missing"), &to, &index, pass, &mut |_| Ok(()));
    assert!(
        failed
            .unwrap_err()
            .to_string()
            .starts_with("cannot read the source: No such file")
    );
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_keeps_its_error_kind_and_no_mount_point_is_crossed() {
    use nix::mount::{MsFlags, mount, umount};
    let pair = Pair::new();
    fs::write(pair.from("file"), vec![1; 4 * BLOCK_BYTES]).unwrap();
    let (stream, small) = (pair.send(false).1, pair.to("small"));
    fs::create_dir(&small).unwrap();
    mount(
        Some("tmpfs"),
        &small,
        Some("tmpfs"),
        MsFlags::empty(),
        Some("size=64k"),
    )
    .unwrap();
    let full = receive(&small, &mut &stream[..], &mut |_| Ok(()));
    let (crossed, is_kept) = (pair.receive(&stream), small.join("file").exists());
    umount(&small).unwrap();
    assert_eq!(full.unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(crossed.unwrap_err().kind(), io::ErrorKind::CrossesDevices);
    assert!(is_kept);
}

#[test]
fn a_fingerprint_changes_with_any_write_but_with_no_read() {
    let mut pair = Pair::new();
    let look = |pair: &Pair| crate::fingerprint(&pair.from(""), pair.top.path()).unwrap();
    assert!(look(&pair).is_empty);
    let file = pair.from("sub/file");
    fs::create_dir(pair.from("sub")).unwrap();
    fs::write(&file, "old").unwrap();
    let before = look(&pair);
    pair.pass(false);
    pair.assert_equal();
    assert_eq!(look(&pair), before);
    let modified = fs::metadata(&file).unwrap().modified().unwrap();
    write_at(&file, 0, b"new");
    File::open(&file).unwrap().set_modified(modified).unwrap();
    let after = look(&pair);
    assert!(after.directory == before.directory && after.files != before.files);
}

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, symlink};

use swarm_api::dockerignore::Ignore;
use tar::{EntryType, Header};

use super::*;

fn pack(path: &Path, name: &str, ignore: &str) -> Vec<u8> {
    let mut archive = Vec::new();
    let mut packer = Packer::new(&mut archive, Owners::Root);
    let ignore = Ignore::parse(ignore).unwrap();
    packer.add_tree(path, name.as_ref(), &ignore).unwrap();
    packer.finish().unwrap();
    archive
}

fn unpack(archive: &[u8], directory: &Path) -> io::Result<u64> {
    let unpacker = Unpacker {
        directory: directory.canonicalize().unwrap(),
        name: "copy".into(),
        named_entries: true,
        keep_owners: false,
    };
    unpacker.unpack(archive)
}

#[test]
fn a_tree_arrives_under_its_new_name_with_links_and_modes() {
    let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (from, long) = (from.path(), "n".repeat(200));
    fs::create_dir(from.join("d")).unwrap();
    fs::write(from.join("d").join(&long), "text").unwrap();
    fs::hard_link(from.join("d").join(&long), from.join("hard")).unwrap();
    fs::set_permissions(from.join("hard"), Permissions::from_mode(0o4750)).unwrap();
    fs::set_permissions(from.join("d"), Permissions::from_mode(0o1770)).unwrap();
    symlink("/nowhere", from.join("soft")).unwrap();
    nix::unistd::mkfifo(&from.join("pipe"), nix::sys::stat::Mode::S_IRUSR).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(from.join("socket")).unwrap();

    let archive = pack(from, "top", "");
    for _again in 0..2 {
        assert_eq!(unpack(&archive, to.path()).unwrap(), 4);
    }
    let copy = to.path().join("copy");
    let stat = |name: &str| fs::symlink_metadata(copy.join(name)).unwrap();
    assert_eq!(fs::read(copy.join("d").join(long)).unwrap(), b"text");
    assert_eq!((stat("hard").nlink(), stat("hard").mode()), (2, 0o100_750));
    assert_eq!(stat("d").mode(), 0o41_770);
    assert_eq!(
        fs::read_link(copy.join("soft")).unwrap(),
        Path::new("/nowhere")
    );
    assert!(stat("pipe").file_type().is_fifo() && !copy.join("socket").exists());
}

#[test]
fn ignored_files_stay_out_and_exceptions_are_found_in_ignored_directories() {
    let from = tempfile::tempdir().unwrap();
    for file in ["a", "d/keep", "d/x", "e/y"] {
        let path = from.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    let archive = pack(from.path(), "", "d\ne\n!*/keep");
    let mut archive = tar::Archive::new(&archive[..]);
    let name = |entry: tar::Entry<'_, _>| entry.path().unwrap().display().to_string();
    let names: Vec<String> = archive.entries().unwrap().flatten().map(name).collect();
    assert_eq!(names, ["a", "d/keep"]);
}

#[test]
fn no_entry_writes_outside_the_destination() {
    let (file, soft, hard) = (EntryType::Regular, EntryType::Symlink, EntryType::Link);
    for entries in [
        vec![(file, "top/../victim", "")],
        vec![(soft, "top/up", ".."), (file, "top/up/victim", "")],
        vec![(hard, "top/link", "top/../victim")],
        vec![(soft, "top/up", ".."), (hard, "top/link", "top/up/victim")],
    ] {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, name, link) in [&[(EntryType::Directory, "top", "")], &entries[..]].concat() {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(link).unwrap();
            header.set_entry_type(kind);
            header.set_mode(0o755);
            header.set_size(0);
            header.set_cksum();
            builder.append(&header, io::empty()).unwrap();
        }
        let to = tempfile::tempdir().unwrap();
        let victim = to.path().join("victim");
        fs::write(&victim, "kept").unwrap();
        let error = unpack(&builder.into_inner().unwrap(), to.path()).unwrap_err();
        assert!(
            error.to_string().contains("outside the destination"),
            "{error}"
        );
        assert_eq!(fs::read(&victim).unwrap(), b"kept");
        assert_eq!(fs::metadata(&victim).unwrap().nlink(), 1);
    }
}

#[test]
#[ignore = "needs root"]
fn capabilities_are_sent_and_are_extracted_only_with_the_owners() {
    let net_raw = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let directory = tempfile::tempdir().unwrap();
    let ping = directory.path().join("ping");
    fs::write(&ping, "").unwrap();
    rustix::fs::setxattr(&ping, CAPABILITY, &net_raw, rustix::fs::XattrFlags::empty()).unwrap();
    for (keep_owners, expected) in [(true, &net_raw[..]), (false, &[])] {
        let unpacker = Unpacker {
            directory: directory.path().canonicalize().unwrap(),
            name: "copy".into(),
            named_entries: true,
            keep_owners,
        };
        unpacker.unpack(&pack(&ping, "ping", "")[..]).unwrap();
        let (copy, mut value) = (ping.with_file_name("copy"), [0; 24]);
        let length = rustix::fs::getxattr(copy, CAPABILITY, &mut value).unwrap_or(0);
        assert_eq!(&value[..length], expected);
    }
}

#[test]
fn a_directory_and_a_file_do_not_replace_each_other() {
    let [with_file, with_directory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (file, directory) = (
        with_file.path().join("copy"),
        with_directory.path().join("copy"),
    );
    fs::write(&file, "kept").unwrap();
    fs::create_dir_all(directory.join("kept")).unwrap();
    for (source, to) in [(&file, &with_directory), (&directory, &with_file)] {
        let error = unpack(&pack(source, "top", ""), to.path()).unwrap_err();
        assert!(error.to_string().contains("cannot overwrite"), "{error}");
    }
    assert!(file.is_file() && directory.join("kept").is_dir());
}

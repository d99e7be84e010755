//! Volumes that are other file systems, such as a share of an NFS server: the options `type`, `device` and `o` of Docker's
//! `local` driver, which are those of mount(8).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount as mount_at, umount2};

use crate::Error;
use crate::host::mount_table::is_mount_point;

/// Fails if the driver cannot use these options. Each of them needs the ones that stand behind it.
pub(crate) fn check_options(volume: &str, options: &BTreeMap<String, String>) -> Result<(), Error> {
    const NEEDS: [(&str, &[&str]); 3] = [
        ("device", &["type"]),
        ("o", &["device", "type"]),
        ("type", &["device"]),
    ];
    let refuse = |reason: String| Error::VolumeOptions {
        name: volume.to_owned(),
        reason,
    };
    for name in options.keys() {
        if name == "size" {
            let text = "quota size requested but no quota support";
            return Err(refuse(text.to_owned()));
        }
        let known = NEEDS.iter().find(|(known, _)| known == name);
        let (_, needs) = known.ok_or_else(|| refuse(format!("invalid option: {name:?}")))?;
        if let Some(missing) = needs.iter().find(|needed| !options.contains_key(**needed)) {
            return Err(refuse(format!("missing required option: {missing:?}")));
        }
    }
    Ok(())
}

/// Mounts what the options name, unless something is mounted there.
pub(super) fn mount(options: &BTreeMap<String, String>, target: &Path) -> Result<(), Error> {
    let text = |name: &str| options.get(name).map_or("", String::as_str);
    let (device, kind) = (text("device"), text("type"));
    let fail = |source: io::Error| Error::MountVolume {
        device: device.to_owned(),
        target: target.to_owned(),
        source: Arc::new(source),
    };
    if is_mount_point(target).map_err(fail)? {
        return Ok(());
    }
    let (flags, mut data) = split_options(text("o"));
    if matches!(kind, "nfs" | "nfs4" | "cifs") {
        data = with_address(&data).map_err(fail)?;
    }
    let call = |flags| {
        mount_at(Some(device), target, Some(kind), flags, Some(data.as_str()))
            .map_err(|errno| fail(errno.into()))
    };
    call(flags)?;
    // The kernel ignores the other flags of a bind mount until it is mounted again.
    if flags.contains(MsFlags::MS_BIND) && flags != MsFlags::MS_BIND {
        let again = call(flags | MsFlags::MS_REMOUNT);
        if again.is_err() {
            unmount(target)?;
        }
        return again;
    }
    Ok(())
}

/// Succeeds as well if nothing is mounted there.
pub(super) fn unmount(target: &Path) -> Result<(), Error> {
    match umount2(target, MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(Error::file("unmount volume", target)(errno.into())),
    }
}

/// The flags and the data of mount(2) for the options of mount(8). Of two opposite options, the last one counts.
fn split_options(options: &str) -> (MsFlags, String) {
    const FLAGS: [(&str, &str, MsFlags); 10] = [
        ("ro", "rw", MsFlags::MS_RDONLY),
        ("nosuid", "suid", MsFlags::MS_NOSUID),
        ("nodev", "dev", MsFlags::MS_NODEV),
        ("noexec", "exec", MsFlags::MS_NOEXEC),
        ("sync", "async", MsFlags::MS_SYNCHRONOUS),
        ("noatime", "atime", MsFlags::MS_NOATIME),
        ("nodiratime", "diratime", MsFlags::MS_NODIRATIME),
        ("relatime", "norelatime", MsFlags::MS_RELATIME),
        ("strictatime", "nostrictatime", MsFlags::MS_STRICTATIME),
        ("bind", "nobind", MsFlags::MS_BIND),
    ];
    let (mut flags, mut data) = (MsFlags::empty(), Vec::new());
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let known = FLAGS
            .iter()
            .find(|(on, off, _)| [*on, *off].contains(&option));
        match (option, known) {
            ("defaults", _) => {}
            ("rbind", _) => flags |= MsFlags::MS_BIND | MsFlags::MS_REC,
            (_, Some((on, _, flag))) => flags.set(*flag, option == *on),
            (_, None) => data.push(option),
        }
    }
    (flags, data.join(","))
}

/// The kernel does not look names up, so the server's name in `addr=` is replaced by its address.
fn with_address(data: &str) -> io::Result<String> {
    let mut options = Vec::new();
    for option in data.split(',') {
        let name = option.strip_prefix("addr=");
        options.push(match name.filter(|name| name.parse::<IpAddr>().is_err()) {
            None => option.to_owned(),
            Some(name) => {
                let found = (name, 0).to_socket_addrs()?.next();
                let found =
                    found.ok_or_else(|| io::Error::other(format!("no such host: {name}")))?;
                format!("addr={}", found.ip())
            }
        });
    }
    Ok(options.join(","))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn options_are_checked_as_by_docker() {
        for (given, expected) in [
            (options(&[]), Ok(())),
            (
                options(&[
                    ("type", "nfs"),
                    ("o", "addr=10.0.0.9"),
                    ("device", ":/data"),
                ]),
                Ok(()),
            ),
            (options(&[("foo", "1")]), Err("invalid option: \"foo\"")),
            (
                options(&[("o", "rw")]),
                Err("missing required option: \"device\""),
            ),
            (
                options(&[("device", "/x")]),
                Err("missing required option: \"type\""),
            ),
            (
                options(&[("size", "1g")]),
                Err("quota size requested but no quota support"),
            ),
        ] {
            let checked = check_options("v", &given).map_err(|error| error.to_string());
            let expected = expected.map_err(|text| format!("create v: {text}"));
            assert_eq!(checked, expected);
        }
    }

    #[test]
    fn mount_options_become_flags_and_data() {
        let (flags, data) = split_options("rw,addr=10.0.0.9,nolock,ro,soft,noatime,defaults");
        assert_eq!(flags, MsFlags::MS_RDONLY | MsFlags::MS_NOATIME);
        assert_eq!(data, "addr=10.0.0.9,nolock,soft");
        assert_eq!(with_address(&data).unwrap(), data);
        assert_eq!(
            with_address("addr=localhost").unwrap().split('=').count(),
            2
        );
    }

    /// Needs root, as all tests of this crate with mounts do.
    #[test]
    fn a_volume_is_mounted_once_and_its_content_stays_when_it_is_unmounted() {
        let directory = tempfile::tempdir().unwrap();
        let (device, target) = (directory.path().join("a b"), directory.path().join("to"));
        fs::create_dir(&device).unwrap();
        fs::create_dir(&target).unwrap();
        fs::write(device.join("file"), "kept").unwrap();
        let device = device.to_str().unwrap();
        let given = options(&[("type", "none"), ("o", "bind,ro"), ("device", device)]);
        mount(&given, &target).unwrap();
        mount(&given, &target).unwrap();
        assert_eq!(fs::read_to_string(target.join("file")).unwrap(), "kept");
        assert!(
            fs::write(target.join("new"), "").is_err(),
            "it is read-only"
        );
        unmount(&target).unwrap();
        assert_eq!(fs::read_dir(&target).unwrap().count(), 0);
        unmount(&target).unwrap();
        let missing = options(&[("type", "nosuchfs"), ("device", "/x")]);
        let error = mount(&missing, &target).unwrap_err().to_string();
        assert!(
            error.starts_with("failed to mount local volume: mount /x:"),
            "{error}"
        );
    }
}

//! Volumes that are other file systems, such as a share of an NFS server: the options `type`,
//! `device` and `o` of Docker's `local` driver, which are those of mount(8).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;

use nix::mount::{MsFlags, mount as mount_at};
use swarm_executor_base::Error;
use swarm_executor_base::sys::mount_table::is_mount_point;
use swarm_executor_base::sys::mounts;

/// Fails if the driver cannot use these options. Each of them needs the ones that stand behind it.
pub fn check_options(volume: &str, options: &BTreeMap<String, String>) -> Result<(), Error> {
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
    mount_with(options, target, MsFlags::empty())
}

/// Gives a mounted file system these options.
pub(super) fn remount(options: &BTreeMap<String, String>, target: &Path) -> Result<(), Error> {
    mount_with(options, target, MsFlags::MS_REMOUNT)
}

/// Whether two sets of options name the same files.
pub(super) fn is_same_device(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> bool {
    const PLACES: [&str; 6] = [
        "addr=",
        "ip=",
        "prefixpath=",
        "subvol",
        "lowerdir=",
        "upperdir=",
    ];
    let is_place = |option: &&str| PLACES.iter().any(|name| option.starts_with(name));
    ["type", "device"]
        .iter()
        .all(|name| old.get(*name) == new.get(*name))
        && listed(old)
            .filter(is_place)
            .eq(listed(new).filter(is_place))
}

/// Whether the options differ only in values that a remount of a tmpfs changes.
pub(super) fn is_resize(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> bool {
    let is_limit = |name: &&str| ["size", "nr_blocks", "nr_inodes"].contains(name);
    let name = |option: &'_ str| option.split('=').next().filter(is_limit).map(str::to_owned);
    let is_covered = |option: &str| {
        listed(new)
            .any(|other| other == option || (name(option).is_some() && name(other) == name(option)))
    };
    old.get("type") == new.get("type")
        && listed(old).all(is_covered)
        && listed(new)
            .all(|option| name(option).is_some() || listed(old).any(|other| other == option))
}

fn listed(options: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    options
        .get("o")
        .into_iter()
        .flat_map(|text| text.split(','))
}

fn mount_with(
    options: &BTreeMap<String, String>,
    target: &Path,
    how: MsFlags,
) -> Result<(), Error> {
    let text = |name: &str| options.get(name).map_or("", String::as_str);
    let (device, kind) = (text("device"), text("type"));
    let fail = |source: io::Error| Error::MountVolume {
        device: device.to_owned(),
        target: target.to_owned(),
        source: Arc::new(source),
    };
    if how.is_empty() && is_mount_point(target).map_err(fail)? {
        return Ok(());
    }
    let (flags, mut data) = split_options(text("o"));
    if matches!(kind, "nfs" | "nfs4" | "cifs" | "smb3") {
        data = with_address(device, &data, resolve).map_err(fail)?;
    }
    let call = |flags| {
        mount_at(Some(device), target, Some(kind), flags, Some(data.as_str()))
            .map_err(|errno| fail(errno.into()))
    };
    call(flags | how)?;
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
    mounts::unmount(target).map_err(Error::file("unmount volume", target))
}

/// The flags and the data of mount(2) for the options of mount(8). Of two opposite options, the
/// last one counts.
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
    // Two commas are one in a CIFS password.
    let is_kept = |option: &&str| !option.is_empty() || options.contains("pass");
    for option in options.split(',').filter(is_kept) {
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

/// The kernel does not look names up, so it gets the server's address in `addr=`. Without that
/// option the server is the one in `device`, which keeps its name: CIFS servers check it.
fn with_address(
    device: &str,
    data: &str,
    resolve: fn(&str) -> io::Result<IpAddr>,
) -> io::Result<String> {
    let mut options = Vec::new();
    let mut has_server = false;
    // Two commas are one in a CIFS password, so empty options stay.
    for option in data.split(',').filter(|_| !data.is_empty()) {
        options.push(match option.split_once('=') {
            Some((key @ ("addr" | "ip"), server)) => {
                has_server = true;
                format!("{key}={}", resolve(server)?)
            }
            Some(_) | None => option.to_owned(),
        });
    }
    if let Some(server) = server_of(device).filter(|_| !has_server) {
        options.push(format!("addr={}", resolve(server)?));
    }
    Ok(options.join(","))
}

/// The server in `//server/share`, `\\server\share` or `server:/export`.
fn server_of(device: &str) -> Option<&str> {
    let server = match device
        .strip_prefix("//")
        .or_else(|| device.strip_prefix(r"\\"))
    {
        Some(rest) => rest.split(['/', '\\']).next()?,
        None => device.split_once(":/")?.0,
    };
    Some(server.trim_matches(['[', ']'])).filter(|server| !server.is_empty())
}

/// Prefers IPv4, as Docker does.
fn resolve(server: &str) -> io::Result<IpAddr> {
    let failed = |reason: String| io::Error::other(format!("cannot resolve {server}: {reason}"));
    let found = (server, 0)
        .to_socket_addrs()
        .map_err(|error| failed(error.to_string()))?;
    let first = found
        .map(|address| address.ip())
        .min_by_key(IpAddr::is_ipv6);
    first.ok_or_else(|| failed("no such host".to_owned()))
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
    }

    #[test]
    fn servers_are_given_to_the_kernel_by_address() {
        let known = |server: &str| {
            assert_eq!(server, "nas");
            Ok(IpAddr::from([192, 0, 2, 9]))
        };
        for (device, options, expected) in [
            (":/data", "addr=nas,soft", "addr=192.0.2.9,soft"),
            ("nas:/data", "", "addr=192.0.2.9"),
            ("//nas/my share", "user=a", "user=a,addr=192.0.2.9"),
            (
                r"\\nas\share",
                "password=a,,b",
                "password=a,,b,addr=192.0.2.9",
            ),
            ("//other/share", "ip=nas", "ip=192.0.2.9"),
        ] {
            let (_flags, data) = split_options(options);
            assert_eq!(with_address(device, &data, known).unwrap(), expected);
        }
        assert!(resolve("localhost").unwrap().is_loopback());
    }

    /// Needs root, as all tests of this crate with mounts do.
    #[test]
    #[ignore = "needs root"]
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

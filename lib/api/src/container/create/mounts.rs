//! `Binds`, `Mounts`, `Tmpfs` and `VolumesFrom`. The executor makes the checks that need the host.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    standalone::VolumesFrom,
    types::{self, BindMount, MountKind, VolumeDriver, VolumeMount},
};

use super::{HostConfig, require};
use crate::{HttpError, container::mount::Mount};

const ACCESS: &[&str] = &["ro", "rw"];
const PROPAGATIONS: &[&str] = &[
    "private", "rprivate", "shared", "rshared", "slave", "rslave",
];
/// A mode has at most one word of each row. SELinux labels and the consistency of Docker Desktop
/// have no effect on a host without them, as in Docker.
const MODES: [&[&str]; 5] = [
    ACCESS,
    PROPAGATIONS,
    &["nocopy"],
    &["z", "Z"],
    &["consistent", "cached", "delegated"],
];

/// The options of a tmpfs that have no value, besides the propagations.
const TMPFS_FLAGS: &str = "defaults ro rw suid nosuid dev nodev exec noexec sync async dirsync \
    mand nomand atime noatime diratime nodiratime relatime norelatime strictatime nostrictatime \
    noswap";
const TMPFS_VALUES: [&str; 7] = [
    "size",
    "mode",
    "uid",
    "gid",
    "nr_inodes",
    "nr_blocks",
    "mpol",
];

/// `Binds` and `Mounts`.
pub(super) fn read(host: &HostConfig) -> Result<Vec<types::Mount>, HttpError> {
    let driver = VolumeDriver::named(&host.volume_driver);
    let binds = host.binds.iter().map(|text| bind(text, &driver));
    let mounts = binds.chain(host.mounts.iter().map(mount));
    let mounts = mounts.collect::<Result<Vec<_>, _>>()?;
    let targets = mounts.iter().map(|mount| &mount.target);
    let mut seen = BTreeSet::new();
    for target in targets.chain(host.tmpfs.keys()).map(|path| clean(path)) {
        let is_new = seen.insert(target.clone());
        require(is_new, || format!("Duplicate mount point: {target}"))?;
    }
    Ok(mounts)
}

/// Docker's warning about a `VolumeDriver` that does not apply to all volumes.
pub(super) fn ignored_driver(host: &HostConfig) -> Option<String> {
    let is_plugin = !VolumeDriver::named(&host.volume_driver).is_local();
    let text = "the container-wide volume-driver configuration is ignored for volumes specified via 'mount'. Use '--mount type=volume,volume-driver=...' instead";
    (is_plugin && host.mounts.iter().any(|mount| mount.kind == "volume")).then(|| text.to_owned())
}

/// An absolute path without `.`, `..` and repeated slashes.
pub(super) fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            name => parts.push(name),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Checks and cleans a path in the container.
fn target(path: &str) -> Result<String, String> {
    let cleaned = clean(path);
    if path.is_empty() {
        Err("field Target must not be empty".to_owned())
    } else if !path.starts_with('/') {
        Err(format!(
            "invalid mount path: '{path}' mount path must be absolute"
        ))
    } else if cleaned == "/" {
        Err("invalid specification: destination can't be '/'".to_owned())
    } else {
        Ok(cleaned)
    }
}

/// The words of a mode such as `ro,z`, if it is valid.
fn mode_words(mode: &str) -> Option<Vec<&str>> {
    let words: Vec<_> = mode.split(',').filter(|_| !mode.is_empty()).collect();
    let row = |word| MODES.iter().position(|row| row.contains(word));
    let rows = words.iter().map(row).collect::<Option<BTreeSet<_>>>()?;
    (rows.len() == words.len()).then_some(words)
}

/// Source, target and mode of an entry of `Binds`.
fn split(text: &str) -> Option<[&str; 3]> {
    match text.split(':').collect::<Vec<_>>()[..] {
        ["", ..] => None,
        [target] => Some(["", target, ""]),
        [_, mode] if mode_words(mode).is_some() => None,
        [source, target] => Some([source, target, ""]),
        [source, target, mode] => Some([source, target, mode]),
        _ => None,
    }
}

/// The mode that an entry of `Binds` gives the mount at `destination`.
pub(in crate::container) fn bind_mode<'a>(
    host: &'a HostConfig,
    destination: &str,
) -> Option<&'a str> {
    let mut binds = host.binds.iter().filter_map(|text| split(text));
    let [.., mode] = binds.find(|[_, target, _]| clean(target) == destination)?;
    Some(mode).filter(|mode| !mode.is_empty())
}

/// Docker replies to an invalid entry with status 500.
fn bind(text: &str, driver: &VolumeDriver) -> Result<types::Mount, HttpError> {
    let invalid =
        |more: &str| HttpError::new(500, format!("invalid volume specification: '{text}'{more}"));
    let [source, path, mode] = split(text).ok_or_else(|| invalid(""))?;
    let words = mode_words(mode);
    let words = words.ok_or_else(|| HttpError::new(500, format!("invalid mode: {mode}")))?;
    let is_bind = source.starts_with('/');
    let name = if is_bind { "bind" } else { "volume" };
    let refuse = |reason: &str| {
        invalid(&format!(
            ": invalid mount config for type \"{name}\": {reason}"
        ))
    };
    let propagation = words.iter().find(|word| PROPAGATIONS.contains(word));
    let kind = match (is_bind, propagation, words.contains(&"nocopy")) {
        (true, _, true) => return Err(refuse("field VolumeOptions must not be specified")),
        (false, Some(_), _) => return Err(refuse("field BindOptions must not be specified")),
        (true, propagation, false) => MountKind::Bind(BindMount {
            source: clean(source),
            propagation: propagation.copied().unwrap_or_default().to_owned(),
            create_source: true,
            ..BindMount::default()
        }),
        (false, None, no_copy) => MountKind::Volume(VolumeMount {
            source: source.to_owned(),
            no_copy,
            driver: driver.clone(),
            ..VolumeMount::default()
        }),
    };
    Ok(types::Mount {
        target: target(path).map_err(|reason| refuse(&reason))?,
        read_only: words.contains(&"ro"),
        kind,
    })
}

fn mount(mount: &Mount) -> Result<types::Mount, HttpError> {
    let kind = mount.kind.as_str();
    let invalid = |reason: &str| {
        HttpError::invalid(format!(
            "invalid mount config for type \"{kind}\": {reason}"
        ))
    };
    let subpath = mount.volume_options.as_ref().map_or("", |it| &it.subpath);
    let leaves_volume = subpath.starts_with('/') || subpath.split('/').any(|part| part == "..");
    let is_anonymous = mount.source.is_empty();
    let fault = match kind {
        "npipe" | "cluster" | "image" => {
            let field = format!("HostConfig.Mounts.Type \"{kind}\"");
            return Err(HttpError::unsupported(field));
        }
        "tmpfs" if !is_anonymous => Some("field Source must not be specified"),
        "volume" if is_anonymous && mount.read_only => {
            Some("must not set ReadOnly mode when using anonymous volumes")
        }
        "volume" if is_anonymous && !subpath.is_empty() => {
            Some("must not set Subpath when using anonymous volumes")
        }
        "volume" if leaves_volume => Some("subpath must be a relative path within the volume"),
        "bind" | "volume" | "tmpfs" => None,
        _ => Some("mount type unknown"),
    };
    fault.map_or(Ok(()), |reason| Err(invalid(reason)))?;
    check_options(mount)?;
    Ok(types::Mount {
        target: target(&mount.target).map_err(|reason| invalid(&reason))?,
        ..mount.clone().into_core()?
    })
}

/// Refuses the options of another type.
fn check_options(mount: &Mount) -> Result<(), HttpError> {
    let kind = mount.kind.as_str();
    for (name, of_kind, is_set) in [
        ("BindOptions", "bind", mount.bind_options.is_some()),
        ("VolumeOptions", "volume", mount.volume_options.is_some()),
        ("TmpfsOptions", "tmpfs", mount.tmpfs_options.is_some()),
    ] {
        require(!is_set || kind == of_kind, || {
            format!("{name} must not be specified on mount type \"{kind}\"")
        })?;
    }
    Ok(())
}

/// The paths of `Config.Volumes`. Docker takes a relative one from the root.
pub(super) fn volumes<'a>(
    paths: impl Iterator<Item = &'a String>,
) -> Result<Vec<String>, HttpError> {
    let checked = paths.map(|path| target(&clean(path)).map_err(HttpError::invalid));
    checked.collect()
}

pub(super) fn tmpfs(host: &HostConfig) -> Result<BTreeMap<String, Vec<String>>, HttpError> {
    let option = |option: &str| {
        let is_known = match option.split_once('=') {
            Some((name, _)) => TMPFS_VALUES.contains(&name),
            None => PROPAGATIONS.contains(&option) || TMPFS_FLAGS.split(' ').any(|it| it == option),
        };
        require(is_known, || format!("invalid tmpfs option {option:?}")).map(|()| option.to_owned())
    };
    let mut mounts = BTreeMap::new();
    for (path, options) in &host.tmpfs {
        let options = options.split(',').filter(|option| !option.is_empty());
        let options = options.map(option).collect::<Result<_, _>>()?;
        mounts.insert(target(path).map_err(HttpError::invalid)?, options);
    }
    Ok(mounts)
}

pub(super) fn volumes_from(host: &HostConfig) -> Result<Vec<VolumesFrom>, HttpError> {
    let read = |text: &String| {
        require(
            !text.is_empty(),
            || "volumes-from specification cannot be an empty string",
        )?;
        let (container, mode) = text.split_once(':').unwrap_or((text, ""));
        let is_inherited = |word: &&str| PROPAGATIONS.contains(word) || *word == "nocopy";
        let words = mode_words(mode).filter(|words| !words.iter().any(is_inherited));
        let words = words.ok_or_else(|| HttpError::invalid(format!("invalid mode: {mode}")))?;
        Ok(VolumesFrom {
            container: container.to_owned(),
            read_only: words.contains(&"ro"),
        })
    };
    host.volumes_from.iter().map(read).collect()
}

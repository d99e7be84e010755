//! The mounts of a service.

use swarm_api::container::mount::{BindOptions, Mount, TmpfsOptions, VolumeDriver, VolumeOptions};

use super::model::{self, Service};
use super::stack::{Stack, texts};
use crate::values::mount;

pub(super) fn of(stack: &Stack, service: &Service) -> Result<Vec<Mount>, String> {
    let volumes = service.volumes.iter().map(|volume| convert(stack, volume));
    let memory = service.tmpfs.iter().map(|text| Ok(tmpfs(text)?.0));
    volumes.chain(memory).collect()
}

/// The options of a tmpfs in `docker run` that the mounts of a service cannot have.
const IGNORED: &[&str] = &[
    "async",
    "atime",
    "dev",
    "diratime",
    "dirsync",
    "gid",
    "huge",
    "inode32",
    "inode64",
    "mand",
    "mpol",
    "noatime",
    "nodiratime",
    "nomand",
    "norelatime",
    "nostrictatime",
    "noswap",
    "nr_blocks",
    "nr_inodes",
    "relatime",
    "strictatime",
    "suid",
    "sync",
    "uid",
];

/// `TARGET[:rw,exec,size=64m,mode=1777]`. Also returns the options that are ignored.
pub(super) fn tmpfs(text: &str) -> Result<(Mount, Vec<&str>), String> {
    let (target, given) = text.split_once(':').unwrap_or((text, ""));
    let (mut options, mut read_only, mut ignored) = (TmpfsOptions::default(), false, Vec::new());
    for option in given.split(',').map(str::trim) {
        let invalid = || format!("invalid tmpfs option {option:?}");
        match option.split_once('=').unwrap_or((option, "")) {
            // Every tmpfs has these.
            ("" | "defaults" | "nosuid" | "nodev", "") => {}
            ("ro" | "rw", "") => read_only = option == "ro",
            ("exec", "") => options.options = vec![vec![option.to_owned()]],
            ("noexec", "") => options.options.clear(),
            ("size", share) if share.ends_with('%') => ignored.push(option),
            ("size", size) => {
                options.size_bytes = swarm_go::byte_size::parse(size).map_err(|_| invalid())?;
            }
            ("mode", mode) => options.mode = u32::from_str_radix(mode, 8).map_err(|_| invalid())?,
            (name, _) if IGNORED.contains(&name) => ignored.push(option),
            _ => return Err(invalid()),
        }
    }
    let mount = Mount {
        kind: "tmpfs".to_owned(),
        target: target.to_owned(),
        read_only,
        tmpfs_options: Some(options).filter(|it| *it != TmpfsOptions::default()),
        ..Mount::default()
    };
    Ok((mount, ignored))
}

fn convert(stack: &Stack, given: &model::Mount) -> Result<Mount, String> {
    let kind = match given.kind.as_str() {
        "" => "volume",
        kind => kind,
    };
    let foreign = [
        ("bind", given.bind.is_some()),
        ("volume", given.volume.is_some()),
        ("tmpfs", given.tmpfs.is_some()),
    ];
    if let Some((other, _)) = foreign.iter().find(|(name, set)| *set && *name != kind) {
        return Err(format!("{other} options are incompatible with type {kind}"));
    }
    let mut mount = Mount {
        kind: kind.to_owned(),
        source: given.source.clone(),
        target: given.target.clone(),
        read_only: given.read_only.unwrap_or_default(),
        ..Mount::default()
    };
    match (kind, given.source.as_str()) {
        ("volume", "") => mount.volume_options = given.volume.as_ref().map(own_options),
        ("volume", source) => {
            let volume = defined(stack, source)?;
            mount.source = stack.name_of(source, &volume.name, volume.external);
            mount.volume_options = Some(volume_options(stack, given, volume));
        }
        ("bind", "") => return Err("invalid bind source, source cannot be empty".to_owned()),
        ("bind", _) => set_bind_options(&mut mount, given.bind.as_ref())?,
        ("tmpfs", "") => mount.tmpfs_options = given.tmpfs.as_ref().map(tmpfs_options),
        ("tmpfs", _) => return Err("invalid tmpfs source, source must be empty".to_owned()),
        _ => return Err(format!("volume type {kind:?} is not supported in a swarm")),
    }
    Ok(mount)
}

fn defined<'a>(stack: &'a Stack, name: &str) -> Result<&'a model::Volume, String> {
    let volume = stack.project.volumes.get(name);
    volume.ok_or_else(|| format!("undefined volume {name:?}"))
}

fn set_bind_options(mount: &mut Mount, given: Option<&model::Bind>) -> Result<(), String> {
    let Some(bind) = given else {
        return Ok(());
    };
    mount.bind_options = Some(BindOptions {
        propagation: bind.propagation.clone(),
        create_mountpoint: bind.create_host_path,
        ..BindOptions::default()
    });
    match bind.recursive.as_str() {
        "" => Ok(()),
        word => mount::recursive(mount, word),
    }
}

fn own_options(own: &model::VolumeMount) -> VolumeOptions {
    VolumeOptions {
        no_copy: own.nocopy.unwrap_or_default(),
        subpath: own.subpath.clone(),
        labels: texts(&own.labels),
        ..VolumeOptions::default()
    }
}

fn volume_options(stack: &Stack, given: &model::Mount, volume: &model::Volume) -> VolumeOptions {
    let mut options = given.volume.as_ref().map_or_default(own_options);
    if volume.external != Some(true) {
        options.labels.extend(stack.labels(&volume.labels));
        let has_driver = !volume.driver.is_empty() || !volume.driver_opts.is_empty();
        options.driver_config = has_driver.then(|| VolumeDriver {
            name: volume.driver.clone(),
            options: texts(&volume.driver_opts),
        });
    }
    options
}

fn tmpfs_options(given: &model::Tmpfs) -> TmpfsOptions {
    TmpfsOptions {
        size_bytes: given.size,
        mode: given.mode,
        ..TmpfsOptions::default()
    }
}

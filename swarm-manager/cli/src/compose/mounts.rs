//! The mounts of a service.

use swarm_api::mount::{BindOptions, Mount, TmpfsOptions, VolumeDriver, VolumeOptions};

use super::model::{self, Service};
use super::stack::Stack;
use crate::values::mount;

pub(super) fn of(stack: &Stack, service: &Service) -> Result<Vec<Mount>, String> {
    let volumes = service.volumes.iter().map(|volume| convert(stack, volume));
    volumes
        .chain(service.tmpfs.iter().map(|text| tmpfs(text)))
        .collect()
}

/// `TARGET[:size=64m,mode=1777]`.
fn tmpfs(text: &str) -> Result<Mount, String> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let options = options.split(',').filter(|option| !option.is_empty());
    let options = options.fold(String::new(), |all, option| all + ",tmpfs-" + option);
    mount::parse(&format!("type=tmpfs,target={target}{options}"))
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
            let volumes = &stack.project.volumes;
            let volume = volumes.get(source);
            let volume = volume.ok_or_else(|| format!("undefined volume {source:?}"))?;
            mount.source = stack.name_of(source, &volume.name, volume.external);
            mount.volume_options = Some(volume_options(stack, given, volume));
        }
        ("bind", "") => return Err("invalid bind source, source cannot be empty".to_owned()),
        ("bind", _) => {
            mount.bind_options = given.bind.as_ref().map(|bind| BindOptions {
                propagation: bind.propagation.clone(),
                ..BindOptions::default()
            });
        }
        ("tmpfs", "") => {
            let options = given.tmpfs.as_ref();
            mount.tmpfs_options = options.map(tmpfs_options).transpose()?;
        }
        ("tmpfs", _) => return Err("invalid tmpfs source, source must be empty".to_owned()),
        _ => return Err(format!("volume type {kind:?} is not supported in a swarm")),
    }
    Ok(mount)
}

fn own_options(own: &model::VolumeMount) -> VolumeOptions {
    VolumeOptions {
        no_copy: own.nocopy.unwrap_or_default(),
        subpath: own.subpath.clone(),
        ..VolumeOptions::default()
    }
}

fn volume_options(stack: &Stack, given: &model::Mount, volume: &model::Volume) -> VolumeOptions {
    let mut options = given.volume.as_ref().map(own_options).unwrap_or_default();
    if volume.external != Some(true) {
        options.labels = stack.labels(&volume.labels);
        let has_driver = !volume.driver.is_empty() || !volume.driver_opts.is_empty();
        let settings = volume.driver_opts.iter();
        options.driver_config = has_driver.then(|| VolumeDriver {
            name: volume.driver.clone(),
            options: settings
                .map(|(name, value)| (name.clone(), value.clone().unwrap_or_default()))
                .collect(),
        });
    }
    options
}

fn tmpfs_options(given: &model::Tmpfs) -> Result<TmpfsOptions, String> {
    let mode = match given.mode.as_str() {
        "" => 0,
        // The octal number was read with the file.
        mode => mode
            .parse()
            .map_err(|_| format!("invalid tmpfs mode: {mode}"))?,
    };
    Ok(TmpfsOptions {
        size_bytes: given.size.unwrap_or_default(),
        mode,
        ..TmpfsOptions::default()
    })
}

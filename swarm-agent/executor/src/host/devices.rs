//! Finds the device nodes of the host that a container gets.

use std::cell::LazyCell;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use oci_spec::runtime::LinuxDeviceType;
use swarm_model::standalone::runtime::Device;
use swarm_model::types::is_cdi_name;

use super::cdi;
use crate::Error;

/// What the runtime makes itself below `/dev`, or mounts there.
const NOT_PASSED_ON: [&str; 6] = ["console", "ptmx", "pts", "shm", "mqueue", "fd"];

/// An entry of `linux.devices` in the runtime specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeviceNode {
    /// In the container.
    pub(crate) path: String,
    pub(crate) kind: LinuxDeviceType,
    pub(crate) major: i64,
    pub(crate) minor: i64,
    pub(crate) file_mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl DeviceNode {
    /// The device at `source`, which may be a symlink, under the name `target`.
    pub(crate) fn find(source: &str, target: &str) -> io::Result<Self> {
        let node = Self::of(&fs::metadata(source)?, target);
        node.ok_or_else(|| io::Error::other("not a device node"))
    }

    fn of(metadata: &Metadata, target: &str) -> Option<Self> {
        let kind = metadata.file_type();
        (kind.is_char_device() || kind.is_block_device()).then(|| Self {
            path: target.to_owned(),
            kind: if kind.is_char_device() {
                LinuxDeviceType::C
            } else {
                LinuxDeviceType::B
            },
            major: nix::sys::stat::major(metadata.rdev()).cast_signed(),
            minor: nix::sys::stat::minor(metadata.rdev()).cast_signed(),
            file_mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
        })
    }
}

/// The nodes of one `--device`.
pub(crate) fn of_user(device: &Device) -> Result<Vec<DeviceNode>, Error> {
    let Device { source, target, .. } = device;
    let mut nodes = Vec::new();
    collect(Path::new(source), target, &[], &mut nodes);
    if nodes.is_empty() {
        // Docker's client derives its exit code from Go's text, which is in lower case.
        let node = DeviceNode::find(source, target).map_err(|error| {
            Error::invalid_setting(format!(
                "error gathering device information while adding custom device {source:?}: {}",
                error.to_string().to_lowercase()
            ))
        })?;
        nodes.push(node);
    }
    Ok(nodes)
}

/// Those of these paths and CDI names with which no container would start now, and why.
pub fn missing(cdi_spec_dirs: &[PathBuf], names: &[String]) -> Vec<(String, Error)> {
    let files = LazyCell::new(|| cdi::Files::read(cdi_spec_dirs));
    let find = |name: &String| {
        if !is_cdi_name(name) {
            let device = Device {
                source: name.clone(),
                target: name.clone(),
                access: String::new(),
            };
            return of_user(&device).map(drop);
        }
        let edits = cdi::edits_in(&files, std::slice::from_ref(name))?;
        let mut nodes = edits.iter().flat_map(|edits| &edits.device_nodes);
        nodes.try_for_each(|node| node.resolve((0, 0)).map(drop))?;
        edits.iter().try_for_each(check_files)
    };
    let failed = |name: &String| Some((name.clone(), find(name).err()?));
    names.iter().filter_map(failed).collect()
}

/// A driver's upgrade removes the libraries that an older CDI file mounts.
fn check_files(edits: &cdi::Edits) -> Result<(), Error> {
    let sources = edits.mounts.iter().map(|mount| &mount.host_path);
    let paths = sources.chain(edits.hooks.iter().map(|hook| &hook.path));
    // The source of a file system such as tmpfs is only a name.
    for path in paths.filter(|path| path.is_absolute()) {
        fs::metadata(path).map_err(Error::file("stale CDI file: cannot find", path))?;
    }
    Ok(())
}

/// Every device of the host, for `--privileged`.
pub(crate) fn all() -> Vec<DeviceNode> {
    let mut nodes = Vec::new();
    collect(Path::new("/dev"), "/dev", &NOT_PASSED_ON, &mut nodes);
    nodes
}

/// Adds the devices below a directory, without following symlinks. One that vanishes meanwhile is
/// left out.
fn collect(directory: &Path, target: &str, skipped: &[&str], nodes: &mut Vec<DeviceNode>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.metadata()) else {
            continue;
        };
        if skipped.contains(&name.as_str()) {
            continue;
        }
        let target = format!("{target}/{name}");
        if metadata.is_dir() {
            collect(&entry.path(), &target, &[], nodes);
        }
        nodes.extend(DeviceNode::of(&metadata, &target));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_missing_while_its_cdi_file_names_a_missing_library_or_hook() {
        let directory = tempfile::tempdir().unwrap();
        let [library, hook] = ["lib.so.1", "hook"].map(|name| directory.path().join(name));
        let file = serde_json::json!({
            "cdiVersion": "0.5.0",
            "kind": "example.com/gpu",
            "devices": [{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/null"}]}}],
            "containerEdits": {
                "mounts": [{"hostPath": library, "containerPath": "/l", "options": ["rbind"]}],
                "hooks": [{"hookName": "createContainer", "path": hook}],
            },
        });
        fs::write(directory.path().join("gpu.json"), file.to_string()).unwrap();
        let found = || missing(&[directory.path().into()], &["example.com/gpu=0".into()]);
        for absent in [library, hook] {
            assert!(matches!(&found()[..], [(_, Error::File { path, .. })] if *path == absent));
            fs::write(absent, "").unwrap();
        }
        assert!(found().is_empty());
    }
}

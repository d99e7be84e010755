//! The Container Device Interface: files in which vendors describe what a container needs to use
//! their devices (<https://github.com/cncf-tags/container-device-interface/blob/main/SPEC.md>).
//! They are read at each start, because drivers generate them anew at boot.

use std::fs;
use std::path::{Path, PathBuf};

use oci_spec::runtime::LinuxDeviceType;
use serde::{Deserialize, de::IgnoredAny};

use super::children;
use super::devices::DeviceNode;
use crate::Error;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    /// `vendor/class`.
    kind: String,
    devices: Vec<Device>,
    /// They apply once if any of the devices is used.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    name: String,
    #[serde(default)]
    container_edits: Edits,
}

/// Changes of a container. An unknown one makes the file invalid, as the specification demands.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Edits {
    pub(crate) env: Vec<String>,
    pub(crate) device_nodes: Vec<Node>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) additional_gids: Vec<u32>,
    intel_rdt: Option<IgnoredAny>,
    net_devices: Vec<IgnoredAny>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Node {
    path: String,
    host_path: Option<String>,
    #[serde(rename = "type")]
    kind: Option<LinuxDeviceType>,
    major: Option<i64>,
    minor: Option<i64>,
    file_mode: Option<u32>,
    permissions: Option<String>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mount {
    pub(crate) container_path: String,
    pub(crate) host_path: PathBuf,
    #[serde(default, rename = "type")]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) options: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Hook {
    #[serde(rename = "hookName")]
    pub(crate) stage: Stage,
    pub(crate) path: PathBuf,
    #[serde(default)]
    pub(crate) args: Vec<String>,
    #[serde(default)]
    pub(crate) env: Vec<String>,
    pub(crate) timeout: Option<u32>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stage {
    Prestart,
    CreateRuntime,
    CreateContainer,
    StartContainer,
    Poststart,
    Poststop,
}

impl Node {
    /// Fills in from the host what the file leaves out. By default the node belongs to `owner`,
    /// the container's user and group.
    pub(crate) fn resolve(&self, owner: (u32, u32)) -> Result<DeviceNode, Error> {
        let source = self.host_path.as_ref().unwrap_or(&self.path);
        let of_host = DeviceNode::find(source, &self.path);
        let mode = of_host.as_ref().map_or(0o666, |node| node.file_mode);
        let (kind, major, minor) = match (self.kind, self.major) {
            (Some(LinuxDeviceType::P), _) => (LinuxDeviceType::P, 0, 0),
            (Some(kind), Some(major @ 1..)) => (kind, major, self.minor.unwrap_or(0)),
            _ => of_host
                .map(|node| (node.kind, node.major, node.minor))
                .map_err(|error| failed(&format!("cannot use the device {source}: {error}")))?,
        };
        Ok(DeviceNode {
            path: self.path.clone(),
            kind,
            major,
            minor,
            file_mode: self.file_mode.map_or(mode, |mode| mode & 0o7777),
            uid: self.uid.unwrap_or(owner.0),
            gid: self.gid.unwrap_or(owner.1),
        })
    }

    /// What the device cgroup allows.
    pub(crate) fn access(&self) -> &str {
        match self.permissions.as_deref() {
            None | Some("") => "rwm",
            Some("none") => "",
            Some(access) => access,
        }
    }
}

fn failed(reason: &str) -> Error {
    Error::invalid_setting(format!("CDI device injection failed: {reason}"))
}

/// The edits for devices with names such as `vendor/class=name`. A later directory takes
/// precedence.
pub(crate) fn edits(directories: &[PathBuf], names: &[String]) -> Result<Vec<Edits>, Error> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    edits_in(&Files::read(directories), names)
}

/// The specifications of a host.
pub(super) struct Files<'a> {
    directories: &'a [PathBuf],
    /// Those of each directory, by priority.
    specs: Vec<Vec<(PathBuf, Spec)>>,
    faults: Vec<String>,
}

impl<'a> Files<'a> {
    pub(super) fn read(directories: &'a [PathBuf]) -> Self {
        let mut faults = Vec::new();
        let by_priority = directories.iter().rev();
        let specs = by_priority
            .map(|it| read_directory(it, &mut faults))
            .collect();
        Self {
            directories,
            specs,
            faults,
        }
    }
}

pub(super) fn edits_in(files: &Files<'_>, names: &[String]) -> Result<Vec<Edits>, Error> {
    let (mut edits, mut used) = (Vec::new(), Vec::<&Path>::new());
    for (index, name) in names.iter().enumerate() {
        if names[..index].contains(name) {
            continue;
        }
        let mut found = files.specs.iter().map(|specs| definitions(specs, name));
        let found = found.find(|found| !found.is_empty()).unwrap_or_default();
        let (path, spec, device) = match found[..] {
            [only] => only,
            [] => return Err(unresolvable(name, files.directories, &files.faults)),
            [(first, ..), (second, ..), ..] => {
                let (first, second) = (first.display(), second.display());
                return Err(failed(&format!("both {first} and {second} define {name}")));
            }
        };
        if !used.contains(&path) {
            used.push(path);
            edits.push(spec.container_edits.clone());
        }
        edits.push(device.container_edits.clone());
    }
    if edits
        .iter()
        .any(|it| it.intel_rdt.is_some() || !it.net_devices.is_empty())
    {
        return Err(failed(
            "the edits intelRdt and netDevices are not supported",
        ));
    }
    Ok(edits)
}

fn definitions<'a>(
    specs: &'a [(PathBuf, Spec)],
    name: &str,
) -> Vec<(&'a Path, &'a Spec, &'a Device)> {
    let mut found = Vec::new();
    for (path, spec) in specs {
        let is_meant = |device: &&Device| name.split_once('=') == Some((&spec.kind, &device.name));
        let devices = spec.devices.iter().filter(is_meant);
        found.extend(devices.map(|device| (path.as_path(), spec, device)));
    }
    found
}

fn unresolvable(name: &str, directories: &[PathBuf], faults: &[String]) -> Error {
    let places: Vec<_> = directories.iter().map(|it| it.to_string_lossy()).collect();
    let places = places.join(", ");
    let reason = format!(
        "unresolvable CDI devices {name}: no file in {places} defines it; generate one with the vendor's tool, such as `nvidia-ctk cdi generate`"
    );
    failed(&[&[reason], faults].concat().join("; "))
}

/// A file that cannot be read concerns only its own devices.
fn read_directory(directory: &Path, faults: &mut Vec<String>) -> Vec<(PathBuf, Spec)> {
    let mut specs = Vec::new();
    for path in children(directory) {
        let parse: fn(&str) -> Result<Spec, String> = match path
            .extension()
            .and_then(|it| it.to_str())
        {
            Some("json") => |text| serde_json::from_str(text).map_err(|error| error.to_string()),
            Some("yaml") => |text| serde_saphyr::from_str(text).map_err(|error| error.to_string()),
            Some(_) | None => continue,
        };
        let text = fs::read_to_string(&path).map_err(|error| error.to_string());
        match text.and_then(|text| parse(&text)) {
            Ok(spec) => specs.push((path, spec)),
            Err(reason) => {
                let reason = reason.lines().next().unwrap_or_default();
                faults.push(format!("{} is invalid: {reason}", path.display()));
            }
        }
    }
    specs
}

#[cfg(test)]
mod tests {
    use super::*;

    const GPUS: &str = r#"
cdiVersion: 0.5.0
kind: example.com/gpu
containerEdits:
  env: [COMMON=1]
devices:
  - name: "0"
    containerEdits:
      env: [GPU=static]
  - name: "1"
    containerEdits:
      env: [GPU=1]
"#;
    const GENERATED: &str = r#"{"cdiVersion": "0.5.0", "kind": "example.com/gpu",
        "devices": [{"name": "0", "containerEdits": {"env": ["GPU=generated"]}}]}"#;

    /// The variables that devices get from files in the directories `etc` and `run`.
    fn variables(files: &[(&str, &str)], names: &str) -> Result<String, String> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let directories = ["etc", "run"].map(|name| root.path().join(name));
        let names: Vec<_> = names
            .split(' ')
            .map(|it| format!("example.com/gpu={it}"))
            .collect();
        let found = edits(&directories, &names).map_err(|error| error.to_string())?;
        let all: Vec<_> = found.into_iter().flat_map(|edits| edits.env).collect();
        Ok(all.join(" "))
    }

    #[test]
    fn the_edits_of_a_file_apply_once_and_the_later_directory_wins() {
        let files = [
            ("etc/a.yaml", GPUS),
            ("etc/broken.json", "{"),
            ("run/b.json", GENERATED),
        ];
        assert_eq!(
            variables(&files[..2], "0 1 0").unwrap(),
            "COMMON=1 GPU=static GPU=1"
        );
        assert_eq!(variables(&files, "0").unwrap(), "GPU=generated");
    }

    #[test]
    fn a_missing_ambiguous_or_unsupported_device_is_refused() {
        let rdt = GENERATED.replace(r#""env""#, r#""intelRdt": {"closID": "a"}, "env""#);
        let unknown = GENERATED.replace("env", "future");
        for (files, reason) in [
            (vec![], "unresolvable CDI devices example.com/gpu=0"),
            (
                vec![("etc/a.yaml", GPUS), ("etc/b.json", GENERATED)],
                "b.json define",
            ),
            (
                vec![("etc/a.json", &rdt)],
                "intelRdt and netDevices are not supported",
            ),
            (
                vec![("etc/a.json", &unknown)],
                "a.json is invalid: unknown field `future`",
            ),
        ] {
            let refusal = variables(&files, "0").unwrap_err();
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
}

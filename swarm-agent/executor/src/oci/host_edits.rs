//! The parts of a standalone container's runtime specification that differ from one start to the
//! next: device numbers, CDI specifications, and the processes of other containers.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use swarm_core::standalone::runtime::{IoLimit, IoLimitKind};

use super::edit_list;
use super::mounts::bind;
use super::standalone::is_default_shm;
use crate::host::cdi;
use crate::host::devices::DeviceNode;

/// What the caller has looked up on the host.
#[derive(Debug, Default)]
pub(crate) struct HostEdits {
    /// Each with the access that the device cgroup has to allow; none if it needs no rule.
    pub(crate) devices: Vec<(DeviceNode, String)>,
    /// Their device nodes are among `devices`.
    pub(crate) cdi: Vec<cdi::Edits>,
    pub(crate) io_limits: Vec<(IoLimit, DeviceNode)>,
    /// Kinds of namespaces, each with a process that is in the one to join.
    pub(crate) namespaces: Vec<(&'static str, u32)>,
    /// The directory of the host that is its `/dev/shm`.
    pub(crate) shm: Option<PathBuf>,
    /// Its own name files, each with the mount of another container that takes its place.
    pub(crate) name_files: Vec<(PathBuf, Value)>,
    /// They apply unless the container sets them.
    pub(crate) link_env: Vec<String>,
}

impl HostEdits {
    pub(crate) fn apply(&self, document: &mut Value) {
        let linux = &mut document["linux"];
        for (node, access) in &self.devices {
            add_device(linux, node, access);
        }
        for (limit, device) in &self.io_limits {
            add_io_limit(&mut linux["resources"]["blockIO"], limit, device);
        }
        for (kind, pid) in &self.namespaces {
            let joined = json!({ "type": kind, "path": format!("/proc/{pid}/ns/{kind}") });
            edit_list(&mut linux["namespaces"], |list| {
                replace(list, "type", joined);
            });
        }
        if let Some(directory) = &self.shm {
            let mounts = document["mounts"].as_array_mut().into_iter().flatten();
            for mount in mounts.filter(|mount| is_default_shm(mount)) {
                *mount = json!(bind(directory, "/dev/shm", &["rbind", "rprivate"]));
            }
        }
        for (own, shared) in &self.name_files {
            share_file(document, own, shared);
        }
        edit_list(&mut document["process"]["env"], |env| {
            for entry in &self.link_env {
                if !env.iter().any(|own| sets_same_variable(own, entry)) {
                    env.push(json!(entry));
                }
            }
        });
        for edits in &self.cdi {
            apply_cdi(document, edits);
        }
    }
}

/// Replaces the mount of a file. The container has none if its user has mounted something there.
fn share_file(document: &mut Value, own: &Path, shared: &Value) {
    let is_read_only = document["root"]["readonly"] == true;
    let mounts = document["mounts"].as_array_mut().into_iter().flatten();
    for mount in mounts.filter(|mount| mount["source"].as_str() == own.to_str()) {
        mount.clone_from(shared);
        if is_read_only {
            edit_list(&mut mount["options"], |options| options.push(json!("ro")));
        }
    }
}

/// Appends an entry, and removes one that has the same value for `key`.
fn replace(list: &mut Vec<Value>, key: &str, entry: Value) {
    list.retain(|other| other[key] != entry[key]);
    list.push(entry);
}

fn sets_same_variable(own: &Value, entry: &str) -> bool {
    own.as_str()
        .is_some_and(|own| own.split('=').next() == entry.split('=').next())
}

fn add_device(linux: &mut Value, node: &DeviceNode, access: &str) {
    edit_list(&mut linux["devices"], |list| {
        replace(list, "path", json!(node));
    });
    if !access.is_empty() && matches!(node.kind, 'b' | 'c') {
        let rule = json!({
            "allow": true, "type": node.kind, "major": node.major, "minor": node.minor, "access": access,
        });
        edit_list(&mut linux["resources"]["devices"], |rules| rules.push(rule));
    }
}

fn add_io_limit(block_io: &mut Value, limit: &IoLimit, device: &DeviceNode) {
    let (list, name) = match limit.kind {
        IoLimitKind::Weight => ("weightDevice", "weight"),
        IoLimitKind::ReadBps => ("throttleReadBpsDevice", "rate"),
        IoLimitKind::WriteBps => ("throttleWriteBpsDevice", "rate"),
        IoLimitKind::ReadIops => ("throttleReadIOPSDevice", "rate"),
        IoLimitKind::WriteIops => ("throttleWriteIOPSDevice", "rate"),
    };
    let entry = json!({ "major": device.major, "minor": device.minor, name: limit.value });
    edit_list(&mut block_io[list], |entries| entries.push(entry));
}

fn apply_cdi(document: &mut Value, edits: &cdi::Edits) {
    let process = &mut document["process"];
    edit_list(&mut process["env"], |env| {
        for entry in &edits.env {
            env.retain(|own| !sets_same_variable(own, entry));
            env.push(json!(entry));
        }
    });
    // The specification says to ignore the group of root.
    let groups = edits.additional_gids.iter().filter(|gid| **gid != 0);
    edit_list(&mut process["user"]["additionalGids"], |own| {
        own.extend(groups.map(|gid| json!(gid)));
    });
    edit_list(&mut document["mounts"], |mounts| {
        for mount in &edits.mounts {
            replace(mounts, "destination", json!(mount));
        }
        // Parents before children.
        mounts.sort_by_key(|mount| {
            mount["destination"]
                .as_str()
                .map(|it| it.matches('/').count())
        });
    });
    for hook in &edits.hooks {
        if let Value::String(stage) = json!(hook.stage) {
            edit_list(&mut document["hooks"][stage], |hooks| {
                hooks.push(json!(hook));
            });
        }
    }
}

//! The runtime specification of a managed plugin, as Docker's `plugin/v2/plugin_linux.go` has it: a
//! process of root in a directory that it may change, without seccomp or AppArmor.

use std::path::{Path, PathBuf};

use oci_spec::runtime::{LinuxNamespace, LinuxNamespaceType, LinuxResources, Mount, Spec};

use super::{assemble, linux, mounts, process, root};
use crate::Error;
use crate::host::HostFeatures;
use crate::host::devices::DeviceNode;

#[derive(Clone, Debug, Default)]
pub(crate) struct Plugin {
    /// The directory of the host that is its root.
    pub(crate) root: PathBuf,
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<String>,
    pub(crate) workdir: String,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) host_network: bool,
    pub(crate) host_pid: bool,
    pub(crate) host_ipc: bool,
    /// Beyond those of every container.
    pub(crate) capabilities: Vec<String>,
    pub(crate) devices: Vec<DeviceNode>,
    pub(crate) all_devices: bool,
    pub(crate) cgroups_path: String,
}

pub(crate) fn build(plugin: &Plugin, host: &HostFeatures) -> Result<Spec, Error> {
    if plugin.args.is_empty() {
        return Err(Error::NoCommand);
    }
    let mut env = vec![process::DEFAULT_PATH.to_owned()];
    process::merge_environment(&mut env, &plugin.env);
    let capabilities = process::capabilities(&plugin.capabilities, &[], host)?;
    let process = process::new(plugin.args.clone(), env, &plugin.workdir, &capabilities);

    let name_files = ["/etc/hosts", "/etc/resolv.conf"].into_iter();
    let name_files = name_files.filter(|_| plugin.host_network);
    let name_files = name_files.map(|file| mounts::bind(Path::new(file), file, &["rbind", "ro"]));
    let table = mounts::table(name_files, plugin.mounts.clone())?;

    let limits = LinuxResources::default();
    let mut linux = linux::new(&plugin.cgroups_path, namespaces(plugin), limits, host);
    let mut options = plugin.mounts.iter().flat_map(mounts::options);
    if options.any(|option| option == "rshared") {
        linux.set_rootfs_propagation(Some("rshared".to_owned()));
    }
    if plugin.all_devices {
        linux::allow_all_devices(&mut linux);
    }
    for node in &plugin.devices {
        linux::add_device(&mut linux, node, "rwm");
    }
    Ok(assemble(
        process,
        root(plugin.root.clone(), false),
        table,
        linux,
    ))
}

/// A namespace that is not listed is the host's.
fn namespaces(plugin: &Plugin) -> Vec<LinuxNamespace> {
    let kinds = [
        (LinuxNamespaceType::Mount, false),
        (LinuxNamespaceType::Uts, false),
        (LinuxNamespaceType::Network, plugin.host_network),
        (LinuxNamespaceType::Pid, plugin.host_pid),
        (LinuxNamespaceType::Ipc, plugin.host_ipc),
    ];
    let own = kinds.into_iter().filter(|(_, is_hosts)| !is_hosts);
    own.map(|(kind, _)| linux::namespace(kind, None)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::oci::tests::written;

    fn document(mut plugin: Plugin) -> Value {
        plugin.root = "/state/rootfs".into();
        plugin.args = vec!["rclone".to_owned()];
        written(&build(&plugin, &HostFeatures::default()).unwrap())
    }

    fn length(list: &Value) -> usize {
        list.as_array().unwrap().len()
    }

    #[test]
    fn a_plugin_without_privileges_has_a_writable_root_and_nothing_of_the_host() {
        let document = document(Plugin::default());
        let (linux, process) = (&document["linux"], &document["process"]);
        let root = json!({ "path": "/state/rootfs", "readonly": false });
        assert_eq!(document["root"], root);
        assert_eq!(process["env"], json!([process::DEFAULT_PATH]));
        assert_eq!(length(&process["capabilities"]["bounding"]), 14);
        assert_eq!(length(&linux["namespaces"]), 5);
        assert_eq!(length(&document["mounts"]), 7);
        assert_eq!(linux["resources"]["devices"][0]["allow"], false);
        for absent in ["seccomp", "rootfsPropagation", "devices"] {
            assert_eq!(linux.get(absent), None);
        }
    }

    #[test]
    fn a_plugin_gets_each_privilege() {
        let shared = mounts::bind(Path::new("/state/mnt"), "/mnt", &["rbind", "rshared"]);
        let document = document(Plugin {
            mounts: vec![shared.clone()],
            host_network: true,
            host_pid: true,
            host_ipc: true,
            capabilities: vec!["CAP_SYS_ADMIN".to_owned()],
            devices: vec![DeviceNode::find("/dev/null", "/dev/void").unwrap()],
            all_devices: true,
            ..Plugin::default()
        });
        let linux = &document["linux"];
        let namespaces = json!([{ "type": "mount" }, { "type": "uts" }]);
        assert_eq!(linux["namespaces"], namespaces);
        assert_eq!(linux["rootfsPropagation"], "rshared");
        assert_eq!(document["mounts"][7]["source"], "/etc/hosts");
        assert_eq!(document["mounts"][9], written(&shared));
        assert_eq!(length(&document["process"]["capabilities"]["bounding"]), 15);
        assert_eq!(linux["devices"][0]["path"], "/dev/void");
        let rules = json!([
            { "allow": true, "access": "rwm" },
            { "allow": true, "type": "c", "major": 1, "minor": 3, "access": "rwm" },
        ]);
        assert_eq!(linux["resources"]["devices"], rules);
    }
}

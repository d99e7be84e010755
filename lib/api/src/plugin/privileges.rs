//! What a plugin may do beyond a container, which the user grants at its installation.

use swarm_derive::docker;

use super::PluginConfig;
use crate::HttpError;

/// One privilege. The texts are Docker's.
#[docker]
pub struct PluginPrivilege {
    /// Its kind.
    pub name: String,
    /// What the kind means.
    pub description: String,
    /// What is accessed.
    pub value: Vec<String>,
}

impl PluginConfig {
    /// The privileges that the plugin needs.
    pub fn privileges(&self) -> Vec<PluginPrivilege> {
        let mut all = Vec::new();
        let mut add = |name: &str, description: &str, value: &[&str]| {
            all.push(PluginPrivilege {
                name: name.to_owned(),
                description: description.to_owned(),
                value: value.iter().map(|it| (*it).to_owned()).collect(),
            });
        };
        let network = self.network.kind.as_str();
        if !matches!(network, "" | "null" | "bridge") {
            add("network", "permissions to access a network", &[network]);
        }
        for (is_shared, kind) in [(self.ipc_host, "ipc"), (self.pid_host, "pid")] {
            if is_shared {
                let name = format!("host {kind} namespace");
                add(&name, &format!("allow access to {name}"), &["true"]);
            }
        }
        let linux = &self.linux;
        for source in self.mounts.iter().filter_map(|it| it.source.as_deref()) {
            add("mount", "host path to mount", &[source]);
        }
        for path in linux.devices.iter().filter_map(|it| it.path.as_deref()) {
            add("device", "host device to access", &[path]);
        }
        if linux.allow_all_devices {
            let description = "allow 'rwm' access to all devices";
            add("allow-all-devices", description, &["true"]);
        }
        let capabilities: Vec<_> = linux.capabilities.iter().map(String::as_str).collect();
        if !capabilities.is_empty() {
            let description = "list of additional capabilities required";
            add("capabilities", description, &capabilities);
        }
        all
    }

    /// Fails unless exactly the needed privileges are granted, in any order. A tag may have been
    /// pushed again since the user saw them.
    pub fn check_grant(&self, granted: &[PluginPrivilege]) -> Result<(), HttpError> {
        let needed = self.privileges();
        if sorted(&needed) == sorted(granted) {
            return Ok(());
        }
        let needed = sorted(&needed);
        Err(HttpError::invalid(format!(
            "incorrect privileges: the plugin needs exactly {needed:?}"
        )))
    }
}

fn sorted(privileges: &[PluginPrivilege]) -> Vec<(&str, Vec<&str>)> {
    let mut all = Vec::new();
    for privilege in privileges {
        let mut values: Vec<_> = privilege.value.iter().map(String::as_str).collect();
        values.sort_unstable();
        all.push((privilege.name.as_str(), values));
    }
    all.sort_unstable();
    all
}

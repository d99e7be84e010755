//! Managed plugins: their configuration, the privileges that follow from it, and their settings.

mod privileges;
mod settings;

use swarm_derive::docker;
use swarm_model::image_reference::ImageReference;

use crate::{HttpError, filters::Filters};
pub use privileges::PluginPrivilege;
pub use settings::{PluginChanges, PluginSettings};

/// Filters of `/plugins`.
pub const FILTERS: &[&str] = &["capability", "enabled"];

/// An installed plugin.
#[docker]
pub struct Plugin {
    /// What its author has written.
    pub config: PluginConfig,
    /// Whether it is to run.
    pub enabled: bool,
    /// 64 hexadecimal digits.
    pub id: String,
    /// Its name on this node, with a tag.
    pub name: String,
    /// Where it was pulled from, or its name.
    pub plugin_reference: String,
    /// What it runs with.
    pub settings: PluginSettings,
}

/// A plugin's `config.json`.
#[docker]
pub struct PluginConfig {
    /// The arguments after the entrypoint.
    pub args: PluginArgs,
    /// One line for lists.
    pub description: String,
    /// The engine that created it.
    #[omitempty]
    pub docker_version: String,
    /// A URL.
    pub documentation: String,
    /// The command.
    pub entrypoint: Vec<String>,
    /// Environment variables.
    pub env: Vec<PluginEnv>,
    /// How it is called.
    pub interface: PluginInterface,
    /// Whether it shares the host's IPC namespace.
    pub ipc_host: bool,
    /// Capabilities and devices.
    pub linux: PluginLinux,
    /// Mounts besides the usual ones.
    pub mounts: Vec<PluginMount>,
    /// Its network namespace.
    pub network: PluginNetwork,
    /// Whether it shares the host's PID namespace.
    pub pid_host: bool,
    /// The directory whose files and mounts the host sees.
    pub propagated_mount: String,
    /// Without effect, as in Docker: every plugin runs as root.
    pub user: PluginUser,
    /// The working directory.
    pub work_dir: String,
    /// Its layers.
    #[omitempty]
    #[serde(rename = "rootfs")]
    pub rootfs: Option<PluginRootfs>,
}

/// The arguments of a plugin.
#[docker]
pub struct PluginArgs {
    /// What they are for.
    pub description: String,
    /// Their name in `plugin set`.
    pub name: String,
    /// `value`, if they can be changed.
    pub settable: Vec<String>,
    /// The default.
    pub value: Vec<String>,
}

/// An environment variable of a plugin.
#[docker]
pub struct PluginEnv {
    /// What it is for.
    pub description: String,
    /// Its name.
    pub name: String,
    /// `value`, if it can be changed.
    pub settable: Vec<String>,
    /// The default. Without one it is unset.
    pub value: Option<String>,
}

/// How a plugin is called.
#[docker]
pub struct PluginInterface {
    /// Empty for JSON over HTTP.
    #[omitempty]
    pub protocol_scheme: String,
    /// The name of its socket in `/run/docker/plugins`.
    pub socket: String,
    /// What it implements, such as `docker.volumedriver/1.0`.
    pub types: Vec<String>,
}

/// The capabilities and devices of a plugin.
#[docker]
pub struct PluginLinux {
    /// Whether its cgroup permits every device.
    pub allow_all_devices: bool,
    /// Those besides a container's.
    pub capabilities: Vec<String>,
    /// Devices of the host.
    pub devices: Vec<PluginDevice>,
}

/// A device of the host that a plugin gets.
#[docker]
pub struct PluginDevice {
    /// What it is for.
    pub description: String,
    /// Its name in `plugin set`.
    pub name: String,
    /// On the host and in the plugin.
    pub path: Option<String>,
    /// `path`, if that can be changed.
    pub settable: Vec<String>,
}

/// A mount of a plugin.
#[docker]
pub struct PluginMount {
    /// What it is for.
    pub description: String,
    /// In the plugin.
    pub destination: String,
    /// Its name in `plugin set`.
    pub name: String,
    /// As for mount(8).
    pub options: Vec<String>,
    /// `source`, if that can be changed.
    pub settable: Vec<String>,
    /// On the host.
    pub source: Option<String>,
    /// `bind`, or a file system.
    #[serde(rename = "Type")]
    pub kind: String,
}

/// The network of a plugin.
#[docker]
pub struct PluginNetwork {
    /// `host`. With anything else it has none, as in Docker.
    #[serde(rename = "Type")]
    pub kind: String,
}

/// The user that a plugin names.
#[docker(omitempty)]
pub struct PluginUser {
    /// The group.
    #[serde(rename = "GID")]
    pub gid: u32,
    /// The user.
    #[serde(rename = "UID")]
    pub uid: u32,
}

/// The layers of a plugin.
#[docker]
pub struct PluginRootfs {
    /// Unlike an image's, these are the digests of the compressed layers.
    #[serde(rename = "diff_ids")]
    pub diff_ids: Vec<String>,
    /// `layers`.
    #[serde(rename = "type")]
    pub kind: String,
}

impl PluginConfig {
    /// Reads a `config.json`, whose keys may have any case.
    pub fn parse(bytes: &[u8]) -> Result<Self, HttpError> {
        let invalid = |reason: &dyn std::fmt::Display| {
            HttpError::invalid(format!("invalid plugin configuration: {reason}"))
        };
        let config: Self = crate::json::parse_response(bytes).map_err(|error| invalid(&error))?;
        // Docker's client cannot read a list of plugins that has such a type.
        let mut types = config.interface.types.iter();
        if let Some(other) = types.find(|it| capability(it).is_none()) {
            let reason = format!("{other:?} is not an interface type (docker.volumedriver/1.0)");
            return Err(invalid(&reason));
        }
        Ok(config)
    }
}

/// `volumedriver` of `docker.volumedriver/1.0`.
fn capability(interface: &str) -> Option<&str> {
    Some(interface.split('/').next()?.rsplit_once('.')?.1)
}

/// The name that a plugin gets on this node.
pub fn local_name(text: &str) -> Result<String, HttpError> {
    let name = reference(text)?;
    if name.digest().is_some() {
        return Err(HttpError::invalid("cannot use digest in plugin tag"));
    }
    Ok(name.familiar())
}

/// A plugin in a registry.
pub fn reference(text: &str) -> Result<ImageReference, HttpError> {
    ImageReference::parse(text).map_err(|error| HttpError::invalid(error.to_string()))
}

/// The plugin with this name, or whose identifier begins with the text.
pub fn find(plugins: Vec<Plugin>, text: &str) -> Result<Plugin, HttpError> {
    let name = local_name(text).unwrap_or_default();
    let (named, others): (Vec<_>, Vec<_>) = plugins.into_iter().partition(|it| it.name == name);
    let begins = |plugin: &Plugin| !text.is_empty() && plugin.id.starts_with(text);
    let mut found = named.into_iter().chain(others.into_iter().filter(begins));
    match found.next() {
        None => Err(not_found(text)),
        Some(plugin) if plugin.name == name || found.next().is_none() => Ok(plugin),
        Some(_) => Err(HttpError::invalid(format!(
            "multiple plugins found for {text:?}"
        ))),
    }
}

/// The error about a plugin that is not installed.
pub fn not_found(text: &str) -> HttpError {
    HttpError::new(404, format!("plugin {text:?} not found"))
}

/// The plugins that pass the filters.
pub fn filter(mut plugins: Vec<Plugin>, filters: &Filters) -> Result<Vec<Plugin>, HttpError> {
    for value in filters.values("enabled").into_iter().flatten() {
        let wanted = match value {
            "true" | "1" => true,
            "false" | "0" => false,
            _ => {
                let text = format!("invalid filter 'enabled={value}'");
                return Err(HttpError::invalid(text));
            }
        };
        plugins.retain(|plugin| plugin.enabled == wanted);
    }
    plugins.retain(|plugin| {
        let types = &plugin.config.interface.types;
        filters.any("capability", |wanted| {
            types.iter().any(|it| capability(it) == Some(wanted))
        })
    });
    Ok(plugins)
}

#[cfg(test)]
mod tests;

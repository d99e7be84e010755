//! `plugin set`. Only the user's changes are stored, so after an upgrade they apply to the new
//! configuration, and everything else has the new defaults.

use std::collections::BTreeMap;

use swarm_derive::docker;

use super::{PluginConfig, PluginDevice, PluginMount};
use crate::HttpError;

/// The values that the user has set, by `NAME.FIELD`.
pub type PluginChanges = BTreeMap<String, String>;

/// What a plugin runs with.
#[docker]
pub struct PluginSettings {
    /// The arguments after the entrypoint.
    pub args: Vec<String>,
    /// Devices of the host.
    pub devices: Vec<PluginDevice>,
    /// `NAME=VALUE`. Plugins take passwords this way.
    #[debug(skip)]
    pub env: Vec<String>,
    /// Mounts besides the usual ones.
    pub mounts: Vec<PluginMount>,
}

impl PluginConfig {
    /// The defaults with those changes that this configuration permits.
    pub fn settings(&self, changes: &PluginChanges) -> PluginSettings {
        let changed = |name: &str, field: &str, settable: &[String]| {
            let value = changes.get(&format!("{name}.{field}"));
            value.filter(|_| settable.iter().any(|it| it == field))
        };
        let env = self.env.iter().filter_map(|it| {
            let value = changed(&it.name, "value", &it.settable).or(it.value.as_ref())?;
            Some(format!("{}={value}", it.name))
        });
        let mut settings = PluginSettings {
            args: self.args.value.clone(),
            devices: self.linux.devices.clone(),
            env: env.collect(),
            mounts: self.mounts.clone(),
        };
        if let Some(text) = changed(&self.args.name, "value", &self.args.settable) {
            let words = text.split(' ').filter(|word| !word.is_empty());
            settings.args = words.map(str::to_owned).collect();
        }
        for device in &mut settings.devices {
            if let Some(path) = changed(&device.name, "path", &device.settable) {
                device.path = Some(path.clone());
            }
        }
        for mount in &mut settings.mounts {
            if let Some(source) = changed(&mount.name, "source", &mount.settable) {
                mount.source = Some(source.clone());
            }
        }
        settings
    }

    /// Reads the arguments of `plugin set`: `NAME[.FIELD][=VALUE]`.
    pub fn changes(&self, arguments: &[String]) -> Result<PluginChanges, HttpError> {
        let changes = arguments.iter().map(|argument| self.change(argument));
        changes.collect()
    }

    fn change(&self, argument: &str) -> Result<(String, String), HttpError> {
        let (key, value) = argument.split_once('=').unwrap_or((argument, ""));
        if key.is_empty() {
            let text = "invalid format, must be <name>[.<field>][=<value>]";
            return Err(HttpError::invalid(text));
        }
        let (name, given) = key.rsplit_once('.').unwrap_or((key, ""));
        let env = self.env.iter().map(|it| (&it.name, "value", &it.settable));
        let mounts = self.mounts.iter();
        let devices = self.linux.devices.iter();
        let mut all = env
            .chain(mounts.map(|it| (&it.name, "source", &it.settable)))
            .chain(devices.map(|it| (&it.name, "path", &it.settable)))
            .chain([(&self.args.name, "value", &self.args.settable)]);
        let Some((_, field, settable)) = all.find(|(own, ..)| *own == name) else {
            let text = format!("setting {name:?} not found in the plugin configuration");
            return Err(HttpError::invalid(text));
        };
        if !(given.is_empty() || given == field) || !settable.iter().any(|it| it == field) {
            return Err(HttpError::invalid(format!("{key:?} is not settable")));
        }
        Ok((format!("{name}.{field}"), value.to_owned()))
    }
}

//! An installed plugin as the Engine API, the callers of plugins and the runner see it. Pure.

use std::{path::Path, time::Duration};

use swarm_agent_executor::{PluginMount, PluginProcess};
use swarm_agent_plugin::{Kind, Managed, PathMap, Propagated};
use swarm_api::{HttpError, plugin::Plugin};

use super::store::Stored;

const HTTP_SCHEME: &str = "moby.plugins.http/v1";

impl Stored {
    pub(super) fn shown(&self) -> Plugin {
        Plugin {
            config: self.config.clone(),
            enabled: self.record.enabled,
            id: self.id.to_string(),
            name: self.record.name.clone(),
            plugin_reference: self.record.reference.clone(),
            settings: self.config.settings(&self.record.changes),
        }
    }

    pub(super) fn callable(&self, socket_directory: &Path) -> Managed {
        let (interface, seconds) = (&self.config.interface, self.record.timeout_seconds);
        let types = interface.types.iter();
        Managed {
            name: self.record.name.clone(),
            id: self.id.to_string(),
            kinds: types.filter_map(|it| Kind::of_interface(it)).collect(),
            enabled: self.record.enabled,
            socket: socket_directory.join(interface.socket.trim_start_matches('/')),
            timeout: (seconds > 0).then(|| Duration::from_secs(seconds)),
            paths: PathMap {
                rootfs: self.package().rootfs(),
                propagated: self.propagated_inside().map(|inside| Propagated {
                    inside: inside.into(),
                    host: self.propagated_mount(),
                }),
            },
        }
    }

    fn propagated_inside(&self) -> Option<String> {
        let path = &self.config.propagated_mount;
        (!path.is_empty()).then(|| format!("/{}", path.trim_start_matches('/')))
    }

    /// Fails for a plugin that this node cannot use.
    pub(super) fn process(&self) -> Result<PluginProcess, HttpError> {
        let (config, settings) = (&self.config, self.config.settings(&self.record.changes));
        let refused = |reason: String| {
            let name = &self.record.name;
            HttpError::invalid(format!("cannot enable plugin {name}: {reason}"))
        };
        self.check_interface().map_err(refused)?;
        let given = |value: Option<String>, what: &str, name: &str| {
            let value = value.filter(|value| !value.is_empty());
            value.ok_or_else(|| refused(format!("the {what} {name:?} is not set")))
        };
        let mut mounts = Vec::new();
        for mut mount in settings.mounts {
            fill_empty_source(&mut mount);
            mounts.push(PluginMount {
                source: given(mount.source, "source of the mount", &mount.name)?.into(),
                target: mount.destination,
                kind: mount.kind,
                options: mount.options,
            });
        }
        let devices = settings.devices.into_iter();
        let devices = devices.map(|it| given(it.path, "path of the device", &it.name));
        let inside = self.propagated_inside();
        Ok(PluginProcess {
            rootfs: self.package().rootfs(),
            log: self.log(),
            propagated: inside.map(|inside| (self.propagated_mount(), inside)),
            args: [config.entrypoint.clone(), settings.args].concat(),
            env: settings.env,
            workdir: config.work_dir.clone(),
            mounts,
            host_network: config.network.kind == "host",
            host_pid: config.pid_host,
            host_ipc: config.ipc_host,
            capabilities: config.linux.capabilities.clone(),
            devices: devices.collect::<Result<_, _>>()?,
            all_devices: config.linux.allow_all_devices,
        })
    }

    fn check_interface(&self) -> Result<(), String> {
        let interface = &self.config.interface;
        let mut types = interface.types.iter();
        // A further type is never called, as in a dockerd that is not configured to use it.
        let is_useless = types.clone().all(|it| Kind::of_interface(it).is_none());
        if let Some(other) = types.next().filter(|_| is_useless) {
            return Err(format!("plugins of the type {other} are not supported"));
        }
        let (scheme, socket) = (&interface.protocol_scheme, &interface.socket);
        if !["", HTTP_SCHEME].contains(&scheme.as_str()) {
            return Err(format!("the protocol {scheme} is not supported"));
        }
        if socket.is_empty() || socket.split('/').any(|part| part == "..") {
            return Err(format!("its socket {socket:?} is not the name of a file"));
        }
        Ok(())
    }
}

/// An optional mount, such as the keys of sshfs, is an empty directory until it is set.
fn fill_empty_source(mount: &mut swarm_api::plugin::PluginMount) {
    if mount.source.as_deref() == Some("") {
        if mount.kind == "bind" || mount.options.iter().any(|it| it.ends_with("bind")) {
            (mount.kind, mount.options) = ("tmpfs".into(), vec!["mode=755".into()]);
        }
        mount.source = Some(mount.kind.clone());
    }
}

//! Devices and `privileged` for tasks: what the labels of a service's containers ask for, and
//! whether a node gives it.
//!
//! Only the labels of the specification count, never those of an image. They are no templates. The
//! devices of the labels are shared; those of generic resources belong to one task at a time.

use alloc::{borrow::ToOwned as _, format, string::String, vec::Vec};

use serde::{Deserialize, Serialize};
use swarm_go::value::{boolean, given, list};

use crate::{
    standalone::runtime::Device,
    types::{
        ContainerSpec, DeviceOffer, GenericResource, Labels, Node, NodeDescription, Task,
        is_cdi_name,
    },
};

/// The prefix of both labels.
pub const PREFIX: &str = "swarm.container.";
/// The container label with values of `docker run --device`, separated by commas.
pub const DEVICES: &str = "swarm.container.devices";
/// The container label for `docker run --privileged`.
pub const PRIVILEGED: &str = "swarm.container.privileged";

/// What a task's container gets of its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostAccess {
    /// All capabilities and devices, and no confinement.
    pub privileged: bool,
    /// Devices by their path.
    pub devices: Vec<Device>,
    /// Devices of the Container Device Interface, as `vendor/class=name`.
    pub cdi_devices: Vec<String>,
}

/// Why a node does not give a task what its labels ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal<'a> {
    /// Its agent lacks `--allow-privileged`.
    Privileged,
    /// Its agent lacks `--allow-device` for this device.
    NotAllowed(&'a str),
    /// It allows this device, but does not have it now.
    Missing(&'a str),
}

impl HostAccess {
    /// What the labels ask for. An invalid label, which only an earlier release can have stored,
    /// asks for nothing.
    pub fn of(container: &ContainerSpec) -> Self {
        Self {
            privileged: read_privileged(&container.labels).unwrap_or_default(),
            ..read_devices(&container.labels).unwrap_or_default()
        }
    }

    /// What a node's agent gives a task. The agent goes by its own options, not by the managers'
    /// choice of the node.
    pub fn granted(task: &Task, node: &NodeDescription) -> Result<Self, String> {
        let mut access = Self::of(&task.spec.container);
        match access.refusal(&node.devices) {
            Some(Refusal::Privileged) => {
                return Err(format!(
                    "{NOT_ALLOWED} privileged tasks (--allow-privileged)"
                ));
            }
            Some(Refusal::NotAllowed(name)) => {
                return Err(format!("{NOT_ALLOWED} the device {name} (--allow-device)"));
            }
            // The start looks the device up, and says what is wrong with it.
            Some(Refusal::Missing(_)) | None => {}
        }
        for name in exclusive(&task.generic_resources) {
            if !exclusive(&node.generic_resources).any(|own| own == name) {
                let option = "--node-generic-resource";
                return Err(format!("{NOT_ALLOWED} the device {name} ({option})"));
            }
            access.cdi_devices.push(name.to_owned());
        }
        Ok(access)
    }

    /// Whether it is nothing.
    pub const fn is_empty(&self) -> bool {
        !self.privileged && self.devices.is_empty() && self.cdi_devices.is_empty()
    }

    /// The label that asks for it, if it is something.
    pub const fn label(&self) -> Option<&'static str> {
        if self.privileged {
            Some(PRIVILEGED)
        } else if self.is_empty() {
            None
        } else {
            Some(DEVICES)
        }
    }

    /// Why a node does not give it.
    pub fn refusal_of(&self, node: &Node) -> Option<Refusal<'_>> {
        let none = DeviceOffer::default();
        self.refusal(node.description.as_ref().map_or(&none, |it| &it.devices))
    }

    /// Names are compared as texts, so neither `..` nor a symlink leads to another device.
    fn refusal(&self, offer: &DeviceOffer) -> Option<Refusal<'_>> {
        if self.privileged && !offer.privileged {
            return Some(Refusal::Privileged);
        }
        let paths = self.devices.iter().map(|device| &device.source);
        let mut names = paths.chain(&self.cdi_devices);
        if let Some(name) = names.clone().find(|name| !offer.allowed.contains(name)) {
            return Some(Refusal::NotAllowed(name));
        }
        let missing = names.find(|name| offer.missing.contains(name));
        missing.map(|name| Refusal::Missing(name))
    }
}

/// How the agent's refusals begin.
const NOT_ALLOWED: &str = "the node does not allow";

/// The CDI devices among generic resources.
pub fn exclusive(resources: &[GenericResource]) -> impl Iterator<Item = &str> {
    resources.iter().filter_map(GenericResource::cdi_device)
}

/// Whether a task's container can configure its interfaces.
pub fn has_net_admin(container: &ContainerSpec) -> bool {
    container.has_net_admin() || read_privileged(&container.labels) == Ok(true)
}

/// The name by which nodes and tasks agree on a device: a CDI name, or a path without a final
/// slash.
pub fn name(text: &str) -> Result<String, String> {
    let path = text.trim_end_matches('/');
    if path.starts_with('/') || is_cdi_name(text) {
        return Ok(path.to_owned());
    }
    Err(format!(
        "{text:?} is neither an absolute path nor a CDI name such as vendor.com/gpu=0"
    ))
}

/// Refuses an invalid value of either label.
pub fn check(labels: &Labels) -> Result<(), String> {
    read_privileged(labels)?;
    read_devices(labels).map(drop)
}

fn read_privileged(labels: &Labels) -> Result<bool, String> {
    let value = labels.get(PRIVILEGED).and_then(|it| given(it));
    value.map_or(Ok(false), |value| {
        let invalid = || format!("label {PRIVILEGED}: {value:?} is neither true nor false");
        boolean(value).ok_or_else(invalid)
    })
}

fn read_devices(labels: &Labels) -> Result<HostAccess, String> {
    let mut access = HostAccess::default();
    for entry in labels.get(DEVICES).into_iter().flat_map(|it| list(it)) {
        if is_cdi_name(entry) {
            access.cdi_devices.push(entry.to_owned());
        } else {
            let device = read_device(entry).map_err(|why| format!("label {DEVICES}: {why}"))?;
            access.devices.push(device);
        }
    }
    Ok(access)
}

fn read_device(entry: &str) -> Result<Device, String> {
    if entry.contains("{{") {
        return Err(format!("{entry:?} has a template, and labels take none"));
    }
    let source = name(entry.split(':').next().unwrap_or_default())?;
    if !source.starts_with('/') {
        return Err(format!(
            "{entry:?}: a CDI name takes no path or permissions"
        ));
    }
    let device: Device = entry.parse()?;
    Ok(Device {
        source,
        target: name(&device.target)?,
        access: device.access,
    })
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use proptest::prelude::*;

    use super::*;

    fn labelled(name: &str, value: &str) -> ContainerSpec {
        ContainerSpec {
            labels: [(name.into(), value.into())].into(),
            ..ContainerSpec::default()
        }
    }

    #[test]
    fn devices_are_written_as_for_docker_run() {
        let device = |source: &str, target: &str, access: &str| Device {
            source: source.into(),
            target: target.into(),
            access: access.into(),
        };
        let list = "/dev/fuse, /dev/dri/:r,/dev/ttyUSB0:/dev/zigbee:rw,nvidia.com/gpu=0:1";
        let expected = HostAccess {
            privileged: false,
            devices: vec![
                device("/dev/fuse", "/dev/fuse", "rwm"),
                device("/dev/dri", "/dev/dri", "r"),
                device("/dev/ttyUSB0", "/dev/zigbee", "rw"),
            ],
            cdi_devices: vec!["nvidia.com/gpu=0:1".into()],
        };
        assert_eq!(HostAccess::of(&labelled(DEVICES, list)), expected);
        for (name, nothing) in [(DEVICES, ""), (PRIVILEGED, "false")] {
            let container = labelled(name, nothing);
            assert_eq!(check(&container.labels), Ok(()));
            assert!(HostAccess::of(&container).is_empty() && !has_net_admin(&container));
        }
        assert!(has_net_admin(&labelled(PRIVILEGED, "true")));
    }

    #[test]
    fn an_invalid_label_is_refused_and_asks_for_nothing_once_it_is_stored() {
        for (name, value, reason) in [
            (DEVICES, "fuse", "neither an absolute path nor a CDI name"),
            (DEVICES, "/", "\"/\" is neither"),
            (DEVICES, "/dev/fuse:fuse", "fuse is not an absolute path"),
            (DEVICES, "/dev/a:/dev/b:x", "bad mode specified: x"),
            (DEVICES, "a.com/gpu=0:/dev/gpu", "takes no path"),
            (DEVICES, "/dev/tty{{.Task.Slot}}", "has a template"),
            (PRIVILEGED, "maybe", "neither true nor false"),
        ] {
            let container = labelled(name, value);
            let refusal = check(&container.labels).unwrap_err();
            assert!(
                refusal.contains(name) && refusal.contains(reason),
                "{refusal}"
            );
            assert!(HostAccess::of(&container).is_empty(), "{value}");
        }
    }

    #[test]
    fn an_agent_gives_only_what_its_own_options_allow() {
        let resources = |texts: &[&str]| GenericResource::parse_all(texts).unwrap();
        let mut node = NodeDescription {
            generic_resources: resources(&["GPU=a.com/gpu=0", "GPU=uuid"]),
            ..NodeDescription::default()
        };
        node.devices.allowed = vec!["/dev/fuse".into()];
        let granted = |name, value, given: &[&str]| {
            let mut task = Task::default();
            (task.spec.container, task.generic_resources) =
                (labelled(name, value), resources(given));
            HostAccess::granted(&task, &node)
        };
        let both = granted(DEVICES, "/dev/fuse", &["GPU=a.com/gpu=0"]).unwrap();
        assert_eq!(both.devices.len(), 1);
        assert_eq!(both.cdi_devices, ["a.com/gpu=0"]);
        assert!(granted("a", "", &["GPU=uuid", "SSD=1"]).unwrap().is_empty());
        for (refused, option) in [
            (granted(PRIVILEGED, "true", &[]), "--allow-privileged"),
            (granted(DEVICES, "/dev/fuse/../sda", &[]), "--allow-device"),
            (
                granted(DEVICES, "/dev/sda:/dev/fuse", &[]),
                "--allow-device",
            ),
            (granted(DEVICES, "a.com/gpu=0", &[]), "--allow-device"),
            (granted("a", "", &["GPU=a.com/gpu=1"]), "--node-generic"),
        ] {
            assert!(refused.unwrap_err().contains(option), "{option}");
        }
    }

    proptest! {
        #[test]
        fn every_device_of_a_label_has_absolute_paths(list in "[/a:,=.rw {é]{0,16}") {
            for device in HostAccess::of(&labelled(DEVICES, &list)).devices {
                prop_assert!(device.source.starts_with('/') && device.target.starts_with('/'));
            }
        }
    }
}

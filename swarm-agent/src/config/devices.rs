//! The devices and privileges that this host's operator gives to tasks. No API changes them.

use std::collections::BTreeSet;

use clap::{ArgAction, Args};
use swarm_model::{
    devices,
    types::{DeviceOffer, GenericResource},
};

/// What the labels of a service's containers may ask for on this host.
#[derive(Clone, Debug, Args)]
pub(crate) struct DeviceOptions {
    /// Device that tasks may share by the container label swarm.container.devices (repeatable, or
    /// separated by commas)
    #[arg(
        long = "allow-device",
        global = true,
        env = "SWARM_ALLOW_DEVICES",
        value_delimiter = ',',
        value_name = "PATH|CDI-NAME",
        value_parser = devices::name
    )]
    allowed_devices: Vec<String>,
    /// Run tasks with the container label swarm.container.privileged, which are as good as root on
    /// this host
    #[arg(
        long,
        global = true,
        env = "SWARM_ALLOW_PRIVILEGED",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value = "false",
        default_missing_value = "true",
        value_name = "BOOLEAN",
        value_parser = |text: &str| swarm_go::value::boolean(text).ok_or("neither true nor false")
    )]
    allow_privileged: bool,
}

impl DeviceOptions {
    /// The offer of a host that has all its devices. Refuses options by which two tasks could get
    /// the device of a generic resource.
    pub(crate) fn offer(&self, generic: &[GenericResource]) -> Result<DeviceOffer, String> {
        let allowed: BTreeSet<&str> = self.allowed_devices.iter().map(String::as_str).collect();
        let mut named = allowed.clone();
        if let Some(name) = devices::exclusive(generic).find(|name| !named.insert(*name)) {
            return Err(format!(
                "the device {name} is for one task at a time: name it once in --node-generic-resource, and not in --allow-device"
            ));
        }
        Ok(DeviceOffer {
            privileged: self.allow_privileged,
            allowed: allowed.into_iter().map(str::to_owned).collect(),
            missing: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        devices: DeviceOptions,
    }

    fn offer(words: &str, generic: &[&str]) -> Result<DeviceOffer, String> {
        let words = ["swarm-agent"].into_iter().chain(words.split_whitespace());
        let line = Line::try_parse_from(words).map_err(|error| error.to_string())?;
        line.devices.offer(&GenericResource::parse_all(generic)?)
    }

    #[test]
    fn a_host_offers_nothing_by_default_and_no_exclusive_device_twice() {
        let gpu = "GPU=a.com/gpu=0";
        assert!(offer("", &[gpu, "GPU=uuid"]).unwrap().is_empty());
        let all = offer(
            "--allow-privileged --allow-device /dev/dri/,a.com/b=c",
            &[gpu],
        )
        .unwrap();
        assert!(all.privileged);
        assert_eq!(all.allowed, ["/dev/dri", "a.com/b=c"]);
        for (words, generic, reason) in [
            ("--allow-device fuse", &[][..], "neither an absolute path"),
            ("--allow-device a.com/gpu=0", &[gpu], "one task at a time"),
            ("", &[gpu, "FAST=a.com/gpu=0"], "one task at a time"),
        ] {
            let refusal = offer(words, generic).unwrap_err();
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
}

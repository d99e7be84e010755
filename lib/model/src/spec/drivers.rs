//! The drivers that every agent has built in.

use alloc::string::String;

use crate::{
    logs,
    types::{Drivers, NetworkDriver, VolumeDriver},
};

/// These plugins and the built-in drivers, sorted by name.
pub fn with_built_in(plugins: &Drivers) -> Drivers {
    let mut all = plugins.clone();
    all.log.extend(logs::driver::drivers().map(String::from));
    for driver in &NetworkDriver::BUILT_IN {
        all.network.push(driver.name().into());
    }
    all.volume.push(VolumeDriver::Local.name().into());
    for names in all.lists() {
        names.sort_unstable();
        names.dedup();
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_the_built_in_drivers_and_its_plugins() {
        let built_in = with_built_in(&Drivers::default());
        let logs = "awslogs fluentd gelf journald json-file local splunk syslog";
        assert_eq!(built_in.log.join(" "), logs);
        let networks = "bridge host ipvlan macvlan null overlay";
        assert_eq!(built_in.network.join(" "), networks);
        assert_eq!(built_in.volume, ["local"]);

        let plugins = Drivers {
            volume: ["rclone:latest".into(), "btrfs".into()].into(),
            ..Drivers::default()
        };
        let all = with_built_in(&plugins);
        assert_eq!(all.volume, ["btrfs", "local", "rclone:latest"]);
        assert!(all.contains(&built_in));
        assert!(!built_in.contains(&plugins));
    }
}

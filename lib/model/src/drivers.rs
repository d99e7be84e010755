//! The drivers that each release has built in.

use crate::{
    feature_level, logs,
    types::{Drivers, FeatureLevel, LogDriver, NetworkDriver, VolumeDriver},
};

/// These plugins and the built-in drivers of an agent of `level`, sorted by name.
pub fn with_built_in(plugins: &Drivers, level: FeatureLevel) -> Drivers {
    let mut all = plugins.clone();
    for name in logs::driver::drivers() {
        let driver = LogDriver {
            name: name.into(),
            ..LogDriver::default()
        };
        if feature_level::needed_for_logs(Some(&driver)) <= level {
            all.log.push(driver.name);
        }
    }
    for driver in &NetworkDriver::BUILT_IN {
        if feature_level::needed_for_driver(driver) <= level {
            all.network.push(driver.name().into());
        }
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
    fn a_node_has_the_built_in_drivers_of_its_release_and_its_plugins() {
        let earlier = with_built_in(&Drivers::default(), FeatureLevel(3));
        assert_eq!(earlier.log, ["journald", "json-file", "local", "syslog"]);
        let networks = ["bridge", "host", "macvlan", "null", "overlay"];
        assert_eq!(earlier.network, networks);
        assert_eq!(earlier.volume, ["local"]);
        let plugins = Drivers {
            volume: ["rclone:latest".into(), "btrfs".into()].into(),
            ..Drivers::default()
        };
        let all = with_built_in(&plugins, feature_level::CURRENT);
        assert_eq!(all.volume, ["btrfs", "local", "rclone:latest"]);
        assert!(all.contains(&earlier));
        assert!(!earlier.contains(&plugins));
    }
}

//! The drivers that a node has: those that are built in, and its plugins.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

/// Names of drivers, by what they drive. A managed plugin's name has its tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drivers {
    /// Log drivers.
    pub log: Vec<String>,
    /// Network drivers.
    pub network: Vec<String>,
    /// Volume drivers.
    pub volume: Vec<String>,
}

impl Drivers {
    /// Most plugins of one kind that managers store for a node.
    const MAX_PLUGINS: usize = 128;
    /// Longest name of a plugin: a repository and a tag.
    const MAX_NAME: usize = 255 + 1 + 128;

    /// Whether every driver of `wanted` is one of these.
    pub fn contains(&self, wanted: &Self) -> bool {
        let has = |have: &[String], wanted: &[String]| {
            (wanted.iter()).all(|wanted| have.iter().any(|it| is_plugin_named(it, wanted)))
        };
        has(&self.log, &wanted.log)
            && has(&self.network, &wanted.network)
            && has(&self.volume, &wanted.volume)
    }

    /// Leaves what managers store of a node's report.
    pub fn truncate(&mut self) {
        for names in self.lists() {
            names.retain(|name| name.len() <= Self::MAX_NAME);
            names.truncate(Self::MAX_PLUGINS);
        }
    }

    pub const fn lists(&mut self) -> [&mut Vec<String>; 3] {
        [&mut self.log, &mut self.network, &mut self.volume]
    }
}

/// Whether two names are those of one plugin. A name without a tag stands for `NAME:latest`.
pub fn is_plugin_named(name: &str, wanted: &str) -> bool {
    fn short(name: &str) -> &str {
        name.strip_suffix(":latest").unwrap_or(name)
    }
    short(name) == short(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tag_latest_is_implied() {
        for (name, wanted, is_same) in [
            ("rclone:latest", "rclone", true),
            ("rclone:latest", "rclone:latest", true),
            ("host:5000/rclone:latest", "host:5000/rclone", true),
            ("rclone:1", "rclone", false),
            ("rclone:latest", "rcl", false),
        ] {
            assert_eq!(is_plugin_named(name, wanted), is_same, "{name} {wanted}");
        }
    }
}

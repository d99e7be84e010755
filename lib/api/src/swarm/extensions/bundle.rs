//! Our own route for the bundle of a bug report.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// `POST`, because it repairs the maps as `verify` does: a [`DiagnosticBundle`].
pub const PATH: &str = "/swarm.v1/bundle";
/// Parts that take longer are reported as missing.
pub const TIME_LIMIT: Duration = Duration::from_secs(30);
/// Maximal size of all files together.
pub const MAX_BYTES: usize = 64 << 20;

/// The files of a bug report, by their relative paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiagnosticBundle {
    /// The text of each file.
    pub files: BTreeMap<String, String>,
    /// The reason for each file or directory that could not be collected.
    pub missing: BTreeMap<String, String>,
}

//! Log drivers: where the output of a task goes.

use alloc::{collections::BTreeMap, string::String};

use serde::{Deserialize, Serialize};

/// A log driver and its options, as the user gave them. [`crate::logs::driver`] checks and reads
/// them.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDriver {
    /// Name of the driver, such as `json-file`. Empty means the node's default.
    pub name: String,
    /// Options of the driver, such as `max-size`. One may be a token.
    #[debug("{:?}", options.keys())]
    pub options: BTreeMap<String, String>,
}

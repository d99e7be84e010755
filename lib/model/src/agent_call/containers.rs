//! The standalone containers of a node, of which the managers store nothing.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

/// A container that belongs to no task. The serde names are the JSON of the Engine API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StandaloneContainer {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub image: String,
    /// `created`, `running`, `paused` or `exited`.
    pub state: String,
    /// The names of its networks.
    pub networks: Vec<String>,
    /// The names of the volumes that it mounts.
    pub volumes: Vec<String>,
}

//! An image that nodes get from each other, because no registry has it.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::Platform;
use crate::{id::NodeId, time::Timestamp};

/// What the name of an image meant on the node that had it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalImage {
    /// Digest of the manifest. It determines every byte of the image.
    pub digest: String,
    /// Media type of the manifest.
    pub media_type: String,
    /// Size of the manifest in bytes.
    pub size: u64,
    /// What the image needs of a node.
    pub platform: Platform,
    /// The node that had the name.
    pub node: NodeId,
    /// Whether that node was a manager.
    pub on_manager: bool,
    /// When the image got the name there, by that node's clock.
    pub tagged_at: Timestamp,
}

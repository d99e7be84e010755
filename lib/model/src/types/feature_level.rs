//! The feature level, which the cluster and the description of each node have.

use serde::{Deserialize, Serialize};

/// The newest stored format that managers may write. Each release that adds to the format raises
/// the number (see [`crate::feature_level`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl Default for FeatureLevel {
    /// Level 1: the first release did not store a level.
    fn default() -> Self {
        Self(1)
    }
}

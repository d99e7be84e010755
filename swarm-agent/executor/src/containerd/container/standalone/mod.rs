//! The settings that only standalone containers have. A task with devices gets `host_edits`, too.
//!
//! | module | subject |
//! |---|---|
//! | `complete` | what the node decides at the creation |
//! | `host_edits` | what is looked up at each start |
//! | `update` | new limits |

mod complete;
mod host_edits;
mod update;

pub(super) use complete::Completed;

use containerd_client::services::v1::{Container as Stored, UpdateContainerRequest};
use prost_types::FieldMask;

use crate::Error;
use crate::containerd::Engine;
use crate::spec::ContainerId;

/// The extension of containerd's object with the runtime specification before the edits of any
/// start. A container that has never had edits lacks it.
const BASE_SPEC: &str = "swarm.base-spec";

impl Engine {
    /// Replaces the runtime specification and the extensions in one transaction.
    async fn replace_spec(&self, id: &ContainerId, stored: Stored) -> Result<(), Error> {
        let paths = ["spec", "extensions"].map(str::to_owned).into();
        let request = self.api.request(UpdateContainerRequest {
            container: Some(stored),
            update_mask: Some(FieldMask { paths }),
        });
        let update = async { self.api.containers().update(request).await };
        let updated = self.containers.change_record(id, update).await;
        updated
            .map(drop)
            .map_err(self.api.failed("update container"))
    }
}

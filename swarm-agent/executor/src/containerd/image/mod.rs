//! Images in containerd. [`ImageStore`] has all operations on them.
//!
//! | file | what |
//! |---|---|
//! | `transfer` | save, load, import and push |
//! | `pull`, `gc` | from a registry or another node; removal when the disk fills |
//! | `names`, `store`, `records` | names that come and go; finding an image; containerd's records |
//! | `unpack`, `content`, `lease` | snapshots; blobs; what keeps both until an image has a name |

pub(crate) mod content;
pub(crate) mod gc;
pub(crate) mod lease;
mod names;
pub(crate) mod pull;
pub(crate) mod records;
pub(crate) mod store;
mod sync;
pub(crate) mod transfer;
pub(crate) mod unpack;

use std::sync::Arc;

use swarm_executor_base::sys::keyed_lock::KeyedLock;
use tokio::sync::broadcast;

use self::pull::Pulls;
use super::client::Api;
use super::publisher::Publisher;
use super::{ContainerdConfig, EVENT_BACKLOG};
use crate::PullProgress;

/// The images in the executor's namespace. Knows nothing of containers.
#[derive(Debug)]
pub(crate) struct ImageStore {
    api: Api,
    config: Arc<ContainerdConfig>,
    /// Locks by image name, layer digest or chain ID.
    locks: KeyedLock,
    pulls: Pulls,
    progress: broadcast::Sender<PullProgress>,
    events: Publisher,
}

impl ImageStore {
    pub(crate) fn new(api: Api, config: Arc<ContainerdConfig>, events: Publisher) -> Self {
        Self {
            api,
            config,
            locks: KeyedLock::default(),
            pulls: Pulls::default(),
            progress: broadcast::Sender::new(EVENT_BACKLOG),
            events,
        }
    }
}

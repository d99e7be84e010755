//! The polls of the traffic matrix that its viewers share.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use swarm_api::traffic::matrix::{History, Matrix};
use swarm_model::matrix::MatrixQuery;
use tokio::time::{Instant, sleep_until};

use super::shared::Shared;

/// However many viewers there are, the nodes get no more polls of one window than this allows.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct MatrixPolls {
    /// By the window in seconds, which has 360 values.
    pub(crate) edges: Shared<u32, Matrix>,
    pub(crate) histories: Shared<MatrixQuery, History>,
    /// When the next poll of each window may begin.
    next: Arc<Mutex<BTreeMap<u32, Instant>>>,
}

impl MatrixPolls {
    /// Waits until the edges of a window may be polled again.
    pub(crate) async fn pace(&self, since_s: u32) {
        let next = || self.next.lock();
        let earliest = next().get(&since_s).copied();
        if let Some(earliest) = earliest {
            sleep_until(earliest).await;
        }
        next().insert(since_s, Instant::now() + MIN_INTERVAL);
    }
}

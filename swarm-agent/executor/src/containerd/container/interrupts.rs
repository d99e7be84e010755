//! Lets a stop or a removal end a start that waits for a volume plugin or a log plugin.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::broadcast;

use crate::containerd::EVENT_BACKLOG;
use crate::spec::ContainerId;

/// How long a stop lets a start wait for a plugin.
const INTERRUPT_DELAY: Duration = Duration::from_secs(2);

/// Announces the containers that are to stop waiting for a plugin. Clones share the announcements.
#[derive(Clone, Debug)]
pub(crate) struct Interrupts(broadcast::Sender<ContainerId>);

impl Interrupts {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(EVENT_BACKLOG))
    }

    /// Keeps the container from waiting for a plugin, for as long as it is polled.
    pub(crate) async fn interrupt(&self, id: &ContainerId) -> Infallible {
        loop {
            tokio::time::sleep(INTERRUPT_DELAY).await;
            drop(self.0.send(id.clone()));
        }
    }

    /// Returns when the container is to stop waiting.
    pub(crate) async fn interrupted(&self, id: &ContainerId) {
        let mut interrupts = self.0.subscribe();
        while !interrupts.recv().await.is_ok_and(|named| named == *id) {}
    }
}

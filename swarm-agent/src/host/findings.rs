//! The faults of this host that its session reports. Each source writes its own fields.

use swarm_model::types::HostFindings;
use tokio::sync::watch;

/// A handle to the findings. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings(watch::Sender<HostFindings>);

impl Findings {
    /// Wakes the session only if something has changed.
    pub(crate) fn update(&self, change: impl FnOnce(&mut HostFindings)) {
        self.0.send_if_modified(|found| {
            let before = found.clone();
            change(found);
            *found != before
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<HostFindings> {
        self.0.subscribe()
    }
}

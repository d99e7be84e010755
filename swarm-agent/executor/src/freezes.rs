//! The containers that the agent freezes for a moment, without containerd's knowledge. An exec
//! waits for the thaw, and a health probe that overlaps a freeze does not count.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::spec::ContainerId;

/// Longer than any health probe.
const REMEMBERED: Duration = Duration::from_hours(1);

/// The last thaw of each container, or `None` while it is frozen. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Freezes(watch::Sender<BTreeMap<ContainerId, Option<Instant>>>);

impl Freezes {
    /// Counts the containers as frozen while `work` runs.
    pub fn during<T>(&self, ids: &[ContainerId], work: impl FnOnce() -> T) -> T {
        let note = |thawed: Option<Instant>| {
            self.0.send_modify(|all| {
                all.retain(|_, at| at.is_none_or(|at| at.elapsed() < REMEMBERED));
                all.extend(ids.iter().map(|id| (id.clone(), thawed)));
            });
        };
        note(None);
        let result = work();
        note(Some(Instant::now()));
        result
    }

    pub(crate) async fn thawed(&self, id: &ContainerId) {
        let mut all = self.0.subscribe();
        drop(all.wait_for(|all| all.get(id) != Some(&None)).await);
    }

    pub(crate) fn was_frozen_since(&self, id: &ContainerId, start: Instant) -> bool {
        (self.0.borrow().get(id)).is_some_and(|thawed| thawed.is_none_or(|at| at >= start))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn an_exec_waits_for_the_thaw_and_only_a_probe_that_overlaps_is_discarded() {
        let ids: [ContainerId; 2] = [[1; 32], [2; 32]].map(ContainerId::from_random);
        let (freezes, before) = (Freezes::default(), Instant::now());
        let waits = || {
            ids.each_ref()
                .map(|id| freezes.thawed(id).now_or_never().is_none())
        };
        let overlaps = |start| ids.each_ref().map(|id| freezes.was_frozen_since(id, start));
        assert_eq!(freezes.during(&ids[..1], waits), [true, false]);
        assert_eq!((waits(), overlaps(before)), ([false; 2], [true, false]));
        assert_eq!(
            overlaps(Instant::now() + Duration::from_secs(1)),
            [false; 2]
        );
    }
}

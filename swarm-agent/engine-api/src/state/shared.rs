//! A result that is costly to get, shared among the requests that want it at about the same time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The result of a poll.
struct Polled<V> {
    began: Instant,
    /// From then on it is dropped at the next request for any key, unless a caller waits for it.
    expires: Instant,
    value: Arc<V>,
}

/// The last result for a key.
type Slot<V> = Arc<tokio::sync::Mutex<Option<Polled<V>>>>;

/// The latest results of polls. Cheap to clone.
pub(crate) struct Shared<K, V>(Arc<Mutex<BTreeMap<K, Slot<V>>>>);

impl<K, V> Default for Shared<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, V> Clone for Shared<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: Ord, V> Shared<K, V> {
    /// The result of a poll that began at most `max_age` before this call. The callers of one key
    /// take turns, so all that arrive during a poll share the next one. An error is not shared.
    pub(crate) async fn get<E>(
        &self,
        key: K,
        max_age: Duration,
        poll: impl Future<Output = Result<V, E>>,
    ) -> Result<Arc<V>, E> {
        let (asked, slot) = (Instant::now(), self.slot(key));
        let mut last = slot.lock().await;
        if let Some(Polled { began, value, .. }) = &*last
            && *began + max_age >= asked
        {
            return Ok(Arc::clone(value));
        }
        let began = Instant::now();
        let value = Arc::new(poll.await?);
        *last = Some(Polled {
            began,
            expires: began + max_age,
            value: Arc::clone(&value),
        });
        Ok(value)
    }

    fn slot(&self, key: K) -> Slot<V> {
        let is_recent = |slot: &Slot<V>| {
            let last = slot.try_lock();
            last.is_ok_and(|last| last.as_ref().is_some_and(|it| Instant::now() < it.expires))
        };
        let mut slots = self.0.lock();
        slots.retain(|_, slot| Arc::strong_count(slot) > 1 || is_recent(slot));
        Arc::clone(slots.entry(key).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_poll_share_the_next_one() {
        let shared = Shared::<u8, u8>::default();
        let get = async |key, max_age, polled: Result<u8, ()>| {
            let poll = async {
                tokio::task::yield_now().await;
                polled
            };
            shared.get(key, max_age, poll).await.map(|value| *value)
        };
        let fresh = |polled| get(0, Duration::ZERO, polled);
        let all = [Err(()), Ok(2), Ok(3), Ok(4)].map(fresh);
        let results = futures::future::join_all(all).await;
        assert_eq!(results, [Err(()), Ok(2), Ok(2), Ok(2)]);
        let long = Duration::from_hours(1);
        assert_eq!(
            get(0, long, Ok(5)).await,
            Ok(5),
            "nothing is kept for fresh"
        );
        assert_eq!(get(1, long, Ok(6)).await, Ok(6));
        assert_eq!(get(0, long, Ok(0)).await, Ok(5));
        assert_eq!(fresh(Ok(7)).await, Ok(7));
    }
}

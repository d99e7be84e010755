//! A result that is costly to get, shared among the requests that want it at about the same time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// A value that is older is dropped at the next request for any key.
const RETENTION: Duration = Duration::from_mins(1);

/// The last value of a key, and when its poll began.
type Slot<V> = Arc<tokio::sync::Mutex<Option<(Instant, Arc<V>)>>>;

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
        if let Some((began, value)) = &*last
            && *began + max_age >= asked
        {
            return Ok(Arc::clone(value));
        }
        let began = Instant::now();
        let value = Arc::new(poll.await?);
        *last = Some((began, Arc::clone(&value)));
        Ok(value)
    }

    fn slot(&self, key: K) -> Slot<V> {
        let is_recent = |slot: &Slot<V>| {
            let began = slot.try_lock().ok().and_then(|it| Some(it.as_ref()?.0));
            began.is_some_and(|began| began.elapsed() < RETENTION)
        };
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
        assert_eq!(get(0, RETENTION, Ok(5)).await, Ok(2));
        assert_eq!(get(1, RETENTION, Ok(6)).await, Ok(6));
        assert_eq!(fresh(Ok(7)).await, Ok(7));
    }
}

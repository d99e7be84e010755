//! Keeps what containerd has said about each container, until that may have changed.
//!
//! A value is kept only while the subscription to containerd's events is live. An event or a call
//! of our own invalidates one container, and the end of the subscription all of them.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use parking_lot::Mutex;

use crate::Error;
use crate::spec::ContainerId;

/// With more invalid containers than this, one list is cheaper than a call for each. It also bounds
/// the marks of removed containers on a host that nobody asks.
const MAX_INVALID: usize = 256;

pub(super) type Values<T> = BTreeMap<ContainerId, T>;

/// How a cache reads from containerd.
pub(super) trait Source<T>: Sync {
    fn read_all(&self) -> impl Future<Output = Result<Values<T>, Error>> + Send;

    fn read_one(&self, id: &ContainerId) -> impl Future<Output = Result<Option<T>, Error>> + Send;

    /// Whether a value stays true until the next event about its container.
    fn is_settled(_value: &T) -> bool {
        true
    }
}

#[derive(Debug)]
pub(super) struct Cache<T>(Mutex<State<T>>);

#[derive(Debug)]
struct State<T> {
    is_watched: bool,
    /// Counts the invalidations. A read that one has overtaken is not kept.
    clock: u64,
    cleared_at: u64,
    /// All containers that have a value, once they have been read.
    values: Option<Values<T>>,
    /// The containers that must be read again, with the time of their last invalidation.
    invalid: BTreeMap<ContainerId, u64>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::new(State {
            is_watched: false,
            clock: 0,
            cleared_at: 0,
            values: None,
            invalid: BTreeMap::new(),
        }))
    }
}

impl<T> State<T> {
    fn clear(&mut self) {
        self.clock += 1;
        self.cleared_at = self.clock;
        self.values = None;
        self.invalid.clear();
    }

    fn may_keep(&self, read_at: u64) -> bool {
        self.is_watched && self.cleared_at <= read_at
    }
}

impl<T> Cache<T> {
    pub(super) fn set_watched(&self, is_watched: bool) {
        let mut state = self.0.lock();
        state.is_watched = is_watched;
        state.clear();
    }

    pub(super) fn invalidate(&self, id: &ContainerId) {
        let mut state = self.0.lock();
        state.clock += 1;
        let now = state.clock;
        state.invalid.insert(id.clone(), now);
        if state.invalid.len() > MAX_INVALID {
            state.clear();
        }
    }
}

impl<T: Clone + Send> Cache<T> {
    pub(super) async fn all<S: Source<T>>(&self, source: &S) -> Result<Values<T>, Error> {
        let (began, values, invalid) = {
            let state = self.0.lock();
            let invalid: Vec<ContainerId> = state.invalid.keys().cloned().collect();
            (state.clock, state.values.clone(), invalid)
        };
        let Some(mut values) = values else {
            let values = source.read_all().await?;
            self.keep_all::<S>(began, &values);
            return Ok(values);
        };

        let reads = invalid.iter().map(|id| self.read(source, id, began));
        for (id, value) in invalid.iter().zip(try_join_all(reads).await?) {
            set(&mut values, id, value);
        }
        Ok(values)
    }

    pub(super) async fn get(
        &self,
        source: &impl Source<T>,
        id: &ContainerId,
    ) -> Result<Option<T>, Error> {
        let began = {
            let state = self.0.lock();
            if let Some(values) = &state.values
                && !state.invalid.contains_key(id)
            {
                return Ok(values.get(id).cloned());
            }
            state.clock
        };
        self.read(source, id, began).await
    }

    async fn read<S: Source<T>>(
        &self,
        source: &S,
        id: &ContainerId,
        began: u64,
    ) -> Result<Option<T>, Error> {
        let value = source.read_one(id).await?;

        let state = &mut *self.0.lock();
        if state.may_keep(began)
            && state.invalid.get(id).is_some_and(|at| *at <= began)
            && value.as_ref().is_none_or(S::is_settled)
            && let Some(values) = &mut state.values
        {
            set(values, id, value.clone());
            state.invalid.remove(id);
        }
        Ok(value)
    }

    fn keep_all<S: Source<T>>(&self, began: u64, values: &Values<T>) {
        let mut state = self.0.lock();
        if !state.may_keep(began) || state.values.is_some() {
            return;
        }
        state.invalid.retain(|_, at| *at > began);
        for (id, _) in values.iter().filter(|(_, value)| !S::is_settled(value)) {
            state.invalid.entry(id.clone()).or_insert(began);
        }
        state.values = Some(values.clone());
    }
}

fn set<T>(values: &mut Values<T>, id: &ContainerId, value: Option<T>) {
    match value {
        Some(value) => values.insert(id.clone(), value),
        None => values.remove(id),
    };
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;
    use tokio::sync::RwLock;

    use super::*;

    const UNSETTLED: u32 = 0;

    #[derive(Default)]
    struct Fake {
        values: Mutex<Values<u32>>,
        reads: AtomicUsize,
        /// Holds back replies that have been read already.
        replies: RwLock<()>,
    }

    impl Fake {
        fn put(&self, name: &str, value: Option<u32>) {
            set(&mut self.values.lock(), &id(name), value);
        }

        fn reads(&self) -> usize {
            self.reads.swap(0, Ordering::Relaxed)
        }
    }

    impl Source<u32> for Fake {
        async fn read_all(&self) -> Result<Values<u32>, Error> {
            self.reads.fetch_add(1, Ordering::Relaxed);
            let values = self.values.lock().clone();
            drop(self.replies.read().await);
            Ok(values)
        }

        async fn read_one(&self, id: &ContainerId) -> Result<Option<u32>, Error> {
            Ok(self.read_all().await?.remove(id))
        }

        fn is_settled(value: &u32) -> bool {
            *value != UNSETTLED
        }
    }

    fn id(name: &str) -> ContainerId {
        ContainerId::new(name).unwrap()
    }

    fn watched() -> (Cache<u32>, Fake) {
        let (cache, fake) = (Cache::default(), Fake::default());
        fake.put("a1", Some(1));
        fake.put("b1", Some(2));
        cache.set_watched(true);
        (cache, fake)
    }

    async fn listed(cache: &Cache<u32>, fake: &Fake) -> Vec<u32> {
        cache.all(fake).await.unwrap().into_values().collect()
    }

    #[tokio::test]
    async fn only_what_was_invalidated_is_read_again() {
        let (cache, fake) = watched();
        assert_eq!(listed(&cache, &fake).await, [1, 2]);
        assert_eq!(cache.get(&fake, &id("a1")).await.unwrap(), Some(1));
        assert_eq!(cache.get(&fake, &id("c1")).await.unwrap(), None);
        assert_eq!(fake.reads(), 1);

        for (name, value) in [("a1", None), ("c1", Some(3))] {
            fake.put(name, value);
            cache.invalidate(&id(name));
        }
        assert_eq!(cache.get(&fake, &id("b1")).await.unwrap(), Some(2));
        assert_eq!(fake.reads(), 0);
        for reads in [2, 0] {
            assert_eq!(listed(&cache, &fake).await, [2, 3]);
            assert_eq!(fake.reads(), reads);
        }
    }

    #[tokio::test]
    async fn nothing_is_kept_without_events() {
        let (cache, fake) = watched();
        listed(&cache, &fake).await;
        cache.set_watched(false);
        for value in [5, 6] {
            fake.put("a1", Some(value));
            assert_eq!(listed(&cache, &fake).await, [value, 2]);
        }
    }

    #[tokio::test]
    async fn a_reply_that_a_change_has_overtaken_is_not_kept() {
        let invalidations: [fn(&Cache<u32>); 2] = [
            |cache| cache.invalidate(&id("a1")),
            |cache| cache.set_watched(true),
        ];
        for invalidate in invalidations {
            for is_first_list in [true, false] {
                let (cache, fake) = watched();
                if !is_first_list {
                    listed(&cache, &fake).await;
                    cache.invalidate(&id("a1"));
                }
                let held = fake.replies.write().await;
                let mut slow = pin!(listed(&cache, &fake));
                assert_eq!(slow.as_mut().now_or_never(), None);
                fake.put("a1", Some(7));
                invalidate(&cache);
                drop(held);

                assert_eq!(slow.await, [1, 2]);
                assert_eq!(listed(&cache, &fake).await, [7, 2]);
            }
        }
    }

    #[tokio::test]
    async fn an_unsettled_value_is_read_until_it_has_settled() {
        let (cache, fake) = watched();
        fake.put("a1", Some(UNSETTLED));
        for _ in 0..2 {
            assert_eq!(listed(&cache, &fake).await, [UNSETTLED, 2]);
        }
        fake.put("a1", Some(1));
        assert_eq!(listed(&cache, &fake).await, [1, 2]);
    }

    #[tokio::test]
    async fn the_marks_of_removed_containers_are_bounded() {
        let (cache, fake) = watched();
        listed(&cache, &fake).await;
        for number in 0..10 * MAX_INVALID {
            cache.invalidate(&id(&format!("gone{number}")));
        }
        assert!(cache.0.lock().invalid.len() <= MAX_INVALID);
        assert_eq!(listed(&cache, &fake).await, [1, 2]);
    }
}

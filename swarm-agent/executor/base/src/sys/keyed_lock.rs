//! One asynchronous lock per key: two pulls of one image, two operations on one container wait for
//! each other, all others do not.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

#[derive(Debug, Default)]
pub struct KeyedLock {
    locks: Mutex<BTreeMap<String, Arc<AsyncMutex<()>>>>,
}

impl KeyedLock {
    /// Waits until no other caller holds the key.
    pub async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            // Locks that only the map refers to are not in use.
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(key.to_owned()).or_default())
        };
        lock.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_key_has_one_holder_and_unused_locks_are_dropped() {
        let locks = KeyedLock::default();
        let a = locks.lock("a").await;
        assert!(locks.lock("a").now_or_never().is_none());
        let b = locks.lock("b").now_or_never().expect("another key is free");
        drop((a, b));
        let c = locks.lock("c").await;
        assert_eq!(locks.locks.lock().len(), 1);
        drop(c);
    }
}

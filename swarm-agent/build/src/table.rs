//! What one request leaves for another to find, by an identifier that the client has chosen.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::watch, time::timeout};

/// Clients send related requests at the same time, so either may be the first.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Table<T>(watch::Sender<BTreeMap<String, T>>);

/// Removes its entry when it is dropped.
pub(crate) struct Entry<T> {
    table: Table<T>,
    id: String,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }
}

impl<T: Clone> Table<T> {
    /// `None` if the identifier is taken.
    pub(crate) fn insert(&self, id: &str, value: T) -> Option<Entry<T>> {
        let inserted = self.0.send_if_modified(|entries| {
            !entries.contains_key(id) && entries.insert(id.to_owned(), value).is_none()
        });
        inserted.then(|| Entry {
            table: self.clone(),
            id: id.to_owned(),
        })
    }

    pub(crate) fn get(&self, id: &str) -> Option<T> {
        self.0.borrow().get(id).cloned()
    }

    /// Like [`Self::get`], but gives the entry some time to arrive.
    pub(crate) async fn wait_for(&self, id: &str) -> Option<T> {
        let mut changes = self.0.subscribe();
        let arrival = changes.wait_for(|entries| entries.contains_key(id));
        let entries = timeout(ARRIVAL_TIMEOUT, arrival).await.ok()?.ok()?;
        entries.get(id).cloned()
    }
}

impl<T> Drop for Entry<T> {
    fn drop(&mut self) {
        let remove = |entries: &mut BTreeMap<String, T>| drop(entries.remove(&self.id));
        self.table.0.send_modify(remove);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_entry_is_found_from_its_arrival_until_it_is_dropped() {
        let table = Table::default();
        let (found, entry) = tokio::join!(table.wait_for("a"), async { table.insert("a", 1) });
        assert_eq!(found, Some(1));
        assert!(table.insert("a", 2).is_none());
        assert_eq!(table.get("a"), Some(1));
        drop(entry);
        assert_eq!(table.get("a"), None);
    }
}

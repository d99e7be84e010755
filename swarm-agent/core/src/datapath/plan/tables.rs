//! The Maglev tables and the numbers of their backends. They stay from plan to plan, and a table
//! is filled again only if its backends or their numbers have changed.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::mem::take;

use swarm_abi::maps::{BackendKey, BackendValue, MAGLEV_SIZE};
use swarm_model::hash;

use super::draft::Draft;
use crate::datapath::{balancing::Backend, maglev::maglev, numbers::Numbering};

/// Backends with their weights, ordered so that all nodes compute the same tables.
pub(super) type Backends = BTreeMap<Backend, u32>;

#[derive(Debug, Default)]
pub(super) struct MaglevTables {
    /// By the number of their table. A table without backends is not planned.
    backends: BTreeMap<u32, Backends>,
    /// Each backend with the tables that have it.
    users: BTreeSet<(Backend, u32)>,
    numbers: Numbering<Backend>,
    /// The numbers of backends, and the tables, that have changed since [`Self::write`].
    renumbered: BTreeSet<u32>,
    stale: BTreeSet<u32>,
}

impl MaglevTables {
    /// Begins a whole plan, which has the tables with these numbers.
    pub(super) fn keep_only(&mut self, tables: &BTreeSet<u32>) {
        let known: Vec<u32> = self.backends.keys().copied().collect();
        for table in known.into_iter().filter(|table| !tables.contains(table)) {
            self.set(table, Backends::new());
        }
    }

    /// Gives a table these backends.
    pub(super) fn set(&mut self, table: u32, backends: Backends) {
        let former = self.backends.remove(&table).unwrap_or_default();
        if former != backends {
            self.stale.insert(table);
        }
        for backend in former.keys().filter(|it| !backends.contains_key(it)) {
            self.users.remove(&(*backend, table));
            if tables_of(&self.users, *backend).next().is_none() {
                self.renumbered.extend(self.numbers.remove(backend));
            }
        }
        for backend in backends.keys().filter(|it| !former.contains_key(it)) {
            self.users.insert((*backend, table));
            let hash = hash::of_bytes(&[&backend.0.to_be_bytes(), &backend.1.octets()]);
            self.renumbered.extend(self.numbers.insert(*backend, hash));
        }
        if !backends.is_empty() {
            self.backends.insert(table, backends);
        }
    }

    /// Writes what has changed to `backends` and `maglev`.
    pub(super) fn write(&mut self, draft: &mut Draft) {
        for number in take(&mut self.renumbered) {
            let backend = self.numbers.name(number).copied();
            let users = backend
                .into_iter()
                .flat_map(|it| tables_of(&self.users, it));
            self.stale.extend(users);
            let value = backend.map(|(vni, address)| BackendValue {
                vni,
                addr: address.into(),
                flags: 0,
            });
            let key = BackendKey { backend: number };
            draft.set(|maps| &mut maps.backends, key, value);
        }
        for table in take(&mut self.stale) {
            let slots = self.backends.get(&table).map(|it| self.slots(it));
            draft.set(|maps| &mut maps.maglev, table, slots);
        }
    }

    fn slots(&self, backends: &Backends) -> Vec<u32> {
        let named = |(backend, weight): (&Backend, &u32)| (backend_name(*backend), *weight);
        let named: Vec<_> = backends.iter().map(named).collect();
        let number = |backend: &Backend| self.numbers.number(backend).unwrap_or(0);
        let numbers: Vec<u32> = backends.keys().map(number).collect();
        let slots = maglev(&named, MAGLEV_SIZE);
        slots.iter().map(|slot| numbers[*slot]).collect()
    }
}

fn tables_of(users: &BTreeSet<(Backend, u32)>, backend: Backend) -> impl Iterator<Item = u32> {
    let found = users.range((backend, 0)..=(backend, u32::MAX));
    found.map(|(_, table)| *table)
}

fn backend_name((vni, address): Backend) -> u64 {
    (u64::from(vni) << 32) | u64::from(address.to_bits())
}

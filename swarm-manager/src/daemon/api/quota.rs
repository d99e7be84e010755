//! The quota for connections and calls without a certificate, of which any client can open any
//! number. If all slots are taken, a new one evicts the oldest one of the client that has most. So
//! a flood evicts only its own connections, and nodes can still join.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use swarm_abi::config::DEFAULT_MASQUERADE_PORT_MAX;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The processes or the tasks of one machine. The connections of tasks carry their node's address,
/// and ports that the node's own processes do not get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Client {
    addr: IpAddr,
    is_task: bool,
}

impl Client {
    fn at(addr: SocketAddr) -> Self {
        Self {
            addr: addr.ip(),
            is_task: addr.port() <= DEFAULT_MASQUERADE_PORT_MAX,
        }
    }
}

/// A limited number of slots.
#[derive(Debug)]
pub(super) struct Quota {
    capacity: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    next: u64,
    /// By age, the oldest first.
    all: BTreeMap<u64, (Client, CancellationToken)>,
}

impl Taken {
    /// The oldest one of the client that has most.
    fn victim(&self) -> Option<u64> {
        let mut of: BTreeMap<Client, (usize, u64)> = BTreeMap::new();
        for (number, (client, _)) in &self.all {
            of.entry(*client).or_insert((0, *number)).0 += 1;
        }
        let largest = of.into_values().max_by_key(|(count, _)| *count);
        largest.map(|(_, oldest)| oldest)
    }
}

impl Quota {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        let taken = Mutex::default();
        Arc::new(Self { capacity, taken })
    }

    /// Takes a slot for the client at an address.
    pub(super) fn take(self: &Arc<Self>, addr: SocketAddr) -> Slot {
        let evicted = CancellationToken::new();
        let mut taken = self.lock();
        if taken.all.len() >= self.capacity
            && let Some(number) = taken.victim()
            && let Some((_, token)) = taken.all.remove(&number)
        {
            token.cancel();
        }
        let number = taken.next;
        taken.next += 1;
        taken
            .all
            .insert(number, (Client::at(addr), evicted.clone()));
        Slot {
            quota: Arc::clone(self),
            number,
            evicted,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock()
    }
}

/// The slot of a connection or call, until it is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    quota: Arc<Quota>,
    number: u64,
    evicted: CancellationToken,
}

impl Slot {
    /// Resolves when the slot is evicted.
    pub(super) fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.evicted.clone().cancelled_owned()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.quota.lock().all.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_with_most_slots_loses_its_oldest() {
        let quota = Quota::new(4);
        let [one, many] = [1, 2].map(|last| SocketAddr::from(([10, 0, 0, last], 40_000)));
        let first = quota.take(one);
        let mut silent: Vec<Slot> = (0..3).map(|_| quota.take(many)).collect();
        for round in 0..3 {
            silent.push(quota.take(many));
            assert!(silent[round].evicted.is_cancelled(), "{round}");
            assert!(!silent[round + 1].evicted.is_cancelled(), "{round}");
        }
        let second = quota.take(one);
        assert!(!first.evicted.is_cancelled() && !second.evicted.is_cancelled());
        drop((first, second));
        assert_eq!(quota.lock().all.len(), 2);
        drop(silent);
        assert!(quota.lock().all.is_empty());
    }
    #[test]
    fn the_tasks_of_a_node_take_no_slot_from_its_agent() {
        let quota = Quota::new(4);
        let agent = quota.take(([10, 0, 0, 1], 40_000).into());
        let port = |number: u16| SocketAddr::from(([10, 0, 0, 1], 10_000 + number));
        let _tasks: Vec<Slot> = (0..20).map(|number| quota.take(port(number))).collect();
        assert!(!agent.evicted.is_cancelled());
    }
}

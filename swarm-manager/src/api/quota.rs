//! Places for connections and calls without a certificate: anybody can begin any number of them. If all places are taken, the newest one gets the place of
//! the oldest one of the party that has most. So whoever begins many only ends their own, and nodes still get in.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use swarm_common::config::DEFAULT_MASQUERADE_PORT_MAX;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The processes or the tasks of one machine. The connections of tasks carry their node's address, and ports that the node's own processes do not get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Party {
    addr: IpAddr,
    is_task: bool,
}

impl Party {
    fn at(addr: SocketAddr) -> Self {
        Self {
            addr: addr.ip(),
            is_task: addr.port() <= DEFAULT_MASQUERADE_PORT_MAX,
        }
    }
}

/// A limited number of places.
#[derive(Debug)]
pub(super) struct Places {
    most: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    next: u64,
    /// By age, the oldest first.
    all: BTreeMap<u64, (Party, CancellationToken)>,
}

impl Taken {
    /// The oldest one of the party that has most.
    fn least_wanted(&self) -> Option<u64> {
        let mut of: BTreeMap<Party, (usize, u64)> = BTreeMap::new();
        for (number, (party, _)) in &self.all {
            of.entry(*party).or_insert((0, *number)).0 += 1;
        }
        let most = of.into_values().max_by_key(|(count, _)| *count);
        most.map(|(_, oldest)| oldest)
    }
}

impl Places {
    pub(super) fn new(most: usize) -> Arc<Self> {
        let taken = Mutex::default();
        Arc::new(Self { most, taken })
    }

    /// Takes a place for somebody at an address.
    pub(super) fn take(self: &Arc<Self>, addr: SocketAddr) -> Place {
        let lost = CancellationToken::new();
        let mut taken = self.lock();
        if taken.all.len() >= self.most
            && let Some(number) = taken.least_wanted()
            && let Some((_, token)) = taken.all.remove(&number)
        {
            token.cancel();
        }
        let number = taken.next;
        taken.next += 1;
        taken.all.insert(number, (Party::at(addr), lost.clone()));
        Place {
            places: Arc::clone(self),
            number,
            lost,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of a connection or call, until it is dropped.
#[derive(Debug)]
pub(super) struct Place {
    places: Arc<Places>,
    number: u64,
    lost: CancellationToken,
}

impl Place {
    /// Ends when another one has got the place.
    pub(super) fn lost(&self) -> WaitForCancellationFutureOwned {
        self.lost.clone().cancelled_owned()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().all.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_has_most_places_loses_the_oldest() {
        let places = Places::new(4);
        let [one, many] = [1, 2].map(|last| SocketAddr::from(([10, 0, 0, last], 40_000)));
        let first = places.take(one);
        let mut silent: Vec<Place> = (0..3).map(|_| places.take(many)).collect();
        for round in 0..3 {
            silent.push(places.take(many));
            assert!(silent[round].lost.is_cancelled(), "{round}");
            assert!(!silent[round + 1].lost.is_cancelled(), "{round}");
        }
        let second = places.take(one);
        assert!(!first.lost.is_cancelled() && !second.lost.is_cancelled());
        drop((first, second));
        assert_eq!(places.lock().all.len(), 2);
        drop(silent);
        assert!(places.lock().all.is_empty());
    }
    #[test]
    fn the_tasks_of_a_node_take_no_place_from_its_agent() {
        let places = Places::new(4);
        let agent = places.take(([10, 0, 0, 1], 40_000).into());
        let port = |number: u16| SocketAddr::from(([10, 0, 0, 1], 10_000 + number));
        let _tasks: Vec<Place> = (0..20).map(|number| places.take(port(number))).collect();
        assert!(!agent.lost.is_cancelled());
    }
}

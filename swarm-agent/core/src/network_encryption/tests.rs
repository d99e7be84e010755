//! Key rotation: single decisions, and three nodes with delayed messages.

use alloc::{collections::BTreeMap, string::String};

use proptest::{collection::vec, prelude::*, sample::select};
use swarm_model::{id::ID_LEN, types::TunnelKey};

use super::*;

const PERIOD: Duration = Duration::from_hours(12);

fn id(letter: char) -> NodeId {
    let text: String = core::iter::repeat_n(letter, ID_LEN).collect();
    text.parse().unwrap()
}

fn other(letter: char, epochs: &[u64]) -> Peer {
    let key = |epoch: &u64| TunnelKey {
        epoch: *epoch,
        ..TunnelKey::default()
    };
    Peer {
        node: id(letter),
        tunnel_keys: epochs.iter().map(key).collect(),
        ..Peer::default()
    }
}

fn situation(own: &[(u64, u64)], others: &[&[u64]], handshakes: &[(u64, char)]) -> RotationState {
    let names = ['b', 'c', 'd'];
    let others = names.iter().zip(others);
    RotationState {
        needs: Needs {
            has_network: true,
            own: Peer::default(),
            others: others.map(|(name, epochs)| other(*name, epochs)).collect(),
        },
        own: own
            .iter()
            .map(|(epoch, age_s)| (*epoch, Duration::from_secs(*age_s)))
            .collect(),
        handshakes: handshakes
            .iter()
            .map(|(epoch, name)| (*epoch, id(*name)))
            .collect(),
        period: None,
        lacks_session: false,
        is_requested: false,
    }
}

/// In seconds.
const DAY: u64 = 86_400;

fn decides<const N: usize>(cases: [(&str, RotationState, Option<Step>); N]) {
    for (name, situation, expected) in cases {
        assert_eq!(situation.next(), expected, "{name}");
    }
}

#[test]
fn a_key_is_made_when_it_is_needed_or_old_or_another_node_has_a_later_one() {
    let settled = || situation(&[(8, 60)], &[&[8]], &[(8, 'b')]);
    let asked = RotationState {
        is_requested: true,
        ..settled()
    };
    let old = situation(&[(8, DAY)], &[&[8]], &[(8, 'b')]);
    let later = situation(&[(8, 60)], &[&[8, 9]], &[]);
    let broken = situation(&[(8, 60)], &[&[8], &[u64::MAX]], &[]);
    let joining = situation(&[], &[&[7], &[7, 8]], &[]);
    decides([
        (
            "the first node",
            situation(&[], &[&[]], &[]),
            Some(Step::Make(1)),
        ),
        ("a later one", joining, Some(Step::Make(8))),
        ("settled", settled(), None),
        ("an operator wants it", asked, Some(Step::Make(9))),
        ("old", old, Some(Step::Make(9))),
        ("others have changed", later, Some(Step::Make(9))),
        ("a broken node is ignored", broken, None),
    ]);
}

#[test]
fn with_one_port_a_key_is_replaced_only_on_request_and_with_a_session() {
    let with = |own: &[(u64, u64)], others: &[&[u64]], change: fn(&mut RotationState)| {
        let mut state = situation(own, others, &[]);
        state.needs.own.tunnel_port = Some(7946);
        change(&mut state);
        state
    };
    let old = |change| with(&[(8, DAY)], &[&[8]], change);
    let replaced = |new| Some(Step::Replace { old: 8, new });

    decides([
        ("old", old(|_| {}), None),
        ("asked", old(|state| state.is_requested = true), replaced(9)),
        (
            "a period",
            old(|state| state.period = Some(PERIOD)),
            replaced(9),
        ),
        (
            "no session",
            old(|state| (state.is_requested, state.lacks_session) = (true, true)),
            None,
        ),
        (
            "others have changed",
            with(&[(8, 1)], &[&[9], &[10]], |_| {}),
            replaced(10),
        ),
        (
            "it had two ports",
            with(&[(7, DAY), (8, 1)], &[&[7, 8]], |_| {}),
            Some(Step::Remove(7)),
        ),
    ]);
}

#[test]
fn a_node_needs_a_key_for_a_public_peer_and_a_private_swarm_none() {
    let mut state = situation(&[], &[&[]], &[]);
    state.needs.has_network = false;
    assert_eq!((state.next(), state.needs.lowers_mtu()), (None, false));

    state.needs.others[0].exposure.is_public = true;
    assert_eq!(state.next(), Some(Step::Make(1)));
    assert!(state.needs.lowers_mtu());
}

#[test]
fn a_key_is_removed_when_no_node_needs_it_any_more() {
    let unneeded = RotationState {
        needs: Needs::default(),
        ..situation(&[(8, 60)], &[], &[])
    };
    let missed = situation(&[(8, 60)], &[&[10]], &[]);
    let behind = situation(&[(7, 600), (8, 60)], &[&[9]], &[]);
    let waiting = situation(
        &[(8, DAY), (9, 60)],
        &[&[8, 9], &[8]],
        &[(9, 'b'), (8, 'c')],
    );
    let handshakes = situation(&[(8, DAY), (9, 60)], &[&[8, 9], &[]], &[(9, 'b')]);
    let in_flight = situation(&[(8, DAY), (9, 5)], &[&[8, 9]], &[(9, 'b')]);
    let stalled = || situation(&[(8, DAY), (9, DAY)], &[&[8, 9]], &[(8, 'b')]);
    let forced = RotationState {
        is_requested: true,
        ..stalled()
    };
    let followed = situation(&[(8, DAY), (9, DAY)], &[&[8, 9], &[9, 10]], &[(8, 'b')]);
    let gone = situation(&[(8, DAY), (9, 60)], &[&[8]], &[]);
    assert_eq!(
        (stalled().stalled_epoch(), waiting.stalled_epoch()),
        (Some(9), None)
    );
    decides([
        ("no encrypted network", unneeded, Some(Step::Remove(8))),
        ("one change was missed", missed, Some(Step::Remove(8))),
        ("two steps behind", behind, Some(Step::Remove(7))),
        ("one has no handshake yet", waiting, None),
        ("all have a handshake", handshakes, Some(Step::Remove(8))),
        ("packets are in flight", in_flight, None),
        ("only the earlier port is open", stalled(), None),
        ("an operator ends that", forced, Some(Step::Remove(8))),
        ("on another node", followed, Some(Step::Remove(8))),
        ("a dead node holds nothing up", gone, Some(Step::Remove(8))),
    ]);
}

#[test]
fn a_peer_is_reached_in_the_latest_epoch_with_a_handshake() {
    let changing = situation(
        &[(8, 600), (9, 5)],
        &[&[8, 9], &[8, 9], &[7]],
        &[(8, 'b'), (8, 'c'), (9, 'c')],
    );
    let expected = BTreeMap::from([(id('b'), 8), (id('c'), 9)]);
    assert_eq!(changing.epoch_by_peer(), expected);
    let first = situation(&[(8, 5)], &[&[8]], &[]);
    assert_eq!(first.epoch_by_peer(), BTreeMap::from([(id('b'), 8)]));
}

/// Three nodes that learn of each other's keys late or not at all.
#[derive(Default)]
struct Swarm {
    now: Duration,
    own: [BTreeMap<u64, Duration>; 3],
    /// The epochs that each node knows of each other node.
    known_epochs: [[Vec<u64>; 3]; 3],
    is_requested: [bool; 3],
}

/// What can happen, to one node and from another.
#[derive(Clone, Copy, Debug)]
enum Event {
    Learns,
    Acts,
    Asked,
    Waits,
}

impl Swarm {
    fn situation(&self, node: usize) -> RotationState {
        let names = ['b', 'c', 'd'];
        let others = (0..3).filter(|other| *other != node);
        let has_handshake = |epoch: &u64, other: usize| {
            let has = |list: &Vec<u64>| list.contains(epoch);
            let both = [node, other].map(|one| self.own[one].contains_key(epoch));
            both == [true; 2]
                && has(&self.known_epochs[node][other])
                && has(&self.known_epochs[other][node])
        };
        let epochs = self.own[node].keys();
        let pairs = epochs.flat_map(|epoch| others.clone().map(move |other| (*epoch, other)));
        let handshakes = pairs.filter(|(epoch, other)| has_handshake(epoch, *other));
        RotationState {
            needs: Needs {
                has_network: true,
                own: Peer::default(),
                others: others
                    .clone()
                    .map(|at| other(names[at], &self.known_epochs[node][at]))
                    .collect(),
            },
            own: self.own[node]
                .iter()
                .map(|(epoch, at)| (*epoch, self.now.saturating_sub(*at)))
                .collect(),
            handshakes: handshakes
                .map(|(epoch, other)| (epoch, id(names[other])))
                .collect(),
            period: None,
            lacks_session: false,
            is_requested: self.is_requested[node],
        }
    }

    /// Whether the node had something to do.
    fn acts(&mut self, node: usize) -> bool {
        let step = self.situation(node).next();
        match step {
            Some(Step::Make(epoch)) => {
                let mut present = self.own[node].keys();
                assert!(present.all(|other| turn(*other) != turn(epoch)));
                self.own[node].insert(epoch, self.now);
                self.is_requested[node] = false;
            }
            Some(Step::Remove(epoch)) => assert!(self.own[node].remove(&epoch).is_some()),
            Some(Step::Replace { .. }) => panic!("these nodes have two ports"),
            None => {}
        }
        step.is_some()
    }

    fn learns(&mut self, node: usize, other: usize) {
        self.known_epochs[node][other] = self.own[other].keys().copied().collect();
    }

    fn happens(&mut self, event: Event, node: usize, other: usize) {
        match event {
            Event::Learns => self.learns(node, other),
            Event::Acts => drop(self.acts(node)),
            Event::Asked => self.is_requested[node] = true,
            Event::Waits => self.now += Duration::from_secs(3),
        }
    }
}

proptest! {
    #[test]
    fn nodes_agree_on_one_epoch_however_late_they_learn_each_others_keys(
        events in vec((select(&[Event::Learns, Event::Acts, Event::Asked, Event::Waits]), 0..3_usize, 0..3_usize), 0..200)
    ) {
        let mut swarm = Swarm::default();
        for (event, node, other) in events {
            swarm.happens(event, node, other);
        }
        for _ in 0..100 {
            swarm.now += Duration::from_secs(10);
            for node in 0..3 {
                while swarm.acts(node) {}
                (0..3).for_each(|other| swarm.learns(other, node));
            }
        }
        let epochs = swarm.own.each_ref().map(|own| own.keys().copied().collect::<Vec<_>>());
        prop_assert!(epochs[0].len() == 1 && epochs.iter().all(|other| *other == epochs[0]), "{epochs:?}");
    }
}

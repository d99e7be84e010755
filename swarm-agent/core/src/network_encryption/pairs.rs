//! The nodes with which this one encrypts every network, because a public network lies between them.
//!
//! Such a pair never exchanges clear text, with one exception. Two nodes from before the upgrade may
//! have a firewall that blocks the tunnel, so they go on as before until their first handshake.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use swarm_model::{assignments::Peer, exposure, id::NodeId};

use super::RotationState;

/// How long clear text is still accepted after the first handshake. The peer notices that within 10 s.
const SWITCH_TIME: Duration = Duration::from_secs(30);

/// How the networks without the option `encrypted` reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// In clear text, through a private network.
    Private,
    /// In clear text through a public network, until the first handshake.
    Exposed,
    /// Through the tunnel. The peer may still send clear text.
    Switching,
    /// Only through the tunnel.
    Encrypted,
}

/// A node's WireGuard tunnels, as the data path's plan needs them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tunnels {
    /// The interface that encrypts what is sent to each peer.
    pub devices: BTreeMap<NodeId, u32>,
    /// The peers from before the upgrade that have had their first handshake.
    pub switched: BTreeMap<NodeId, Transport>,
}

impl Tunnels {
    /// How the node `own` reaches a peer.
    pub fn transport(&self, own: &Peer, peer: &Peer) -> Transport {
        if !own.exposure.needs_tunnel(&peer.exposure) {
            Transport::Private
        } else if peer.exposure.predates_encryption && peer.feature_level < exposure::LEVEL {
            Transport::Exposed
        } else if peer.exposure.predates_encryption && own.exposure.predates_encryption {
            let switched = self.switched.get(&peer.node);
            switched.copied().unwrap_or(Transport::Exposed)
        } else {
            Transport::Encrypted
        }
    }
}

/// The first handshakes with peers from before the upgrade. An earlier agent's have no time.
#[derive(Debug, Default)]
pub struct FirstHandshakes(BTreeMap<NodeId, Option<Duration>>);

impl FirstHandshakes {
    /// Continues with the [`Self::peers`] that an earlier agent has stored.
    pub fn resume(peers: BTreeSet<NodeId>) -> Self {
        Self(peers.into_iter().map(|node| (node, None)).collect())
    }

    /// The peers, which have to outlast a reboot.
    pub fn peers(&self) -> BTreeSet<NodeId> {
        self.0.keys().cloned().collect()
    }

    /// Notes the present handshakes, and returns whether one is a first. `now` is of a monotonic clock.
    pub fn note(&mut self, state: &RotationState, now: Duration) -> bool {
        let (before, own) = (self.0.len(), &state.needs.own);
        let may_switch = |peer: &&Peer| {
            Tunnels::default().transport(own, peer) == Transport::Exposed
                && peer.feature_level >= exposure::LEVEL
        };

        let peers = state.needs.others.iter().filter(may_switch);
        for peer in peers.filter(|peer| state.has_handshake(&peer.node)) {
            self.0.entry(peer.node.clone()).or_insert(Some(now));
        }
        self.0.len() > before
    }

    /// See [`Tunnels::switched`].
    pub fn switched(&self, now: Duration) -> BTreeMap<NodeId, Transport> {
        let transport = |at: Option<Duration>| match at {
            Some(at) if now < at + SWITCH_TIME => Transport::Switching,
            Some(_) | None => Transport::Encrypted,
        };
        let all = self.0.iter();
        all.map(|(node, at)| (node.clone(), transport(*at)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::{exposure::Exposure, feature_level, types::FeatureLevel};

    use super::{Transport::*, *};
    use crate::network_encryption::Needs;

    const PREVIOUS: FeatureLevel = FeatureLevel(exposure::LEVEL.0 - 1);

    fn public(predates_encryption: bool, feature_level: FeatureLevel) -> Peer {
        Peer {
            feature_level,
            exposure: Exposure {
                is_public: true,
                predates_encryption,
                ..Exposure::default()
            },
            ..Peer::default()
        }
    }

    #[test]
    fn without_a_handshake_only_a_pair_from_before_the_upgrade_has_clear_text() {
        let [new, upgraded] =
            [false, true].map(|predates| public(predates, feature_level::CURRENT));
        let [joined_old, old] = [false, true].map(|predates| public(predates, PREVIOUS));
        let private = Peer::default();

        for (own, peer, expected) in [
            (&private, &private, Private),
            (&private, &new, Encrypted),
            (&new, &new, Encrypted),
            (&new, &upgraded, Encrypted),
            (&upgraded, &new, Encrypted),
            (&new, &joined_old, Encrypted),
            (&upgraded, &upgraded, Exposed),
            (&upgraded, &old, Exposed),
            (&new, &old, Exposed),
        ] {
            let found = Tunnels::default().transport(own, peer);
            assert_eq!(found, expected, "{own:?} {peer:?}");
        }
    }

    #[test]
    fn an_upgraded_pair_switches_for_good_once_both_ends_can_encrypt_and_have_a_handshake() {
        let own = public(true, feature_level::CURRENT);
        let mut first = FirstHandshakes::default();

        for (second, level, is_live, expected) in [
            (0, PREVIOUS, true, Exposed),
            (50, feature_level::CURRENT, false, Exposed),
            (100, feature_level::CURRENT, true, Switching),
            (129, feature_level::CURRENT, true, Switching),
            (130, feature_level::CURRENT, true, Encrypted),
            (900, feature_level::CURRENT, false, Encrypted),
        ] {
            let (peer, now) = (public(true, level), Duration::from_secs(second));
            let state = RotationState {
                needs: Needs {
                    own: own.clone(),
                    others: [peer.clone()].into(),
                    ..Needs::default()
                },
                own: [(1, now)].into(),
                handshakes: is_live
                    .then(|| (1, peer.node.clone()))
                    .into_iter()
                    .collect(),
                ..RotationState::default()
            };
            assert_eq!(first.note(&state, now), second == 100);
            let tunnels = Tunnels {
                switched: first.switched(now),
                ..Tunnels::default()
            };
            assert_eq!(tunnels.transport(&own, &peer), expected, "{second}");
        }

        let after_reboot = FirstHandshakes::resume(first.peers()).switched(Duration::ZERO);
        assert_eq!(after_reboot, [(NodeId::default(), Encrypted)].into());
    }
}

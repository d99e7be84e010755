//! Finds broken paths of encrypted networks. WireGuard's keepalives are their background probes.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use swarm_model::{assignments::Peer, id::NodeId, types::HostFindings};

use crate::network_encryption::RotationState;

/// Time for a new key to reach the peer, and for several handshakes, which are 5 s apart.
const GRACE: Duration = Duration::from_secs(30);

/// The time since which each peer has had a key and no recent handshake.
#[derive(Debug, Default)]
pub struct TunnelMonitor(BTreeMap<NodeId, Duration>);

impl TunnelMonitor {
    /// Returns the peers without a handshake in any epoch. `now` is of a monotonic clock.
    pub fn silent_peers(&mut self, state: &RotationState, now: Duration) -> Vec<NodeId> {
        let is_silent = |peer: &&Peer| {
            let mut keys = peer.tunnel_keys.iter();
            state.needs.has_network
                && keys.any(|key| state.own.contains_key(&key.epoch))
                && !state.has_handshake(&peer.node)
        };
        let since = |peer: &Peer| (peer.node.clone(), *self.0.get(&peer.node).unwrap_or(&now));
        self.0 = state
            .needs
            .others
            .iter()
            .filter(is_silent)
            .map(since)
            .collect();
        let late = (self.0.iter()).filter(|(_, since)| now.saturating_sub(**since) >= GRACE);
        late.map(|(peer, _)| peer.clone())
            .take(HostFindings::MAX)
            .collect()
    }
}

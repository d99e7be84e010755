//! Socket-level load balancing: VIPs are translated when a task's socket connects. Such a
//! connection has no conntrack entry, so the agent learns of it from a record of the socket.

use alloc::collections::BTreeMap;

use swarm_abi::{
    Addr,
    hdr::ipproto,
    maps::{
        ENDPOINT_DRAINING, EndpointKey, EndpointValue, SOCKET_LB_NETWORKS, SocketLbKey,
        SocketLbRecord, SocketLbValue,
    },
};

use super::{desired::DesiredMaps, view::View};

/// Plans an entry for each overlay network of each task of this node. On the ingress network every
/// packet has to be checked.
pub(super) fn socket_lb_entries(view: &View<'_>, maps: &mut DesiredMaps) {
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    for task in &view.facts.interfaces {
        let network = task.network.as_ref();
        let vni = network.filter(|_| network != view.ingress);
        let Some(&vni) = vni.and_then(|network| view.vnis.get(network)) else {
            continue;
        };
        let count = counts.entry(task.netns).or_default();
        if *count < SOCKET_LB_NETWORKS {
            let key = SocketLbKey {
                netns: task.netns,
                position: *count,
                pad: 0,
            };
            let client = Addr::from(task.address);
            maps.shortcuts.insert(key, SocketLbValue { vni, client });
            *count += 1;
        }
    }
}

/// What a socket with a backend is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketPhase {
    /// The backend has not replied yet.
    Opening,
    /// Both ends may send.
    Open,
    /// The process has closed its direction, and the backend has not.
    HalfClosed,
    /// The backend has closed its direction.
    Closing,
    /// The connection has ended, or no datagram was sent for as long as conntrack would wait.
    Over,
}

impl SocketPhase {
    /// `now_s`: seconds of the programs' clock.
    pub fn of(socket: &SocketLbRecord, now_s: u32) -> Self {
        const DATAGRAMS_S: u32 = 180;
        // The kernel's numbers (net/tcp_states.h).
        const ESTABLISHED: u16 = 1;
        const SYN_SENT: u16 = 2;
        const FIN_WAIT1: u16 = 4;
        const FIN_WAIT2: u16 = 5;
        const CLOSE: u16 = 7;
        let state = &socket.state;
        if state.proto == ipproto::TCP {
            return match socket.tcp_state {
                ESTABLISHED => Self::Open,
                SYN_SENT => Self::Opening,
                FIN_WAIT1 | FIN_WAIT2 => Self::HalfClosed,
                CLOSE => Self::Over,
                _ => Self::Closing,
            };
        }
        match (now_s.saturating_sub(socket.seen_s), state.is_replied) {
            (DATAGRAMS_S.., _) => Self::Over,
            (_, 0) => Self::Opening,
            _ => Self::Open,
        }
    }
}

fn endpoint(maps: &DesiredMaps, vni: u32, addr: Addr) -> Option<&EndpointValue> {
    maps.endpoints.get(&EndpointKey { vni, addr })
}

/// Whether a TCP socket waits for a backend that is gone. Returns the socket's interface.
pub fn has_lost_backend(socket: &SocketLbRecord, maps: &DesiredMaps) -> Option<u32> {
    let state = &socket.state;
    let phase = SocketPhase::of(socket, 0);
    let is_waiting =
        state.proto == ipproto::TCP && matches!(phase, SocketPhase::Open | SocketPhase::HalfClosed);
    let client = endpoint(maps, state.vni, state.client)?;
    // Failover may have moved the connection away from the address that the socket has.
    let is_lost = endpoint(maps, state.vni, Addr::from_be32(state.backend_be)).is_none();
    (is_waiting && is_lost && client.node.is_none()).then_some(client.ifindex)
}

/// Whether the node must not yet acknowledge that a backend is draining, because a socket is still
/// connecting to it. Its SYN may have been lost, and the next one cannot go to another backend.
pub fn delays_drain(socket: &SocketLbRecord, maps: &DesiredMaps, now_s: u32) -> bool {
    /// Linux repeats a SYN after one second, and at the latest after two more.
    const WAIT_S: u32 = 4;
    let state = &socket.state;
    state.proto == ipproto::TCP
        && SocketPhase::of(socket, now_s) == SocketPhase::Opening
        && now_s.saturating_sub(state.opened_s) <= WAIT_S
        && endpoint(maps, state.vni, Addr::from_be32(state.backend_be))
            .is_some_and(|backend| backend.flags & ENDPOINT_DRAINING != 0)
}

#[cfg(test)]
mod tests {
    use swarm_abi::maps::SocketLbState;

    use super::*;

    const CLIENT: Addr = Addr::v4([10, 0, 1, 3]);
    const BACKEND: Addr = Addr::v4([10, 0, 1, 4]);

    fn socket(proto: u8, tcp_state: u16) -> SocketLbRecord {
        let state = SocketLbState {
            client: CLIENT,
            backend: BACKEND,
            backend_be: BACKEND.to_be32(),
            opened_s: 100,
            proto,
            ..SocketLbState::default()
        };
        SocketLbRecord {
            state,
            seen_s: 100,
            port: 40_000,
            tcp_state,
        }
    }

    /// With the client, and with a backend that has these flags.
    fn maps(backend: Option<u32>) -> DesiredMaps {
        let mut maps = DesiredMaps::default();
        for (addr, flags) in [(CLIENT, Some(0)), (BACKEND, backend)] {
            let value = flags.map(|flags| EndpointValue {
                ifindex: 7,
                flags,
                ..EndpointValue::default()
            });
            let key = EndpointKey { vni: 0, addr };
            maps.endpoints.extend(value.map(|value| (key, value)));
        }
        maps
    }

    #[test]
    fn only_connections_that_wait_for_a_lost_backend_are_reset() {
        let lost = |proto, state| has_lost_backend(&socket(proto, state), &maps(None));
        let reset = [1, 2, 4, 5, 7, 8].map(|state| lost(ipproto::TCP, state));
        assert_eq!(reset, [Some(7), None, Some(7), Some(7), None, None]);
        assert_eq!(lost(ipproto::UDP, 1), None);
        let open = socket(ipproto::TCP, 1);
        let draining = maps(Some(ENDPOINT_DRAINING));
        assert_eq!(has_lost_backend(&open, &draining), None);
        let mut moved = open;
        moved.state.backend = Addr::v4([10, 0, 1, 9]);
        assert_eq!(
            has_lost_backend(&moved, &maps(Some(0))),
            None,
            "its first backend is gone"
        );
    }

    #[test]
    fn an_unanswered_syn_delays_a_drain_for_two_retransmissions() {
        let (opening, draining) = (socket(ipproto::TCP, 2), maps(Some(ENDPOINT_DRAINING)));
        assert!(delays_drain(&opening, &draining, 104));
        assert!(!delays_drain(&opening, &draining, 105));
        assert!(!delays_drain(&opening, &maps(Some(0)), 100));
        assert!(!delays_drain(&socket(ipproto::TCP, 1), &draining, 100));
        assert!(!delays_drain(&socket(ipproto::UDP, 7), &draining, 100));
    }

    #[test]
    fn datagrams_are_listed_until_they_have_been_idle_for_three_minutes() {
        let mut socket = socket(ipproto::UDP, 7);
        assert_eq!(SocketPhase::of(&socket, 100), SocketPhase::Opening);
        socket.state.is_replied = 1;
        assert_eq!(SocketPhase::of(&socket, 279), SocketPhase::Open);
        assert_eq!(SocketPhase::of(&socket, 280), SocketPhase::Over);
    }
}

//! The frames of numbered TCP connections from a hundred clients to the published port of node a.

use std::ops::Range;

use swarm_abi::mac;
use swarm_tests_bpf::{
    packet::{ACK, Body, Ip, SYN, ip},
    world::{NODE_A, NODE_B, PUBLISHED, TARGET},
};

/// The last bytes of the clients' addresses in 192.0.2.0/24.
pub(super) const CLIENTS: Range<u8> = 100..200;
/// The numbers from here on are for SYNs that get no reply.
pub(super) const UNANSWERED: u32 = 100_000;

pub(super) type Frame = Vec<u8>;

/// How the replies of a backend arrive at the host that forwards to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replies {
    /// The address and port that they come from.
    pub(super) from: ([u8; 4], u16),
    /// The VNI with which node b encapsulates them.
    pub(super) vni: Option<u32>,
}

impl Replies {
    /// Those of a server at node b's own address.
    pub(super) const BARE: Self = Self {
        from: (NODE_B, TARGET),
        vni: None,
    };

    pub(super) fn syn_ack(self, flow: u32) -> Frame {
        let ((server, from), (client, to)) = (self.from, client(flow));
        let reply = Ip {
            payload: 0,
            ..ip(server, client, Body::Tcp(from, to, SYN | ACK))
        };
        let mut frame = match self.vni {
            Some(vni) => reply.encapsulated(vni, NODE_B, NODE_A, NODE_A),
            None => reply.sent(),
        };
        frame[..12].copy_from_slice([mac::of(NODE_A), mac::of(NODE_B)].as_flattened());
        frame
    }
}

/// The client's address and port. They repeat after six million flows.
fn client(flow: u32) -> ([u8; 4], u16) {
    let clients = u32::from(CLIENTS.end - CLIENTS.start);
    let [host, ..] = (flow % clients).to_le_bytes();
    let [low, high, ..] = (1024 + flow / clients % 60_000).to_le_bytes();
    (
        [192, 0, 2, CLIENTS.start + host],
        u16::from_le_bytes([low, high]),
    )
}

fn from_client(flow: u32, flags: u8, seq: u32, payload: usize) -> Frame {
    let (client, port) = client(flow);
    let packet = ip(client, NODE_A, Body::Tcp(port, PUBLISHED, flags));
    Ip {
        payload,
        seq,
        ..packet
    }
    .sent()
}

pub(super) fn syn(flow: u32) -> Frame {
    from_client(flow, SYN, 1, 0)
}

/// A segment with data. The first one completes the handshake.
pub(super) fn segment(flow: u32) -> Frame {
    from_client(flow, ACK, 2, 8)
}

/// A segment of each of the first `flows`, in another order than that in which their entries were
/// allocated.
pub(super) fn scattered(flows: u32) -> Vec<Frame> {
    let mut numbers: Vec<u32> = (0..flows).collect();
    numbers.sort_unstable_by_key(|flow| flow.wrapping_mul(0x9e37_79b9));
    numbers.into_iter().map(segment).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_flow_has_a_tuple_of_its_own() {
        let tuples: BTreeSet<_> = (0..2 * UNANSWERED).map(client).collect();
        assert_eq!(tuples.len(), 200_000);
        assert_eq!(BTreeSet::from_iter(scattered(1_000)).len(), 1_000);
    }
}

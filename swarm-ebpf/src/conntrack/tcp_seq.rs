//! The numbers of TCP that flows remember. Strangers can forge addresses and ports, but not these.

use swarm_common::hdr::{ipv4, tcp};
use swarm_common::lb;
use swarm_common::maps::{FLOW_ANSWERED, FLOW_UNSEEN, FlowValue, INGRESS_VNI};

use super::{Kind, Scratch, read_established};

/// What a TCP header says about the state of its connection; zero for other protocols.
#[derive(Clone, Copy)]
pub struct Segment {
    pub flags: u8,
    /// See [`Parsed::is_request`](crate::packet::parsed::Parsed::is_request).
    pub is_request: bool,
    pub seq: u32,
    pub acked: u32,
}

/// Whether a client's segment can follow the answers that it has got. Strangers who have not seen them could otherwise open or close a connection in its name.
#[inline(always)]
pub(super) fn is_answering(scratch: &Scratch, before: u8) -> bool {
    let Segment {
        flags, seq, acked, ..
    } = scratch.segment;
    if scratch.this.key.proto != ipv4::TCP {
        return true;
    }
    if before & FLOW_UNSEEN != 0 {
        let is_credible = flags & tcp::FIN == 0 || lb::is_credible(seq, scratch.this.value.acked);
        return flags & tcp::RST == 0 && is_credible;
    }
    if before & FLOW_ANSWERED == 0 {
        return flags & tcp::RST == 0; // about a segment that was no answer
    }
    flags & tcp::ACK == 0 || lb::is_credible(acked, scratch.this.value.acked)
}

/// Records the number of a SYN in the two entries of a flow that is not established, and whether the SYN may go to another backend. Not inlined: the
/// callers' stacks have no room.
#[inline(never)]
pub(super) fn note_syn(
    scratch: &mut Scratch,
    there: &mut FlowValue,
    back: &mut FlowValue,
    state: u8,
) {
    let seq = scratch.segment.seq;
    scratch.may_move = lb::is_unaccepted(&scratch.this.value, &scratch.other.value, seq);
    if back.acked != seq {
        back.acked = seq;
        if state & FLOW_UNSEEN != 0 {
            there.acked = seq;
        }
    }
}

/// Records what a packet has acknowledged, or where its own side is, if the other one is not seen.
#[inline(always)]
pub(super) fn acknowledge(entry: &mut FlowValue, segment: &Segment) {
    if entry.state & FLOW_UNSEEN != 0 {
        if lb::is_credible(segment.seq, entry.acked) {
            entry.acked = segment.seq;
        }
    } else if segment.flags & tcp::ACK != 0 {
        entry.acked = segment.acked;
    }
}

/// Whether neither number of a client's segment fits its established flow. Only the task's node can tell, because it sees every segment.
#[inline(always)]
pub(super) fn is_forged<K: Kind>(scratch: &mut Scratch) -> bool {
    let Segment {
        flags, seq, acked, ..
    } = scratch.segment;
    if scratch.this.value.vni != INGRESS_VNI
        || lb::continues(&scratch.this.value, flags, seq, acked)
    {
        return false;
    }
    scratch.this.reverse_into(&mut scratch.other);
    read_established(K::established(), &mut scratch.other).is_some()
        && !lb::is_credible(seq, scratch.other.value.acked)
}

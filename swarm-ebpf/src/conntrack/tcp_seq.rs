//! TCP sequence tracking in conntrack entries. An off-path sender can spoof the 5-tuple, but must
//! guess the sequence numbers.

use swarm_abi::conntrack::tcp_window;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{FLOW_DSR, FLOW_REPLIED, FlowValue, INGRESS_VNI};

use super::ct_scratch::Scratch;
use super::table::{Kind, read_established};
use crate::packet::Segment;

/// Whether a client's segment can follow the replies that it has got. Off-path senders who have not
/// seen them could otherwise open or close a connection in its name.
#[inline(always)]
pub fn follows_reply(scratch: &Scratch, before: u8) -> bool {
    let Segment {
        flags, seq, acked, ..
    } = scratch.segment;
    if scratch.this.key.proto != ipproto::TCP {
        return true;
    }
    if before & FLOW_DSR != 0 {
        let is_credible =
            flags & tcp::FIN == 0 || tcp_window::is_in_window(seq, scratch.this.value.acked);
        return flags & tcp::RST == 0 && is_credible;
    }
    if before & FLOW_REPLIED == 0 {
        return flags & tcp::RST == 0; // about a segment that was not a reply
    }
    flags & tcp::ACK == 0 || tcp_window::is_in_window(acked, scratch.this.value.acked)
}

/// Records the number of a SYN in the two entries of a flow that is not established, and whether
/// the SYN may go to another backend. Not inlined: the callers' stacks have no room.
#[inline(never)]
pub fn note_syn(
    scratch: &mut Scratch,
    forward: &mut FlowValue,
    reply: &mut FlowValue,
    state: u8,
    now_s: u32,
) {
    let (seq, other) = (scratch.segment.seq, &scratch.other.value);
    let first = (other.acked, scratch.this.value.seen_s);
    scratch.is_unanswered = tcp_window::is_syn_unanswered(other.state, first, (seq, now_s));
    // The flow keeps its source port, also where the caller leaves the forward entry as it is.
    reply.seen_s = now_s;
    scratch.may_move =
        tcp_window::is_syn_unaccepted(&scratch.this.value, &scratch.other.value, seq);
    if reply.acked != seq {
        reply.acked = seq;
        if state & FLOW_DSR != 0 {
            forward.acked = seq;
        }
    }
}

/// Records what a packet has acknowledged, or where its own side is, if the other one is not seen.
#[inline(always)]
pub fn acknowledge(entry: &mut FlowValue, segment: &Segment) {
    if entry.state & FLOW_DSR != 0 {
        if tcp_window::is_in_window(segment.seq, entry.acked) {
            entry.acked = segment.seq;
        }
    } else if segment.flags & tcp::ACK != 0 {
        entry.acked = segment.acked;
    }
}

/// Whether neither number of a client's segment fits its established flow. Only the task's node can
/// tell, because it sees every segment.
#[inline(always)]
pub fn is_forged<K: Kind>(scratch: &mut Scratch) -> bool {
    let Segment {
        flags, seq, acked, ..
    } = scratch.segment;
    if scratch.this.value.vni != INGRESS_VNI
        || tcp_window::continues(&scratch.this.value, flags, seq, acked)
    {
        return false;
    }
    scratch.this.reverse_into(&mut scratch.other);
    read_established(K::established(), &mut scratch.other).is_some()
        && !tcp_window::is_in_window(seq, scratch.other.value.acked)
}

//! The scratch memory in which conntrack entries are looked up and built.

use swarm_abi::Addr;
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{FLOW_DSR, QuotaKey};
use swarm_abi::verdict::DropReason;

use super::snat_ports::Pool;
use crate::packet::{Parsed, Segment};
use crate::scratch::{self, Slot};
use crate::socket::sk_lookup::Query;

/// Keys and values under construction, and the arguments of the global functions. They would take
/// half of a program's stack of 512 bytes.
pub struct Scratch {
    /// The entry for the direction of the current packet. Every lookup writes its key, and a
    /// successful one or [`Self::begin`] its value. Valid until the next lookup.
    pub this: FlowEntry,
    /// The entry for the opposite direction. Any function of this directory may overwrite it.
    pub other: FlowEntry,
    /// An older entry for the same direction. Valid only inside one function of `collision`.
    pub(super) former: FlowEntry,
    /// The argument of a socket lookup, written directly before it.
    pub query: Query,
    /// The flow's client. Valid only inside one function of `quota`.
    pub(super) client: QuotaKey,
    /// The current packet's TCP header, from [`Self::note_segment`] until the program returns.
    pub segment: Segment,
    /// The pool of the new flow's SNAT port. Valid only while the flow is created.
    pub(super) pool: Pool,
    /// Whether the new flow has got a preferred SNAT port. Valid only while the flow is created.
    pub(super) has_port: bool,
    /// Whether the packet opens a new connection with the 5-tuple of one that was closing. Written
    /// by every forward lookup.
    pub is_reopened: bool,
    /// Whether the packet could go to another backend without harm: it is a datagram, or a SYN that
    /// its backend has not accepted. Written by every forward lookup.
    pub may_move: bool,
    /// Whether the packet is a retransmitted SYN to which no reply was seen. Written by every
    /// forward lookup.
    pub is_unanswered: bool,
    /// Whether it is a SYN that may begin a connection although its flow is not closed. The same.
    pub may_be_new: bool,
    /// `false` if the last lookup has shown that no map has the key in `this`.
    pub was_found: bool,
    /// The service of a flow whose decision was followed.
    pub service: u32,
}

impl Scratch {
    #[inline(always)]
    pub fn note_segment(&mut self, parsed: &Parsed) {
        self.segment.flags = parsed.tcp_flags;
        self.segment.is_request = parsed.is_request;
        self.segment.seq = parsed.seq;
        self.segment.acked = parsed.acked;
    }

    /// The same for the packet that begins the flow in `this`.
    #[inline(always)]
    pub(super) fn note_first_segment(&mut self, parsed: &Parsed) {
        self.this.value.acked = if self.this.value.state & FLOW_DSR == 0 {
            parsed.acked
        } else {
            parsed.seq
        };
        self.note_segment(parsed);
    }

    /// Replaces `this` by its opposite direction.
    #[inline(always)]
    pub(super) fn turn_around(&mut self) {
        self.this.reverse_into(&mut self.other);
        scratch::copy(&mut self.this, &self.other);
    }

    /// Gives the new flow this source port, or an echo this identifier.
    #[inline(always)]
    pub(super) fn set_source_port(&mut self, port_be: u16) {
        self.this.value.sport_be = port_be;
        if ipproto::is_icmp(self.this.key.proto) {
            self.this.value.dport_be = port_be;
        }
    }

    /// Begins the new flow with the key in `this`: its packets go to the network `vni`, as they are
    /// until the caller changes that.
    #[inline(always)]
    pub fn begin(&mut self, vni: u32) {
        let FlowEntry { key, value } = &mut self.this;
        value.vni = vni;
        value.src = key.src;
        value.dst = key.dst;
        (value.sport_be, value.dport_be) = (key.sport_be, key.dport_be);
        value.node = Addr::NONE;
        value.acked = 0;
        value.seen_s = 0;
        value.mac = [0; 6];
        value.state = 0;
        value.pad = 0;
    }
}

/// The scratch memory of this CPU.
#[inline(always)]
pub fn scratch() -> Result<&'static mut Scratch, DropReason> {
    scratch::get(Slot::Conntrack).ok_or(DropReason::NoFlow)
}

//! A packet's view of its flow, in its context.

use core::cell::UnsafeCell;
use core::marker::PhantomPinned;

use swarm_abi::Addr;
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::Flow;

use super::snat_ports::Pool;
use super::table::Found;
use crate::scratch::{Context, Slot};
use crate::shared::Shared;
use crate::socket::sk_lookup::Query;

/// Keys and translations under construction, and the results of the last lookup.
#[repr(C)]
pub struct Scratch {
    /// The place of the flow in `this`. Every lookup writes it, and so does the flow's creation.
    pub found: Found,
    /// Whether the packet opens a new connection with the 5-tuple of one that was closing. Every
    /// lookup writes this and the next three.
    pub is_reopened: bool,
    /// Whether the packet could go to another backend without harm: it is a datagram, or a SYN that
    /// its backend has not accepted.
    pub may_move: bool,
    /// Whether the packet is a retransmitted SYN to which no reply was seen.
    pub is_unanswered: bool,
    /// Whether it is a SYN that may begin a connection although its flow is not closed.
    pub may_be_new: bool,
    /// The direction of the current packet. Every lookup writes its key, and a successful one or
    /// [`Self::begin`] its value.
    pub this: FlowEntry,
    /// Any other direction or flow. Any function of this directory may overwrite it.
    pub other: FlowEntry,
    /// The place of the flow with the key in `other`.
    pub rival: Found,
    /// The argument of a socket lookup, written directly before it.
    pub query: Query,
    /// The pool of the new flow's SNAT port. Valid only while the flow is created.
    pub(super) pool: Pool,
    /// Global functions change all this while their callers hold references to it, so the compiler
    /// must not take those for exclusive or constant.
    aliased: UnsafeCell<PhantomPinned>,
}

impl Scratch {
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
        (value.mac, value.state) = ([0; 6], 0);
    }

    /// Writes the reply key of the flow in `this` into `other`.
    #[inline(always)]
    pub(super) fn write_reply_key(&mut self) {
        self.this.write_reversed_key(&mut self.other.key);
    }
}

/// That of the current packet.
#[inline(always)]
pub fn scratch(cx: Context) -> &'static mut Scratch {
    cx.get(Slot::Conntrack)
}

/// The record of the flow that the last lookup has found.
#[inline(always)]
pub fn found(cx: Context) -> Option<&'static Shared<Flow>> {
    scratch(cx).found.flow()
}

//! The conntrack entry of a flow that the ingress node forwards to another node.
//!
//! Nothing is translated there, so one entry serves both directions: a reply finds it by its
//! reversed 5-tuple. It has the size of every other entry, and `vni` is [`INGRESS_RETURN_VNI`]. `dst`
//! is the backend node and `mac` the backend, and `node` holds three numbers. A CPU that writes
//! these into an element which was just given to another flow does little harm: that flow's next
//! packet corrects its `node`.
//!
//! Release 0.3.0 wrote two entries. Its forward one works as it is: the numbers are wrong until a
//! reply has passed, and no decision of it is current.

use crate::flow::FlowEntry;
use crate::layout::LAYOUT_HASH;
use crate::maps::{FlowValue, INGRESS_RETURN_VNI};

/// Words of [`FlowValue::node`].
const STAMP: usize = 0;
const SERVICE: usize = 1;
const REPLY_ACKED: usize = 2;

/// What a decision is valid for: one state of the agent's tables ([`crate::maps::Meta::flips`]), and
/// 16 seconds at most, in case they were changed by hand. Never 0.
#[inline(always)]
#[expect(
    clippy::cast_possible_truncation,
    reason = "any part of a hash will do"
)]
pub const fn stamp(flips: u32, now_s: u32) -> u32 {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    // Entries outlive an upgrade that counts the flips from zero again.
    let flips = flips.wrapping_add(LAYOUT_HASH as u32);
    (now_s >> 4).wrapping_mul(GOLDEN).wrapping_add(flips) << 1 | 1
}

impl FlowValue {
    /// Whether it is the entry of such a flow.
    #[inline(always)]
    pub const fn is_forwarded(&self) -> bool {
        self.vni == INGRESS_RETURN_VNI
    }

    /// The IPv4 address of its backend, network byte order.
    #[inline(always)]
    pub const fn backend_be(&self) -> u32 {
        let [_, _, name @ ..] = self.mac;
        u32::from_ne_bytes(name)
    }

    /// The [`stamp`] at which the flow has last passed all checks, and had this backend and node.
    #[inline(always)]
    pub const fn stamp(&self) -> u32 {
        self.node.words_be[STAMP]
    }

    /// The number of its service, as of the stamp.
    #[inline(always)]
    pub const fn service(&self) -> u32 {
        self.node.words_be[SERVICE]
    }

    /// Records a decision.
    #[inline(always)]
    pub const fn decide(&mut self, stamp: u32, service: u32) {
        self.node.words_be[SERVICE] = service;
        self.node.words_be[STAMP] = stamp;
    }

    /// The last acknowledgement in a reply; before the first one, the number of the client's SYN.
    #[inline(always)]
    pub const fn reply_acked(&self) -> u32 {
        self.node.words_be[REPLY_ACKED]
    }

    /// Sets [`Self::reply_acked`].
    #[inline(always)]
    pub const fn set_reply_acked(&mut self, acked: u32) {
        self.node.words_be[REPLY_ACKED] = acked;
    }
}

impl FlowEntry {
    /// Turns the translation of such a flow, which changes nothing and names the `node`, into its
    /// entry. `seq`: of its first segment.
    #[inline(always)]
    pub const fn pack_forwarded(&mut self, seq: u32) {
        self.value.dst = self.value.node;
        self.value.node.words_be = [0, 0, seq, 0];
    }

    /// The reverse.
    #[inline(always)]
    pub const fn unpack_forwarded(&mut self) {
        self.value.node = self.value.dst;
        self.value.dst = self.key.dst;
    }
}

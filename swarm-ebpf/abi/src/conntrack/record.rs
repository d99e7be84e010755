//! A flow's record in the table, and its two directions as [`FlowEntry`]s.

use super::table::Kind;
use super::tcp_state;
use crate::flow::FlowEntry;
use crate::hdr::ipproto;
use crate::maps::{
    FLOW_CONTINUED, FLOW_DSR, FLOW_FORWARD, FLOW_REPLIED, FLOW_REPLY, Flow, FlowKey, FlowValue,
    INGRESS_RETURN_VNI, MASQUERADE_VNI, Translation,
};
use crate::{Addr, mac};

impl Flow {
    /// Whether the ingress node forwards its packets unchanged to another node. Such a flow has no
    /// translation and no reply key: a reply finds it by its reversed 5-tuple.
    #[inline(always)]
    pub const fn is_forwarded(&self) -> bool {
        self.flags & Self::TRANSLATED == 0
    }

    /// Whether it is established, as far as the record says. The way decides about eviction.
    #[inline(always)]
    pub const fn is_established(&self) -> bool {
        self.flags & Self::ESTABLISHED != 0
    }

    /// Whether it only notes that the node's own stack has a connection at a published port. The
    /// programs see one side of that, and an off-path sender could invent any number of them.
    #[inline(always)]
    pub const fn is_left_to_host(&self) -> bool {
        self.kind == Kind::Port as u8 && !self.is_forwarded() && self.to.vni == MASQUERADE_VNI
    }

    /// Whether it is an open TCP connection of which the programs have seen both sides.
    pub const fn is_verified(&self) -> bool {
        const OPEN: u8 = FLOW_REPLIED | FLOW_CONTINUED;
        self.proto == ipproto::TCP
            && self.state & (OPEN | FLOW_DSR) == OPEN
            && !tcp_state::is_closed(self.state)
            && !self.is_left_to_host()
    }

    /// Whether its initiator's packets have this key.
    #[inline(always)]
    pub fn has_key(&self, key: &FlowKey) -> bool {
        (self.sport_be, self.dport_be) == (key.sport_be, key.dport_be)
            && self.src == key.src
            && self.dst == key.dst
            && (self.vni, self.proto) == (key.vni, key.proto)
    }

    /// Whether its replies have this key.
    #[inline(always)]
    pub fn has_reply_key(&self, key: &FlowKey) -> bool {
        let to = &self.to;
        (to.dport_be, to.sport_be) == (key.sport_be, key.dport_be)
            && to.dst == key.src
            && to.src == key.dst
            && (to.vni, self.proto) == (key.vni, key.proto)
    }

    /// Writes the key of the initiator's packets.
    #[inline(always)]
    pub const fn write_key(&self, key: &mut FlowKey) {
        (key.vni, key.sport_be, key.dport_be) = (self.vni, self.sport_be, self.dport_be);
        key.src = self.src;
        key.dst = self.dst;
        (key.proto, key.direction, key.pad) = (self.proto, FLOW_FORWARD, 0);
    }

    /// Writes what the packets of a direction become.
    #[inline(always)]
    pub const fn write_value(&self, direction: u8, value: &mut FlowValue) {
        let to = &self.to;
        if direction != FLOW_FORWARD {
            (value.vni, value.sport_be, value.dport_be) = (self.vni, self.dport_be, self.sport_be);
            value.src = self.dst;
            value.dst = self.src;
            value.node = to.node;
        } else if self.is_forwarded() {
            value.vni = INGRESS_RETURN_VNI;
            (value.sport_be, value.dport_be) = (self.sport_be, self.dport_be);
            value.src = self.src;
            value.dst = self.dst;
            value.node.words_be = [0; 4];
        } else {
            (value.vni, value.sport_be, value.dport_be) = (to.vni, to.sport_be, to.dport_be);
            value.src = to.src;
            value.dst = to.dst;
            value.node = to.node;
        }
        value.acked = if direction == FLOW_FORWARD {
            self.acked
        } else {
            self.reply_acked
        };
        value.mac = mac::of(self.backend_be.to_ne_bytes());
        if self.backend_be == 0 {
            (value.mac[0], value.mac[1]) = (0, 0);
        }
        (value.seen_s, value.state, value.pad) = (self.seen_s, self.state, 0);
    }

    /// The initiator's direction.
    pub fn forward(&self) -> FlowEntry {
        let mut entry = FlowEntry::default();
        self.write_key(&mut entry.key);
        self.write_value(FLOW_FORWARD, &mut entry.value);
        entry
    }

    /// The direction of the replies, unless it is forwarded.
    pub fn reply(&self) -> Option<FlowEntry> {
        let mut entry = self.forward().reversed();
        self.write_value(FLOW_REPLY, &mut entry.value);
        (!self.is_forwarded()).then_some(entry)
    }

    /// Makes a cleared record that of a forwarded flow with this key. Only its first cache line is
    /// written.
    #[inline(always)]
    pub const fn begin(&mut self, kind: Kind, key: &FlowKey) {
        (self.vni, self.sport_be, self.dport_be) = (key.vni, key.sport_be, key.dport_be);
        self.src = key.src;
        self.dst = key.dst;
        (self.proto, self.kind, self.flags) = (key.proto, kind as u8, 0);
    }

    /// Gives it a translation.
    #[inline(always)]
    pub const fn translate(&mut self, value: &FlowValue) {
        let to = &mut self.to;
        (to.vni, to.sport_be, to.dport_be) = (value.vni, value.sport_be, value.dport_be);
        to.src = value.src;
        to.dst = value.dst;
        to.node = value.node;
        self.flags |= Self::TRANSLATED;
    }

    /// Marks the record as unused. The caller has released its reply way.
    #[inline(always)]
    pub const fn clear(&mut self) {
        if !self.is_forwarded() {
            self.to = Translation::NONE;
        }
        (self.proto, self.flags, self.serial) = (0, 0, self.serial.wrapping_add(1));
    }

    /// The [`Self::stamp`] of a forwarded flow that has passed all checks now. It holds for one state
    /// of the agent's tables, which `flips` names, and for 16 seconds at most, in case they
    /// were changed by hand. The slot's last flow has had another one.
    #[inline(always)]
    pub const fn checked(&self, flips: u32, now_s: u32) -> u32 {
        const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd

        let period = now_s >> 4 ^ (self.serial as u32) << 16;
        period.wrapping_mul(GOLDEN).wrapping_add(flips) << 1 | 1
    }
}

impl Translation {
    /// That of a forwarded flow, and of an unused record.
    pub const NONE: Self = Self {
        vni: 0,
        src: Addr::NONE,
        dst: Addr::NONE,
        sport_be: 0,
        dport_be: 0,
        node: Addr::NONE,
    };
}

impl FlowValue {
    /// See [`Flow::is_forwarded`].
    #[inline(always)]
    pub const fn is_forwarded(&self) -> bool {
        self.vni == INGRESS_RETURN_VNI
    }

    /// The IPv4 address of the backend that [`Self::mac`] names, network byte order.
    #[inline(always)]
    pub const fn backend_be(&self) -> u32 {
        let [_, _, name @ ..] = self.mac;
        u32::from_ne_bytes(name)
    }
}

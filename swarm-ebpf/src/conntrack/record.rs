//! A flow's record in the table, which any CPU may read and write.
//!
//! Each method does what that of [`Flow`] with its name does for a copy, field by field.

use crate::shared::{Shared, field, load, store};
use swarm_abi::conntrack::table::Kind;
use swarm_abi::maps::{FLOW_FORWARD, Flow, FlowKey, FlowValue, INGRESS_RETURN_VNI};
use swarm_abi::{Addr, mac};

impl Shared<Flow> {
    #[inline(always)]
    pub fn kind(&self) -> Kind {
        match load!(self.kind) {
            0 => Kind::Vip,
            1 => Kind::Port,
            _ => Kind::Nat,
        }
    }

    #[inline(always)]
    pub fn is_forwarded(&self) -> bool {
        load!(self.flags) & Flow::TRANSLATED == 0
    }

    #[inline(always)]
    pub fn is_established(&self) -> bool {
        load!(self.flags) & Flow::ESTABLISHED != 0
    }

    #[inline(always)]
    pub fn has_key(&self, key: &FlowKey) -> bool {
        (load!(self.sport_be), load!(self.dport_be)) == (key.sport_be, key.dport_be)
            && load!(self.src) == key.src
            && load!(self.dst) == key.dst
            && (load!(self.vni), load!(self.proto)) == (key.vni, key.proto)
    }

    #[inline(always)]
    pub fn has_reply_key(&self, key: &FlowKey) -> bool {
        (load!(self.to.dport_be), load!(self.to.sport_be)) == (key.sport_be, key.dport_be)
            && load!(self.to.dst) == key.src
            && load!(self.to.src) == key.dst
            && (load!(self.to.vni), load!(self.proto)) == (key.vni, key.proto)
    }

    #[inline(always)]
    pub fn write_key(&self, key: &mut FlowKey) {
        (key.vni, key.sport_be, key.dport_be) =
            (load!(self.vni), load!(self.sport_be), load!(self.dport_be));
        key.src = load!(self.src);
        key.dst = load!(self.dst);
        (key.proto, key.direction, key.pad) = (load!(self.proto), FLOW_FORWARD, 0);
    }

    #[inline(always)]
    pub fn write_value(&self, direction: u8, value: &mut FlowValue) {
        if direction != FLOW_FORWARD {
            (value.vni, value.sport_be, value.dport_be) =
                (load!(self.vni), load!(self.dport_be), load!(self.sport_be));
            value.src = load!(self.dst);
            value.dst = load!(self.src);
            value.node = load!(self.to.node);
        } else if self.is_forwarded() {
            value.vni = INGRESS_RETURN_VNI;
            (value.sport_be, value.dport_be) = (load!(self.sport_be), load!(self.dport_be));
            value.src = load!(self.src);
            value.dst = load!(self.dst);
            value.node.words_be = [0; 4];
        } else {
            (value.vni, value.sport_be, value.dport_be) = (
                load!(self.to.vni),
                load!(self.to.sport_be),
                load!(self.to.dport_be),
            );
            value.src = load!(self.to.src);
            value.dst = load!(self.to.dst);
            value.node = load!(self.to.node);
        }
        value.acked = if direction == FLOW_FORWARD {
            load!(self.acked)
        } else {
            load!(self.reply_acked)
        };
        let backend_be = load!(self.backend_be);
        value.mac = mac::of(backend_be.to_ne_bytes());
        if backend_be == 0 {
            (value.mac[0], value.mac[1]) = (0, 0);
        }
        (value.seen_s, value.state, value.pad) = (load!(self.seen_s), load!(self.state), 0);
    }

    #[inline(always)]
    pub fn begin(&self, kind: Kind, key: &FlowKey) {
        store!(self.vni, key.vni);
        store!(self.sport_be, key.sport_be);
        store!(self.dport_be, key.dport_be);
        store!(self.src, key.src);
        store!(self.dst, key.dst);
        store!(self.proto, key.proto);
        store!(self.kind, kind as u8);
        store!(self.flags, 0);
    }

    #[inline(always)]
    pub fn translate(&self, value: &FlowValue) {
        store!(self.to.vni, value.vni);
        store!(self.to.sport_be, value.sport_be);
        store!(self.to.dport_be, value.dport_be);
        store!(self.to.src, value.src);
        store!(self.to.dst, value.dst);
        store!(self.to.node, value.node);
        store!(self.flags, load!(self.flags) | Flow::TRANSLATED);
    }

    #[inline(always)]
    pub fn clear(&self) {
        if !self.is_forwarded() {
            store!(self.to.vni, 0);
            store!(self.to.sport_be, 0);
            store!(self.to.dport_be, 0);
            store!(self.to.src, Addr::NONE);
            store!(self.to.dst, Addr::NONE);
            store!(self.to.node, Addr::NONE);
        }
        store!(self.proto, 0);
        store!(self.flags, 0);
        store!(self.serial, load!(self.serial).wrapping_add(1));
    }

    /// Sets the state and the time. It writes only what differs, because all CPUs that handle the
    /// flow share the cache line.
    #[inline(always)]
    pub fn touch(&self, state: u8, now_s: u32) {
        field!(self.state).update(state);
        field!(self.seen_s).update(now_s);
    }
}

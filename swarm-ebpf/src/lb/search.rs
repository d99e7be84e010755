//! Prepares the search for a backend that takes a new flow.

use swarm_abi::maps::{CLIENT_AFFINITY, DSR, HAS_FALLBACK, PublishedValue, ServiceValue};

use crate::maps::Side;
use crate::scratch::Context;
pub use crate::scratch::{Ask, Origin, Search};
use crate::socket;

impl Search {
    /// Forgets the last packet's.
    #[inline(always)]
    pub fn reset(cx: &mut Context) {
        (cx.search.origin, cx.search.ask, cx.search.hops) = (Origin::New, Ask::Nothing, 0);
        (cx.search.is_last, cx.search.left_be, cx.search.side) = (false, 0, cx.side());
        cx.search.now_ns = cx.now_ns();
    }

    /// A new one for a socket call.
    #[inline(always)]
    pub fn on(side: Side) -> Self {
        // SAFETY: zero is valid for every field.
        let zero: Self = unsafe { core::mem::zeroed() };
        let now_ns = socket::now_ns();
        Self {
            side,
            now_ns,
            ..zero
        }
    }

    /// The clock of the marks.
    #[inline(always)]
    pub(super) fn now_ms(&self) -> u32 {
        (self.now_ns / 1_000_000) as u32
    }

    /// Searches the backends of a published port.
    #[inline(always)]
    pub fn for_port(&mut self, port: &PublishedValue, hash: u32, is_v6: bool) {
        self.set_key(port.service, port.target_port_be, is_v6);
        (self.backend_count, self.hash) = (port.backend_count, hash);
        self.is_sticky = port.flags & (CLIENT_AFFINITY | DSR) != 0;
        (self.may_translate, self.has_fallback) = (true, port.flags & HAS_FALLBACK != 0);
    }

    /// Searches those of a VIP.
    #[inline(always)]
    pub fn for_vip(&mut self, service: &ServiceValue, hash: u32, port_be: u16, is_v6: bool) {
        self.set_key(service.service, port_be, is_v6);
        (self.backend_count, self.hash) = (service.backend_count, hash);
        self.is_sticky = service.flags & CLIENT_AFFINITY != 0;
        (self.may_translate, self.has_fallback) = (false, service.flags & HAS_FALLBACK != 0);
    }

    #[inline(always)]
    pub fn set_key(&mut self, service: u32, port_be: u16, is_v6: bool) {
        (self.key.service, self.key.port_be) = (service, port_be);
        (self.key.is_v6, self.key.pad) = (is_v6.into(), 0);
    }

    /// Asks this backend first, unless the SYN has a history.
    #[inline(always)]
    pub fn prefer(&mut self, vni: u32, backend_be: u32) {
        if self.origin == Origin::New && self.hops == 0 {
            (self.origin, self.vni, self.backend_be) = (Origin::Chosen, vni, backend_be);
        }
    }

    /// The SYN may go only to the backend that it has, because that may have read its data.
    #[inline(always)]
    pub fn pin(&mut self) {
        self.backend_count = self.backend_count.min(1);
    }

    /// The SYN is a retransmission, which this backend has not replied to.
    #[inline(always)]
    pub fn after_silence(&mut self, vni: u32, backend_be: u32) {
        (self.origin, self.vni, self.backend_be) = (Origin::Unanswered, vni, backend_be);
    }

    /// The SYN has come back from a backend without a listener, after so many before.
    #[inline(always)]
    pub fn after_refusal(&mut self, hops: u8) {
        self.hops = hops.saturating_add(1);
    }
}

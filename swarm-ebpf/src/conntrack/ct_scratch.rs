//! A packet's view of its flow, in its context.

use swarm_abi::Addr;
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::Flow;

use crate::scratch::Context;
pub use crate::scratch::Scratch;
use crate::shared::Shared;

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

/// The record of the flow that the last lookup has found.
#[inline(always)]
pub fn found(cx: &Context) -> Option<&'static Shared<Flow>> {
    cx.ct.found.flow()
}

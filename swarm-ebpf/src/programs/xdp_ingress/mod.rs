//! The XDP fast path for packets that only pass this node: clients' packets to published ports
//! whose tasks are elsewhere (`forward`), and the replies that come back (`returned`). The NIC's
//! driver sends them on before the kernel has made a socket buffer.
//!
//! This program opens, tracks and closes such flows as `tc_underlay_ingress` does, in the same
//! maps. It drops nothing: every other packet passes to that program, which handles every case.

mod forward;
mod frame;
mod returned;

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_PASS, XDP_TX};
use aya_ebpf::macros::xdp;
use aya_ebpf::programs::XdpContext;
use swarm_common::hdr::{EthHdr, ipproto, tcp};
use swarm_common::verdict::{DropReason, Program, Verdict};

use self::frame::{Frame, NotSent, only_if};
use crate::config;
use crate::ip::{Family, Ip};
use crate::observe::{counters, trace};
use crate::packet::{Bytes, Parsed};

const PROGRAM: Program = Program::XdpUnderlayIngress;

#[xdp(frags)]
#[inline(always)]
pub fn xdp_underlay_ingress(context: XdpContext) -> u32 {
    let frame = Frame {
        context: context.ctx,
    };
    let length = frame.len();
    let traced = trace::wanted();
    if let Some(traced) = traced {
        // While tracing, all packets go through the tc program, unless the filter names this one.
        if traced.programs >> PROGRAM.index() & 1 == 0 {
            counters::verdict(PROGRAM, Verdict::Pass, length);
            return XDP_PASS;
        }
        trace::save_tuple(frame, trace::BEFORE);
    }
    let (verdict, action) = match handle(frame) {
        Ok(verdict) => (verdict, XDP_TX),
        Err(NotSent::ToKernel) => (Verdict::Pass, XDP_PASS),
        Err(NotSent::Broken) => (Verdict::Drop, XDP_ABORTED),
    };
    if traced.is_some() {
        trace::save_tuple(frame, trace::AFTER);
        let outcome = (verdict.index(), DropReason::Rewrite.index());
        trace::report(PROGRAM, frame.ifindex(), length, outcome);
    }
    counters::verdict(PROGRAM, verdict, length);
    action
}

#[inline(always)]
fn handle(frame: Frame) -> Result<Verdict, NotSent> {
    let header: EthHdr = frame.load(0)?;
    only_if(header.ether_type_be == Ip::ETHER_TYPE_BE)?;
    let parsed = Ip::parse(frame)?;
    only_if(is_whole(&parsed))?;
    if parsed.tuple.proto == ipproto::UDP && parsed.tuple.dport_be == config::data_path_port_be() {
        return returned::returned(frame, &parsed.tuple);
    }
    forward::forward(frame, parsed)
}

/// Whether a packet is of TCP or UDP, and no fragment.
#[inline(always)]
fn is_whole(parsed: &Parsed) -> bool {
    !parsed.fragment && matches!(parsed.tuple.proto, ipproto::TCP | ipproto::UDP)
}

/// Whether a packet is in the middle of its flow, as far as one can see. Conntrack has to see all
/// others.
#[inline(always)]
fn is_mid_flow(parsed: &Parsed) -> bool {
    parsed.tcp_flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0
}

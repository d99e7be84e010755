//! The XDP fast path for packets that only pass this node: clients' packets to published ports
//! whose tasks are elsewhere (`forward`), and the replies that come back (`returned`). The NIC's
//! driver sends them on before the kernel has made a socket buffer.
//!
//! This program opens, tracks and closes such flows as `tc_underlay_ingress` does, by the same
//! code (`nat::mesh::relay`). It drops nothing: every other packet passes to that program, which handles every case.

mod forward;
mod frame;
mod returned;

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_PASS, XDP_TX};
use aya_ebpf::macros::xdp;
use aya_ebpf::programs::XdpContext;
use swarm_abi::verdict::{DropReason, Program, Verdict};

use self::frame::{Frame, NotSent};
use crate::forward::encap;
use crate::global::global;
use crate::maps;
use crate::observe::{counters, trace};
use crate::scratch::Context;
use crate::shared::load;

const PROGRAM: Program = Program::XdpUnderlayIngress;

#[xdp(frags)]
#[inline(always)]
pub fn xdp_underlay_ingress(context: XdpContext) -> u32 {
    let frame = Frame {
        context: context.ctx,
    };
    // SAFETY: the only call of this packet program.
    let Some(cx) = (unsafe { maps::begin_packet() }) else {
        return XDP_PASS;
    };
    let length = frame.len();
    if cx.is_traced() {
        // While tracing, all packets go through the tc program, unless the filter names this one.
        if trace::wanted().is_none_or(|traced| load!(traced.programs) >> PROGRAM.index() & 1 == 0) {
            counters::verdict(PROGRAM, Verdict::Pass, length);
            return XDP_PASS;
        }
        save_tuple(cx, frame, trace::BEFORE);
    }
    let (verdict, action) = match handle(cx, frame) {
        Ok(verdict) => (verdict, XDP_TX),
        Err(NotSent::ToKernel) => (Verdict::Pass, XDP_PASS),
        Err(NotSent::Broken) => (Verdict::Drop, XDP_ABORTED),
    };
    if cx.is_traced() {
        report(cx, frame, length, verdict);
    }
    counters::verdict(PROGRAM, verdict, length);
    action
}

#[global(xdp_save_tuple)]
fn save_tuple(cx: &mut Context, frame: Frame, when: u32) {
    trace::save_tuple(cx, when, |parsed| frame::parse(frame, false, parsed));
}

#[global(xdp_report)]
fn report(cx: &mut Context, frame: Frame, length: u32, verdict: Verdict) {
    save_tuple(cx, frame, trace::AFTER);
    trace::report(
        cx,
        PROGRAM,
        frame.ifindex(),
        length,
        (verdict.index(), DropReason::Rewrite.index()),
    );
}

#[inline(always)]
fn handle(cx: &mut Context, frame: Frame) -> Result<Verdict, NotSent> {
    if encap::is_for_this_node(frame, &mut cx.tunnel.node) {
        return returned::returned(cx, frame);
    }
    forward::forward(cx, frame)
}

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
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use self::frame::{Frame, NotSent, only_if};
use crate::forward::packet_key::PacketKey;
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::observe::{counters, trace};
use crate::packet::Bytes;
use crate::scratch::{self, Slot};
use crate::{config, maps};

const PROGRAM: Program = Program::XdpUnderlayIngress;

#[xdp(frags)]
#[inline(always)]
pub fn xdp_underlay_ingress(context: XdpContext) -> u32 {
    let frame = Frame {
        context: context.ctx,
    };
    maps::begin_packet();
    let length = frame.len();
    let traced = trace::wanted();
    if let Some(traced) = traced {
        // While tracing, all packets go through the tc program, unless the filter names this one.
        if traced.programs >> PROGRAM.index() & 1 == 0 {
            counters::verdict(PROGRAM, Verdict::Pass, length);
            return XDP_PASS;
        }
        save_tuple(frame, trace::BEFORE);
    }
    let (verdict, action) = match handle(frame) {
        Ok(verdict) => (verdict, XDP_TX),
        Err(NotSent::ToKernel) => (Verdict::Pass, XDP_PASS),
        Err(NotSent::Broken) => (Verdict::Drop, XDP_ABORTED),
    };
    if traced.is_some() {
        report(frame, length, verdict);
    }
    counters::verdict(PROGRAM, verdict, length);
    action
}

#[global(xdp_save_tuple)]
fn save_tuple(frame: Frame, when: u32) {
    trace::save_tuple(when, |parsed| frame::parse(frame, false, parsed));
}

#[global(xdp_report)]
fn report(frame: Frame, length: u32, verdict: Verdict) {
    save_tuple(frame, trace::AFTER);
    trace::report(
        PROGRAM,
        frame.ifindex(),
        length,
        (verdict.index(), DropReason::Rewrite.index()),
    );
}

#[inline(always)]
fn handle(frame: Frame) -> Result<Verdict, NotSent> {
    by_family!(ip::is_v6(frame)?, F => {
        let header = F::peek(frame).ok_or(NotSent::ToKernel)?;
        if header.proto == ipproto::UDP && frame.load(F::L4 + 2) == Ok(config::data_path_port_be()) {
            only_if(F::IS_V6 == config::is_underlay_v6())?;
            return returned::returned::<F>(frame);
        }
        forward::forward::<F>(frame, header)
    })
}

/// The place for the key of the current packet.
#[inline(always)]
fn key() -> Result<&'static mut PacketKey, NotSent> {
    scratch::get(Slot::XdpKey).ok_or(NotSent::ToKernel)
}

/// Whether a packet with these TCP flags is in the middle of its flow, as far as one can see.
/// Conntrack has to see all others.
#[inline(always)]
fn is_mid_flow(flags: u8) -> bool {
    flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0
}

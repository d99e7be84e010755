//! Counters. Every program ends by counting what it has done with the packet.

use aya_ebpf::bindings::tcx_action_base::{TCX_DROP, TCX_NEXT, TCX_REDIRECT};
use aya_ebpf::helpers::bpf_ktime_get_ns;
use swarm_abi::maps::FlowKey;
use swarm_abi::verdict::{DropReason, Program, Verdict};

use super::trace;
use crate::global::Outcome;
use crate::global::global;
use crate::ip;
use crate::maps::{COUNTERS, DROPS, EVENTS, WATCHED};
use crate::packet::Packet;
use crate::scratch;
use crate::scratch::Context;
use crate::shared::{SharedMap, field, load, store};

/// Counts the outcome of a program and returns the corresponding action for the kernel.
#[inline(always)]
pub fn finish(
    cx: &mut Context,
    packet: Packet,
    program: Program,
    length: u32,
    outcome: Outcome,
) -> i32 {
    match outcome {
        Ok(Verdict::Pass) => {
            verdict(program, Verdict::Pass, length);
            TCX_NEXT
        }
        Ok(consumed @ (Verdict::Announcement | Verdict::MulticastLocal | Verdict::Wake)) => {
            verdict(program, consumed, length);
            TCX_DROP
        }
        Ok(other) => {
            verdict(program, other, length);
            TCX_REDIRECT
        }
        Err(reason) => {
            verdict(program, Verdict::Drop, length);
            dropped(cx, packet, program.index(), reason);
            TCX_DROP
        }
    }
}

/// Counts one verdict.
#[inline(always)]
pub fn verdict(program: Program, verdict: Verdict, length: u32) {
    let index = swarm_abi::verdict::counter_index(program, verdict);
    if let Some(counter) = COUNTERS.shared(index) {
        field!(counter.packets).add(1);
        field!(counter.bytes).add(u64::from(length));
    }
}

/// Counts a reason for which a process was refused to send to an address.
#[inline(always)]
pub fn socket_dropped(program: Program, reason: DropReason, to: &FlowKey) {
    let Some(count) = DROPS.shared(reason.index()) else {
        return;
    };
    field!(count.packets).add(1);
    field!(count.last.flow).copy_from(to);
    // SAFETY: no arguments.
    let now_ns = unsafe { bpf_ktime_get_ns() };
    store!(count.last.time_ns, now_ns);
    store!(count.last.program, program.index());
    store!(count.last.reason, reason.index());
    store!(count.last.ifindex, 0);
    store!(count.last.length, 0);
}

/// A function of its own, because the programs that drop packets have no stack left.
#[global(count_drop)]
fn dropped(cx: &mut Context, packet: Packet, program: u32, reason: DropReason) {
    let Some(count) = DROPS.shared(reason.index()) else {
        return;
    };
    field!(count.packets).add(1);
    let (is_ip, event) = (ip::parse(packet, &mut cx.other).is_ok(), &mut cx.event);
    trace::write_parsed(&cx.other, is_ip, &mut event.flow);
    // SAFETY: no arguments.
    event.time_ns = unsafe { bpf_ktime_get_ns() };
    event.program = program;
    event.reason = reason.index();
    event.ifindex = packet.ifindex();
    event.length = packet.len();
    field!(count.last).copy_from(event);
    let is_watched = WATCHED
        .shared(0)
        .is_some_and(|watched| load!(watched.drops) != 0);
    if is_watched && let Some(mut slot) = EVENTS.reserve(0) {
        // SAFETY: memory of the kernel's, in which any content is a valid event.
        scratch::copy(unsafe { slot.assume_init_mut() }, event);
        slot.submit(0);
    }
}

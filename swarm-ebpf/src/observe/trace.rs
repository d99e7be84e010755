//! Reports what the programs do with chosen packets, and copies them, while tracing is on
//! (`swarm-agent datapath trace` and `capture`). Otherwise this costs one lookup in an array.

use aya_ebpf::helpers::bpf_ktime_get_ns;
use swarm_abi::Addr;
use swarm_abi::maps::{FlowKey, Step, Traced};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use super::{capture, explain};
use crate::global::{Outcome, global};
use crate::ip;
use crate::maps::{STEPS, TRACED};
use crate::packet::{Packet, Parsed};
use crate::scratch::Context;
use crate::shared::{Shared, SharedMap, load};
use crate::socket::SockAddr;

/// The trace filter, if tracing is on.
#[inline(always)]
pub fn wanted() -> Option<&'static Shared<Traced>> {
    TRACED.shared(0).filter(|traced| load!(traced.wanted) != 0)
}

/// Records a packet as it arrived.
#[inline(always)]
pub fn enter(cx: &mut Context, packet: Packet, program: Program) {
    if cx.is_traced() {
        record(cx, packet, program.index(), BEFORE);
    }
}

/// Reports what became of it.
#[inline(always)]
pub fn leave(cx: &mut Context, packet: Packet, program: Program, length: u32, outcome: Outcome) {
    if cx.is_traced() {
        let (verdict, reason) = match outcome {
            Ok(verdict) => (verdict.index(), 0),
            Err(reason) => (Verdict::Drop.index(), reason.index()),
        };
        record(cx, packet, program.index(), AFTER);
        report_packet(cx, packet, program.index(), length, verdict << 16 | reason);
    }
}

#[global]
fn report_packet(cx: &Context, packet: Packet, program: u32, length: u32, outcome: u32) {
    let program = if program == Program::TaskIngress.index() {
        Program::TaskIngress
    } else {
        Program::UnderlayIngress
    };
    report(
        cx,
        program,
        packet.ifindex(),
        length,
        (outcome >> 16, outcome & 0xffff),
    );
}

/// Reports what a program has done with the address that a socket of `client` has named.
#[inline(always)]
pub fn socket(
    sock: SockAddr,
    program: Program,
    client: Addr,
    (dst, dport_be): (Addr, u16),
    verdict: Verdict,
) {
    if wanted().is_some() {
        let before = FlowKey {
            src: client,
            dst,
            dport_be,
            proto: sock.proto(),
            ..FlowKey::default()
        };
        let after = FlowKey {
            dst: sock.addr(),
            dport_be: sock.port_be(),
            ..before
        };
        let reason = DropReason::DataPathPort.index(); // the only one for a socket
        submit(program, [&before, &after], 0, 0, (verdict.index(), reason));
    }
}

/// The index in [`Context::traced`] of the packet before and after the program.
pub const BEFORE: u32 = 0;
pub const AFTER: u32 = 1;

/// Writes the addresses and ports of a packet; zeros for one that is no IP.
#[inline(always)]
pub fn write_parsed(parsed: &Parsed, is_ip: bool, key: &mut FlowKey) {
    if is_ip {
        parsed.tuple.write_key(key, 0, 0);
    } else {
        *key = FlowKey::default();
    }
}

/// Keeps them for the report. `parse` is called with a place for the headers.
#[inline(always)]
pub fn save_tuple(
    cx: &mut Context,
    when: u32,
    parse: impl FnOnce(&mut Parsed) -> Result<(), DropReason>,
) {
    let is_ip = parse(&mut cx.other).is_ok();
    write_parsed(&cx.other, is_ip, &mut cx.traced[when as usize % 2]);
}

#[global(record_packet)]
fn record(cx: &mut Context, packet: Packet, program: u32, when: u32) {
    save_tuple(cx, when, |parsed| ip::parse(packet, parsed));
    capture::offer(cx, packet, program, when);
}

/// Reports the packet whose 5-tuples were saved. `outcome`: the numbers of its verdict and of the
/// reason for a drop.
#[inline(always)]
pub fn report(cx: &Context, program: Program, ifindex: u32, length: u32, outcome: (u32, u32)) {
    let [before, after] = &cx.traced;
    submit(program, [before, after], ifindex, length, outcome);
}

/// Writes a step if it is wanted. Its reasons are logged first, so the reader of the step finds
/// them.
#[inline(always)]
fn submit(
    program: Program,
    [before, after]: [&FlowKey; 2],
    ifindex: u32,
    length: u32,
    outcome: (u32, u32),
) {
    if is_reported(program.index(), before, after)
        && let Some(mut slot) = STEPS.reserve(0)
    {
        // SAFETY: memory of the kernel's, in which any content is a valid step. All of it is
        // written below, field by field to spare the stack.
        let step: &mut Step = unsafe { slot.assume_init_mut() };
        // SAFETY: no arguments.
        step.time_ns = unsafe { bpf_ktime_get_ns() };
        (step.verdict, step.reason) = outcome;
        (step.program, step.ifindex, step.length, step.pad) = (program.index(), ifindex, length, 0);
        copy_tuples(step, before, after);
        #[cfg(target_arch = "bpf")]
        if program.decides() && crate::config::logs() {
            explain::log(step.time_ns);
        }
        slot.submit(0);
    }
    explain::clear();
}

#[inline(never)]
fn copy_tuples(step: &mut Step, before: &FlowKey, after: &FlowKey) {
    step.before = *before;
    step.after = *after;
}

#[inline(never)]
fn is_reported(program: u32, before: &FlowKey, after: &FlowKey) -> bool {
    wanted().is_some_and(|traced| {
        load!(traced.wanted) != Traced::COPIED && traced.snapshot().selects(program, before, after)
    })
}

//! Copies selected packets to user space during a capture.

use aya_ebpf::helpers::{bpf_ktime_get_ns, bpf_skb_load_bytes};
use core::hint::black_box;
use swarm_abi::Addr;
use swarm_abi::maps::{CaptureKey, CaptureValue, FlowKey, Frame, MAX_SNAP_LEN, Traced};

use crate::global::global;
use crate::maps::{CAPTURED, STEPS, TRACED};
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{SharedMap, field, load};

/// The room for a packet in the smallest record.
const MIN_ROOM: usize = 128;

/// Copies the packet if a capture selects it. `when` is the index of its present 5-tuple in
/// [`Context::traced`].
#[inline(always)]
pub fn offer(cx: &Context, packet: Packet, program: u32, when: u32) {
    let Some(traced) = TRACED.shared(0) else {
        return;
    };
    if load!(traced.wanted) == Traced::COPIED {
        let found = [mismatches(cx, 0), mismatches(cx, when)];
        let is_repeated = when != 0 && is_same(&cx.traced[0], &cx.traced[1]);
        if traced.snapshot().copies(program, found, is_repeated)
            && !copy(packet, program, when, load!(traced.snap_len))
        {
            field!(traced.lost).add_atomically(1);
        }
    }
}

#[inline(never)]
fn is_same(before: &FlowKey, after: &FlowKey) -> bool {
    before == after
}

/// [`Traced::mismatches`] of a saved 5-tuple.
#[global(capture_mismatches)]
fn mismatches(cx: &Context, when: u32) -> u32 {
    let tuple = &cx.traced[when as usize % 2];
    let flags = flags_of(&tuple.src, tuple.sport_be, tuple.proto)
        | flags_of(&tuple.dst, tuple.dport_be, tuple.proto);
    let traced = TRACED.shared(0);
    traced.map_or(u32::MAX, |it| it.snapshot().mismatches(tuple, flags))
}

/// The flags of one end of a packet in `captured`.
#[inline(never)]
fn flags_of(addr: &Addr, port_be: u16, proto: u8) -> u8 {
    let look_up = |key: &CaptureKey| CAPTURED.shared(key).map_or(0, |it| load!(it.flags));
    let mut key = CaptureKey {
        addr: *addr,
        ..CaptureKey::default()
    };
    let flags = look_up(&key);
    if flags & CaptureValue::NODE == 0 {
        return flags;
    }
    (key.addr, key.port_be, key.proto) = (Addr::NONE, port_be, proto);
    flags | look_up(&key)
}

/// Writes a [`Frame`] and the packet's beginning. Returns whether the ring buffer had room.
#[global(capture_copy)]
fn copy(packet: Packet, program: u32, when: u32, snap_len: u32) -> bool {
    let wanted = packet.len().min(snap_len) as usize;
    // The size of a record must be a constant to the verifier, which follows each round apart.
    let mut room = MIN_ROOM;
    while room < MAX_SNAP_LEN as usize && room < black_box(wanted) {
        room *= 2;
    }
    let Some(mut record) = STEPS.reserve_bytes(size_of::<Frame>() + room, 0) else {
        return false;
    };
    // No packet is empty. Linux 6.1 believes that only of a number that cannot be 0 or too large
    // whatever the length is. The compiler would leave bits above the 32nd in a mask that it sees.
    let copied = ((black_box(wanted).wrapping_sub(1) & black_box(room - 1)) + 1) as u32;
    let header = record.as_mut_ptr();
    let bytes = header.wrapping_add(size_of::<Frame>()).cast();
    // SAFETY: a valid context; there is room for so many bytes.
    let missed = unsafe { bpf_skb_load_bytes(packet.context(), 0, bytes, copied) } != 0;
    let frame = Frame {
        // SAFETY: no arguments.
        time_ns: unsafe { bpf_ktime_get_ns() },
        program,
        is_after: when,
        length: packet.len(),
        copied: if missed { 0 } else { copied },
    };
    // SAFETY: the record begins with room for the header.
    unsafe { header.cast::<Frame>().write_unaligned(frame) };
    record.submit(0);
    true
}

//! Limits for floods: how many resets and ICMP errors the programs send, and how many flows they remember for other nodes. Whoever forges a victim's
//! address would otherwise have the nodes flood the victim.
//!
//! Each CPU counts for itself, as the kernel does not lock its counters here: a node sends at most as many times these numbers as it has CPUs.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use aya_ebpf::macros::btf_map;
use swarm_common::Addr;
use swarm_common::verdict::DropReason;

/// Answers to one address in a second.
const FOR_ONE: u32 = 1_000;
/// Answers to all addresses outside in a second.
const FOR_ALL: u32 = 10_000;
/// Addresses with the same place share its answers (a power of two).
const PLACES: usize = 1_024;
/// The place after those of the addresses.
const ALL: u32 = PLACES as u32;
/// The place of the flows that lead to other nodes.
const FLOWS: u32 = ALL + 1;
/// How many of those are remembered in a second. Their map has room for three times as many.
const FLOWS_REMEMBERED: u32 = 10_000;

/// The place of the flows that are left to the node's own network stack.
const OWN_FLOWS: u32 = FLOWS + 1;
/// How many of those are remembered in a second. Real ones are rare: their source port has the number of a published one by chance.
const OWN_FLOWS_REMEMBERED: u32 = 1_000;

/// The first place of the questions for connections that the first node did not know (`search`).
const QUESTIONS: u32 = OWN_FLOWS + 1;
/// Services with the same number modulo this one share a place. So a flood at one service leaves most others their questions.
const SERVICES: u32 = 64;
/// How many questions are asked for one place in a second.
const QUESTIONS_ASKED: u32 = 10_000;
/// A question counts once more for every so many bytes, because the whole packet travels.
const QUESTION_BYTES: u32 = 512;

/// Who gets the answers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Asker {
    /// A task, which cannot forge its address.
    Task,
    /// Somebody outside.
    Client,
}

/// What was counted in one second.
struct Sent {
    second: u32,
    answers: u32,
}

#[btf_map(name = "answers")]
static ANSWERS: PerCpuArray<Sent, { (QUESTIONS + SERVICES) as usize }> = PerCpuArray::new();

/// Counts an answer, unless there were too many in this second.
#[inline(always)]
pub fn take(asker: Asker, addr: Addr) -> Result<(), DropReason> {
    if take_one(addr.to_be32(), u32::from(asker == Asker::Client)) == 0 {
        return Err(DropReason::Suppressed);
    }
    Ok(())
}

/// Whether a new flow to another node is remembered. Without an entry, its packets still go to the backend that their hash stands for, so a flood takes
/// no room from those that began before.
#[inline(always)]
pub fn has_room() -> bool {
    has_room_for_flow(0) != 0
}

/// Whether a flow is remembered that the node's own network stack gets.
#[inline(always)]
pub fn has_room_for_own() -> bool {
    has_room_for_flow(1) != 0
}

/// As [`take_one`].
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn has_room_for_flow(is_own: u32) -> u32 {
    let (place, most) = if is_own == 0 {
        (FLOWS, FLOWS_REMEMBERED)
    } else {
        (OWN_FLOWS, OWN_FLOWS_REMEMBERED)
    };
    count(place, second(), 1, most).into()
}

/// Whether [`has_room`] would say no for the rest of this second.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn is_flooded() -> bool {
    let sent = ANSWERS.get(FLOWS);
    sent.is_some_and(|sent| sent.answers >= FLOWS_REMEMBERED && sent.second == second())
}

/// Counts a further question for a connection, unless there were too many in this second. Otherwise each packet of a flood would visit all nodes.
#[inline(always)]
pub fn may_ask(service: u32, bytes: u32) -> bool {
    let (place, cost) = (QUESTIONS + service % SERVICES, 1 + bytes / QUESTION_BYTES);
    count(place, second(), cost, QUESTIONS_ASKED)
}

#[inline(always)]
fn second() -> u32 {
    // SAFETY: no arguments.
    (unsafe { bpf_ktime_get_coarse_ns() } / 1_000_000_000) as u32
}

/// A global BPF function for the reason given at `flows::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn take_one(addr_be: u32, is_client: u32) -> u32 {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let place = u32::from_be(addr_be).wrapping_mul(GOLDEN) >> (32 - PLACES.ilog2());
    let second = second();
    let is_left =
        count(place, second, 1, FOR_ONE) && (is_client == 0 || count(ALL, second, 1, FOR_ALL));
    is_left.into()
}

#[inline(always)]
fn count(place: u32, second: u32, cost: u32, most: u32) -> bool {
    let Some(sent) = ANSWERS.get_ptr_mut(place) else {
        return false;
    };
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    let sent = unsafe { &mut *sent };
    if sent.second != second {
        sent.second = second;
        sent.answers = 0;
    }
    if sent.answers >= most {
        return false;
    }
    sent.answers += cost;
    true
}

//! Why a program has decided as it has, in words (`aya-log`), for
//! `swarm-agent datapath trace --explain`.
//!
//! The code that decides has no stack left for a message. It notes two numbers, and the messages
//! are written when the program ends. One statement writes all of them, because each statement of
//! `aya-log` costs the verifier some ten thousand steps. A message has the time of its
//! [`Step`](swarm_abi::maps::Step), the two numbers, and a text with `#` in their places.

use core::hint::black_box;
use swarm_abi::maps::Traced;

use crate::config;
use crate::maps::TRACED;
use crate::scratch::{self, Reasons};
use crate::shared::{Shared, SharedMap, field, load, store};

macro_rules! reasons {
    ($($name:ident = $text:literal,)*) => {
        /// In the order in which they can happen to a packet.
        #[derive(Clone, Copy)]
        #[cfg_attr(not(target_arch = "bpf"), allow(dead_code, reason = "some programs run in the kernel only"))]
        pub enum Reason { $($name,)* }

        const COUNT: usize = [$($text),*].len();

        #[cfg(target_arch = "bpf")]
        static TEXTS: [[u8; 64]; COUNT] = [$(padded($text)),*];
    };
}

reasons! {
    Framed = "tc_tunnel_ingress has added an Ethernet header",
    Forged = "neither sequence number # nor acknowledgement # fits the flow",
    OwnSocket = "a socket of the node has this port",
    NoBackend = "no task of the service takes new connections",
    Unanswered = "the backend has not replied to this SYN before",
    NoListener = "a backend has no listener on port #",
    Selected = "slot # of the service's table selects backend #",
    Opened = "a new flow begins, and goes on from port #",
    Flood = "new flows exceed their rate limit: this one gets no entry",
    Established = "the flow is established",
    OverQuota = "the client has reached its quota: the flow is not established",
    Closed = "the flow is closed",
    Admitted = "policy # admits it by rule #",
    Audited = "policy # has no rule for peer #, and is only audited",
    Denied = "policy # has no rule for peer #",
    TooLong = "segments have # bytes, and the path takes #",
}

/// The text with spaces after it. A table of pointers to texts cannot be loaded.
#[cfg(target_arch = "bpf")]
const fn padded<const N: usize>(text: &str) -> [u8; N] {
    let mut all = [b' '; N];
    all.split_at_mut(text.len())
        .0
        .copy_from_slice(text.as_bytes());
    all
}

/// Logs what was noted for the step of this time.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn log(time_ns: u64) {
    for reason in 0..COUNT as u64 {
        black_box(log_reason(time_ns, reason));
    }
}

/// A global function, which the verifier checks once.
#[cfg(target_arch = "bpf")]
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn log_reason(time_ns: u64, reason: u64) -> u32 {
    if let Some(notes) = notes()
        && let reason = black_box(reason) as usize
        && reason < COUNT
        && load!(notes.noted) >> reason & 1 != 0
    {
        let [first, second] = field!(notes.numbers).at(reason).snapshot();
        // SAFETY: a text with spaces after it.
        let text = unsafe { str::from_utf8_unchecked(&TEXTS[reason]) };
        aya_log_ebpf::debug!((), target: "", "{} {} {} {}", time_ns, first, second, text);
    }
    black_box(0)
}

const _: () = assert!(COUNT <= u32::BITS as usize);

#[inline(always)]
fn notes() -> Option<&'static Shared<Reasons>> {
    if !config::logs() {
        return None;
    }
    TRACED
        .shared(0)
        .filter(|traced| load!(traced.wanted) == Traced::EXPLAINED)?;
    scratch::reasons()
}

impl Reason {
    /// Notes this for the current packet, if explanations are enabled.
    #[inline(always)]
    pub fn note(self) {
        self.note_with(0, 0);
    }

    /// The same, with the numbers for its message.
    #[inline(always)]
    pub fn note_with(self, first: u32, second: u32) {
        if config::logs() {
            black_box(note_reason(self as u32, first, second));
        }
    }
}

/// A global function, so that the verifier does not follow its branches from every caller.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn note_reason(reason: u32, first: u32, second: u32) -> u32 {
    if let Some(notes) = notes() {
        field!(notes.numbers)
            .at(reason as usize)
            .copy_from(&[first, second]);
        store!(notes.noted, load!(notes.noted) | 1 << reason);
    }
    black_box(0)
}

/// Drops the notes, so that the next packet has none.
#[inline(always)]
pub fn clear() {
    if let Some(notes) = notes() {
        store!(notes.noted, 0);
    }
}

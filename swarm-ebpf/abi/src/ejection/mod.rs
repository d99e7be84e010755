//! Passive ejection: which backends get no new connections, judged from the fate of SYNs.
//!
//! ```text
//!             a retransmitted SYN              two checks without a reply
//!           ┌─────────────────────► suspect ───────────────────────────────► silent   ┐
//!  no mark ─┤                                                                         ├ ejected
//!           └─────────────────────► refused ───────────────────────────────► refusing ┘
//!             it has no listener               another backend has one
//! ```
//!
//! A SYN to a backend with a mark is a check: the programs of the backend's node reply to it,
//! whatever it contains. A listener removes the mark. So a client can cause a mark, but only the
//! nodes decide about an ejection.
//!
//! CPUs write a value at the same time, without a lock. That can lose a mark, which the next SYN
//! makes again. The limit of ejected backends is applied when the marks are read, so it holds
//! regardless.

use crate::maps::{
    Ejections, Hints, MARK_REFUSED, MARK_REFUSING, MARK_SILENT, MARK_SUSPECT, MARKS, Mark,
};

/// How often an ejected backend is tried.
const RETRY_MS: u32 = 1_000;
/// A mark lapses if its backend is not tried for so long: it is gone, or the service is idle.
const LAPSE_MS: u32 = 15_000;
/// An ejection whose backend was not tried for so long yields its place to a newer one.
const STALE_MS: u32 = 3 * RETRY_MS;
/// How long a refusal is believed without asking again.
const REFUSAL_MS: u32 = 250;
/// How many checks in a row must be lost, and how long the last one has to reply. That is longer
/// than a round trip between continents.
const CHECKS: u8 = 2;
const CHECK_TIMEOUT_MS: u32 = 400;

/// How good a backend is for a SYN, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u32)]
pub enum Rank {
    /// Nothing is known against it, or it is due to be tried.
    Free,
    /// It has a mark, and may work.
    Doubtful,
    /// It has not replied to this SYN.
    Left,
    /// It has just refused.
    Refused,
    /// It is skipped.
    Ejected,
}

/// Whether less than `span_ms` has passed. Another CPU may have read its clock a tick later.
#[inline(always)]
const fn is_within(then_ms: u32, now_ms: u32, span_ms: u32) -> bool {
    const SKEW_MS: u32 = 100;
    now_ms.wrapping_sub(then_ms).wrapping_add(SKEW_MS) < span_ms + SKEW_MS
}

impl Mark {
    /// Whether it stands for a backend.
    #[inline(always)]
    pub const fn is_live(&self, now_ms: u32) -> bool {
        self.state != 0 && is_within(self.tried_ms, now_ms, LAPSE_MS)
    }

    /// Whether its backend is ejected, if the limit allows.
    #[inline(always)]
    pub const fn is_proven(&self, now_ms: u32) -> bool {
        self.state >= MARK_SILENT && self.is_live(now_ms)
    }

    /// Whether its backend has just refused.
    #[inline(always)]
    const fn has_refused(&self, now_ms: u32) -> bool {
        matches!(self.state, MARK_REFUSED | MARK_REFUSING)
            && is_within(self.tried_ms, now_ms, REFUSAL_MS)
    }

    /// Makes a free mark that of a backend.
    #[inline(always)]
    pub const fn begin(&mut self, backend_be: u32) {
        (self.backend_be, self.state, self.unanswered) = (backend_be, 0, 0);
    }

    /// A client has retransmitted the SYN that the backend got.
    #[inline(always)]
    pub const fn suspect(&mut self, now_ms: u32) {
        if self.state < MARK_SILENT {
            (self.state, self.tried_ms) = (MARK_SUSPECT, now_ms);
        }
    }

    /// The backend has no listener.
    #[inline(always)]
    pub const fn refuse(&mut self, now_ms: u32) {
        if self.state != MARK_REFUSING {
            self.state = MARK_REFUSED;
        }
        (self.tried_ms, self.unanswered) = (now_ms, 0);
    }

    /// A check has left for the backend's node.
    #[inline(always)]
    pub const fn check(&mut self, now_ms: u32) {
        self.tried_ms = now_ms;
        if self.unanswered < CHECKS {
            (self.unanswered, self.checked_ms) = (self.unanswered + 1, now_ms);
        }
    }

    /// Ejects a suspect whose checks have timed out. Returns whether it did.
    #[inline(always)]
    pub const fn eject_if_silent(&mut self, now_ms: u32) -> bool {
        let is_silent = self.state == MARK_SUSPECT
            && self.unanswered >= CHECKS
            && !is_within(self.checked_ms, now_ms, CHECK_TIMEOUT_MS);
        if is_silent {
            (self.state, self.tried_ms) = (MARK_SILENT, now_ms);
        }
        is_silent
    }

    /// Another backend has a listener: ejects this one if it had none. Returns whether it did.
    #[inline(always)]
    pub const fn eject_if_refused(&mut self, now_ms: u32) -> bool {
        let is_refusing = self.state == MARK_REFUSED && is_within(self.tried_ms, now_ms, RETRY_MS);
        if is_refusing {
            self.state = MARK_REFUSING;
        }
        is_refusing
    }

    /// The rank of an ejected backend for a new connection, of which one a second tries it.
    #[inline(always)]
    pub const fn try_ejected(&mut self, now_ms: u32) -> Rank {
        if is_within(self.tried_ms, now_ms, RETRY_MS) {
            return Rank::Ejected;
        }
        self.tried_ms = now_ms;
        Rank::Free
    }

    /// The rank for a SYN that another backend has not taken.
    #[inline(always)]
    pub const fn rank_for_retry(&self, now_ms: u32) -> Rank {
        if self.state == MARK_SILENT {
            Rank::Ejected
        } else if self.has_refused(now_ms) {
            Rank::Refused
        } else {
            Rank::Doubtful
        }
    }
}

impl Hints {
    /// Whether any backend of any service may have a mark.
    #[inline(always)]
    pub const fn has_marks(&self, now_ms: u32) -> bool {
        is_within(self.marked_ms, now_ms, LAPSE_MS)
    }
}

impl Ejections {
    /// Whether any backend may have a mark.
    #[inline(always)]
    pub const fn has_marks(&self, now_ms: u32) -> bool {
        is_within(self.marked_ms, now_ms, LAPSE_MS)
    }

    /// Whether no task listens on the port. A SYN then goes to its backend, which refuses it, or
    /// serves it without a listener, as a container with NAT of its own does.
    #[inline(always)]
    pub const fn is_closed(&self, now_ms: u32) -> bool {
        self.closed_ms != 0 && is_within(self.closed_ms, now_ms, REFUSAL_MS)
    }

    /// The marks of the ejected backends.
    pub fn ejected(&self, now_ms: u32) -> impl Iterator<Item = &Mark> {
        let ejected = (0..MARKS).filter(move |index| self.is_ejected(*index, now_ms));
        ejected.map(|index| &self.marks[index])
    }
}

/// The rules about all marks of a value. The programs read those one by one, because other CPUs write
/// them meanwhile and the stack has no room for a copy.
pub trait Marks {
    /// The mark at an index modulo [`MARKS`].
    fn mark(&self, index: usize) -> Mark;

    /// [`Ejections::backend_count`].
    fn backend_count(&self) -> u32;

    /// Whether every backend has just refused.
    #[inline(always)]
    fn have_all_refused(&self, now_ms: u32) -> bool {
        let count = |sum, mark: Mark| sum + u32::from(mark.has_refused(now_ms));
        (0..MARKS).map(|index| self.mark(index)).fold(0, count) >= self.backend_count()
    }

    /// The index of a backend's mark.
    #[inline(always)]
    fn find(&self, backend_be: u32, now_ms: u32) -> Option<usize> {
        let is_its = |mark: Mark| mark.backend_be == backend_be && mark.is_live(now_ms);
        (0..MARKS).map(|index| self.mark(index)).position(is_its)
    }

    /// The index of a mark that stands for no backend.
    #[inline(always)]
    fn find_free(&self, now_ms: u32) -> Option<usize> {
        (0..MARKS)
            .map(|index| self.mark(index))
            .position(|mark| !mark.is_live(now_ms))
    }

    /// Whether the backend of a mark is ejected. Silent backends come first, and are ejected while
    /// any other is left: each SYN to one costs its client a second. Those that refuse only cost a
    /// hop, and are ejected up to half of all backends. Among each, those tried lately come first.
    #[inline(always)]
    fn is_ejected(&self, index: usize, now_ms: u32) -> bool {
        // No `Option`: the compiler compares its undefined content, which the verifier refuses.
        const REFUSING: usize = 2 * MARKS;
        const UNPROVEN: usize = 4 * MARKS;
        let order = |index: usize| {
            let mark = self.mark(index);
            if !mark.is_proven(now_ms) {
                return UNPROVEN;
            }
            let class = usize::from(mark.state.wrapping_sub(MARK_SILENT) & 1) * REFUSING;
            class + index + MARKS * usize::from(!is_within(mark.tried_ms, now_ms, STALE_MS))
        };
        let own = order(index);
        let before = (0..MARKS).fold(0, |sum, other| sum + u32::from(order(other) < own));
        let limit = if own < REFUSING {
            self.backend_count().saturating_sub(1)
        } else {
            self.backend_count() / 2
        };
        own < UNPROVEN && before < limit
    }
}

impl Marks for Ejections {
    fn mark(&self, index: usize) -> Mark {
        self.marks[index % MARKS]
    }

    fn backend_count(&self) -> u32 {
        self.backend_count
    }
}

#[cfg(test)]
mod tests;

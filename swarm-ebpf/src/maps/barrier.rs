//! The memory barriers of the programs. `docs/internals/datapath/ordering.md` lists their uses.

use core::hint::black_box;

use crate::config;
use crate::shared::Shared;

impl Shared<u64> {
    /// Adds to the word so that the additions of all CPUs count. It is no barrier.
    #[inline(always)]
    pub fn atomic_add(&self, more: u64) {
        let word = self.as_ptr();
        #[cfg(target_arch = "bpf")]
        {
            use core::intrinsics::{AtomicOrdering::Relaxed, atomic_xadd};
            // SAFETY: a valid and aligned word.
            unsafe { atomic_xadd::<u64, u64, { Relaxed }>(word, more) };
        }
        #[cfg(not(target_arch = "bpf"))]
        {
            use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
            // SAFETY: a valid and aligned word.
            unsafe { AtomicU64::from_ptr(word) }.fetch_add(more, Relaxed);
        }
    }

    /// Compare-and-swap. One that succeeds is a full barrier: the arm64 JIT emits `casal`, or a loop
    /// that ends with `dmb ish`.
    #[inline(always)]
    pub fn compare_and_swap(&self, from: u64, to: u64) -> bool {
        let word = self.as_ptr();
        #[cfg(target_arch = "bpf")]
        {
            use core::intrinsics::{AtomicOrdering::SeqCst, atomic_cxchg};
            // SAFETY: a valid and aligned word.
            unsafe { atomic_cxchg::<u64, { SeqCst }, { SeqCst }>(word, from, to) }.1
        }
        #[cfg(not(target_arch = "bpf"))]
        {
            use core::sync::atomic::{AtomicU64, Ordering::SeqCst};
            // SAFETY: a valid and aligned word.
            let word = unsafe { AtomicU64::from_ptr(word) };
            word.compare_exchange(from, to, SeqCst, SeqCst).is_ok()
        }
    }
}

/// Keeps earlier loads before later ones, as the kernel's `smp_rmb`. BPF has no fence, so this swaps
/// a word of the stack.
#[inline(always)]
pub fn read_barrier() {
    black_box(()); // for the compiler
    if config::reorders_loads() {
        let mut word = 0;
        black_box(&mut word); // or the swap is optimised away
        Shared::from_mut(&mut word).compare_and_swap(0, 0);
    }
}

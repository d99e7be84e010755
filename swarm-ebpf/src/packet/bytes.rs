//! Reads and writes the contiguous part of a packet or an XDP frame, and checks its bounds.

use core::ptr;
use swarm_abi::hdr::{ArpHdr, EthHdr, IcmpHdr, Ipv4Hdr, TcpHdr, TunnelHdr, UdpHdr, VxlanHdr, eth};
use swarm_abi::verdict::DropReason;

/// For BPF the compiler splits an access that it knows to be unaligned into bytes.
mod unaligned {
    #[cfg(not(target_arch = "bpf"))]
    pub use core::ptr::{read_unaligned as read, write_unaligned as write};
    #[cfg(target_arch = "bpf")]
    pub use core::ptr::{read_volatile as read, write_volatile as write};
}

/// Values that may be copied out of and into a packet: no padding, every bit pattern valid.
///
/// # Safety
/// Only for `repr(C)` types of integers and byte arrays without padding, with an alignment of at
/// most 2.
pub unsafe trait Wire: Copy {}

macro_rules! wire {
    ($($name:ty),*) => {$(
        // SAFETY: repr(C), integers and byte arrays, alignment 2 and an even size: no padding.
        unsafe impl Wire for $name {}
    )*};
}

wire!(
    ArpHdr, EthHdr, IcmpHdr, Ipv4Hdr, TcpHdr, TunnelHdr, UdpHdr, VxlanHdr, [u8; 6], [u16; 2],
    [u16; 3], u16, u8
);

/// A packet or an XDP frame. Its data starts with an Ethernet header.
pub trait Bytes: Copy {
    /// The addresses of the first byte and of the end of the contiguous part.
    fn bounds(self) -> (usize, usize);

    /// The address of so many bytes, if they are all there.
    #[inline(always)]
    fn at(self, offset: usize, len: usize) -> Option<usize> {
        let (start, end) = self.bounds();
        let at = start + offset;
        if at + len > end { None } else { Some(at) }
    }

    /// The first bytes, which need no further check of their bounds.
    ///
    /// # Safety
    ///
    /// No helper may change the packet while the result is used.
    #[inline(always)]
    unsafe fn head(self, len: usize) -> Option<Head> {
        self.at(0, len).map(|start| Head { start, len })
    }

    /// Reads a header, which takes a tenth of the time of a helper call.
    #[inline(always)]
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        const { assert!(align_of::<T>() <= 2) }
        let at = self
            .at(offset, size_of::<T>())
            .ok_or(DropReason::Truncated)?;
        // SAFETY: inside the packet, as the verifier proves again; headers start at even addresses,
        // and `Wire` accepts any content.
        Ok(unsafe { ptr::read(at as *const T) })
    }

    /// Writes a header. For programs that do so, the kernel makes the headers of shared packets
    /// writable first. Some drivers provide a checksum over the whole frame, which this does not
    /// update: see [`Packet::add_to_csum`](super::Packet::add_to_csum).
    #[inline(always)]
    fn store<T: Wire>(self, offset: usize, value: &T) -> Result<(), DropReason> {
        const { assert!(align_of::<T>() <= 2) }
        let at = self.at(offset, size_of::<T>()).ok_or(DropReason::Rewrite)?;
        // SAFETY: as in `load`; `Wire` has no padding.
        unsafe { ptr::copy_nonoverlapping(value, at as *mut T, 1) };
        Ok(())
    }

    /// Reads words. Unlike [`Self::load`], it takes one instruction for each, although they are
    /// aligned to two bytes only. The verifier allows that on x86-64 and arm64.
    #[inline(always)]
    fn load_words<const N: usize>(self, offset: usize) -> Option<[u32; N]> {
        let at = self.at(offset, 4 * N)?;
        // SAFETY: inside the packet, as the verifier proves again.
        Some(core::array::from_fn(|word| unsafe {
            unaligned::read((at + 4 * word) as *const u32)
        }))
    }

    /// The same into a map, without holding them on the stack.
    #[inline(always)]
    fn read_words(self, offset: usize, words: &mut [u32]) -> Result<(), DropReason> {
        let at = self
            .at(offset, 4 * words.len())
            .ok_or(DropReason::Truncated)?;
        for (index, word) in words.iter_mut().enumerate() {
            // SAFETY: inside the packet, as the verifier proves again.
            *word = unsafe { unaligned::read((at + 4 * index) as *const u32) };
        }
        Ok(())
    }

    /// Writes words in the same way. See [`Self::store`] for checksums.
    #[inline(always)]
    fn store_words(self, offset: usize, words: &[u32]) -> Result<(), DropReason> {
        let at = self
            .at(offset, 4 * words.len())
            .ok_or(DropReason::Rewrite)?;
        for (index, word) in words.iter().enumerate() {
            // SAFETY: inside the packet, as the verifier proves again.
            unsafe { unaligned::write((at + 4 * index) as *mut u32, *word) };
        }
        Ok(())
    }
}

/// The beginning of a frame. Its length is a constant, so the compiler checks each access.
#[derive(Clone, Copy)]
pub struct Head {
    start: usize,
    len: usize,
}

impl Bytes for Head {
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        (self.start, self.start + self.len)
    }

    #[inline(always)]
    fn at(self, offset: usize, len: usize) -> Option<usize> {
        (offset + len <= self.len).then_some(self.start + offset)
    }
}

/// The frame that begins so many bytes into another one.
#[derive(Clone, Copy)]
pub struct Inner<B>(pub B, pub usize);

impl<B: Bytes> Bytes for Inner<B> {
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        let (start, end) = self.0.bounds();
        (start + self.1, end)
    }
}

/// A packet that begins with its IP header, as if an Ethernet header were before it.
#[derive(Clone, Copy)]
pub struct Bare<B>(pub B);

impl<B: Bytes> Bytes for Bare<B> {
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        self.0.bounds()
    }

    #[inline(always)]
    fn at(self, offset: usize, len: usize) -> Option<usize> {
        self.0.at(offset.checked_sub(eth::LEN)?, len)
    }
}

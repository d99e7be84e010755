//! Records for user space.

use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};

use super::Place;

/// Keeps every record; its capacity in bytes is not looked at.
#[derive(Debug)]
pub struct RingBuf<T, const MAX_ENTRIES: usize, const FLAGS: usize = 0> {
    place: Place,
    types: PhantomData<fn() -> T>,
}

/// A record that is written and then submitted.
#[derive(Debug)]
#[must_use = "the kernel refuses programs that do not submit"]
pub struct RingBufEntry<T: 'static> {
    record: Box<MaybeUninit<T>>,
    place: &'static Place,
}

impl<T, const MAX_ENTRIES: usize, const FLAGS: usize> Default for RingBuf<T, MAX_ENTRIES, FLAGS> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, const MAX_ENTRIES: usize, const FLAGS: usize> RingBuf<T, MAX_ENTRIES, FLAGS> {
    pub const fn new() -> Self {
        Self {
            place: Place(0),
            types: PhantomData,
        }
    }
}

impl<T: Copy + 'static, const MAX_ENTRIES: usize, const FLAGS: usize>
    RingBuf<T, MAX_ENTRIES, FLAGS>
{
    pub fn reserve(&'static self, _flags: u64) -> Option<RingBufEntry<T>> {
        Some(RingBufEntry {
            record: Box::new(MaybeUninit::zeroed()),
            place: &self.place,
        })
    }

    /// Records of another size are not kept: for them, the buffer is always full.
    pub fn reserve_bytes(&self, _size: usize, _flags: u64) -> Option<RingBufEntry<u8>> {
        None
    }

    /// Every record that was submitted, for a test.
    pub fn records(&self) -> Vec<T> {
        self.place.with(|records: &mut Vec<T>| records.clone())
    }
}

impl<T: Copy + 'static> RingBufEntry<T> {
    pub fn submit(self, _flags: u64) {
        // SAFETY: written by the program, and zeros before, which are valid in every record.
        let record = unsafe { self.record.assume_init() };
        self.place
            .with(|records: &mut Vec<T>| records.push(*record));
    }
}

impl<T: 'static> Deref for RingBufEntry<T> {
    type Target = MaybeUninit<T>;

    fn deref(&self) -> &Self::Target {
        &self.record
    }
}

impl<T: 'static> DerefMut for RingBufEntry<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.record
    }
}

//! Exclusive access to per-CPU memory where the borrow checker cannot prove it.

use core::cell::{Cell, UnsafeCell};
use core::ops::{Deref, DerefMut};

/// A `RefCell` that is valid as zeros, lends only exclusively, and does not panic.
#[repr(C)]
pub struct TryCell<T> {
    is_borrowed: Cell<bool>,
    value: UnsafeCell<T>,
}

/// The value of a [`TryCell`], until this is dropped.
pub struct Guard<'a, T>(&'a TryCell<T>);

impl<T> TryCell<T> {
    /// Borrows the value. `None` if it is still in use.
    #[inline(always)]
    pub fn borrow(&self) -> Option<Guard<'_, T>> {
        if self.is_borrowed.get() {
            return None;
        }
        self.is_borrowed.set(true);
        Some(Guard(self))
    }
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        // SAFETY: this is the cell's only guard.
        unsafe { &*self.0.value.get() }
    }
}

impl<T> DerefMut for Guard<'_, T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: as above.
        unsafe { &mut *self.0.value.get() }
    }
}

impl<T> Drop for Guard<'_, T> {
    #[inline(always)]
    fn drop(&mut self) {
        self.0.is_borrowed.set(false);
    }
}

//! Arrays: every element is there from the beginning and zero.

use std::borrow::Borrow;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::slice;

use super::Place;

/// The kernel's error for an index that is too large (asm-generic/errno-base.h).
const E2BIG: i32 = -7;

/// Contents of an array. Never longer or shorter, so that elements stay where they are.
#[derive(Debug)]
struct Elements<T, const LENGTH: usize>(Vec<MaybeUninit<T>>);

impl<T, const LENGTH: usize> Default for Elements<T, LENGTH> {
    fn default() -> Self {
        Self(Box::new_zeroed_slice(LENGTH).into_vec())
    }
}

macro_rules! array {
    ($(#[$meta:meta])* $name:ident) => {
        $(#[$meta])*
        #[derive(Debug)]
        pub struct $name<T, const MAX_ENTRIES: usize, const FLAGS: usize = 0> {
            place: Place,
            types: PhantomData<fn() -> T>,
        }

        impl<T, const MAX_ENTRIES: usize, const FLAGS: usize> Default
            for $name<T, MAX_ENTRIES, FLAGS>
        {
            fn default() -> Self {
                Self::new()
            }
        }

        impl<T, const MAX_ENTRIES: usize, const FLAGS: usize> $name<T, MAX_ENTRIES, FLAGS> {
            pub const fn new() -> Self {
                Self {
                    place: Place(0),
                    types: PhantomData,
                }
            }
        }

        impl<T: 'static, const MAX_ENTRIES: usize, const FLAGS: usize> $name<T, MAX_ENTRIES, FLAGS> {
            pub fn get(&self, index: u32) -> Option<&T> {
                // SAFETY: the element stays where it is. All zeros are valid: the kernel begins
                // with them too.
                self.get_ptr(index).map(|element| unsafe { &*element })
            }

            pub fn get_ptr(&self, index: u32) -> Option<*const T> {
                self.get_ptr_mut(index).map(<*mut T>::cast_const)
            }

            pub fn get_ptr_mut(&self, index: u32) -> Option<*mut T> {
                self.place.with(|elements: &mut Elements<T, MAX_ENTRIES>| {
                    // No reference is made, because a program may still hold one to the element.
let element = elements.0.as_mut_ptr().wrapping_add(index as usize);
((index as usize) < MAX_ENTRIES).then_some(element.cast())
                })
            }

            /// All elements, for a test.
            pub fn elements(&self) -> &[T] {
                let first = self.get_ptr(0).expect("the kernel refuses empty arrays");
                // SAFETY: they lie behind each other, and stay there. All zeros are valid.
                unsafe { slice::from_raw_parts(first, MAX_ENTRIES) }
            }
        }

        impl<T: Copy + 'static, const MAX_ENTRIES: usize, const FLAGS: usize>
            $name<T, MAX_ENTRIES, FLAGS>
        {
            pub fn set(&self, index: u32, value: impl Borrow<T>, _flags: u64) -> Result<(), i32> {
                let element = self.get_ptr_mut(index).ok_or(E2BIG)?;
                // SAFETY: inside the array. Nothing else uses it: programs do not run at the same
                // time.
                unsafe { *element = *value.borrow() };
                Ok(())
            }
        }
    };
}

array!(
    /// Shared by all CPUs.
    Array
);
array!(
    /// Like [`Array`], because there is one CPU.
    PerCpuArray
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_begin_with_zero_and_keep_what_is_written() {
        static ARRAY: Array<u64, 2> = Array::new();
        assert_eq!(ARRAY.get(1), Some(&0));
        assert_eq!(ARRAY.get(2), None);
        assert_eq!(ARRAY.set(1, 7, 0), Ok(()));
        assert_eq!(ARRAY.set(2, 7, 0), Err(E2BIG));
        assert_eq!(ARRAY.elements(), [0, 7]);
    }
}

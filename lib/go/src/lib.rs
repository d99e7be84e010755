//! The formats that Docker has from Go: templates, regular expressions, and the values of options.
//! Flags, variables, labels and driver options share one parser for each kind of value.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod byte_size;
pub mod duration;
pub mod regexp;
pub mod template;
pub mod value;

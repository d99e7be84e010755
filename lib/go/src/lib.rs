//! The formats that Docker has from Go: templates, durations and sizes in bytes.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod byte_size;
pub mod duration;
pub mod template;

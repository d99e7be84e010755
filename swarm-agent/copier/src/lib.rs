//! Makes a directory equal to another one, in passes: long ones while a container still writes to
//! the source, and a short one after it has stopped. [`send`] and [`receive`] talk over a byte
//! stream that has one direction, so the sender remembers what the receiver has.
//!
//! A copy keeps owners, modes, times, extended attributes (and so ACLs), hard links, holes,
//! preallocated space and special files. An attribute that the destination refuses ends the pass.
//! No symbolic link is followed. Memory does not grow with the number or the size
//! of files.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `local`, `fingerprint`, `holes` | both ends in one process; whether a tree has changed; holes in place of zeros |
//! | `sender`, `receiver` | the two ends |
//! | `attributes`, `blocks`, `extents`, `walk` | a file's metadata; its content; its layout; a tree in the order of names |
//! | `frame`, `spool` | the stream's format; temporary data that may exceed memory |

mod attributes;
mod blocks;
mod extents;
mod fingerprint;
mod frame;
mod holes;
mod local;
mod receiver;
mod sender;
mod spool;
#[cfg(test)]
mod tests;
mod walk;

pub use fingerprint::{Fingerprint, fingerprint};
pub use frame::Summary;
pub use holes::punch_holes;
pub use local::{copy, copy_with};
pub use receiver::{Unsynced, receive, receive_unsynced};
pub use sender::{Pass, Snapshot, clone_time, has_reflinks, send};
pub use walk::{allocated_bytes, apparent_bytes, named_bytes, uncompressed_bytes};

//! Helpers without knowledge of containers: directory trees, blocking calls, decompression, locks,
//! mounts, the clock and random names.

pub(crate) mod blocking;
pub(crate) mod damaged_file;
pub(crate) mod decompress;
pub(crate) mod dir_tree;
pub(crate) mod keyed_lock;
pub(crate) mod mounts;
pub(crate) mod random;
pub(crate) mod time;

//! Helpers without knowledge of containers: directory trees, blocking calls, decompression, locks,
//! mounts, tar archives, this binary, the clock and random names.

pub mod blocking;
pub mod damaged_file;
pub mod decompress;
pub mod dir_tree;
pub mod file_system;
pub mod keyed_lock;
pub mod mount_table;
pub mod mounts;
pub mod own_binary;
pub mod random;
pub mod tar_reader;
pub mod time;

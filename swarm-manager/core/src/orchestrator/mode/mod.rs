//! The service modes: replicated and global services, and jobs.

pub(crate) mod global;
pub(crate) mod job;
pub(crate) mod replicated;

//! Reads the pinned maps and puts the names of services and tasks to their numbers and addresses.

pub(crate) mod names;

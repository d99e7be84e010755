//! The command line and the Engine API against real hosts, compared with Docker's client and
//! dockerd.

pub(crate) mod commands;
pub(crate) mod dockerd_parity;
pub(crate) mod flags;
pub(crate) mod labels;
pub(crate) mod remote;
pub(crate) mod walkthrough;

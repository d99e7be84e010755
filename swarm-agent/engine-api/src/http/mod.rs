//! TODO

pub(crate) mod error;
pub(crate) mod log_stream;
pub(crate) mod request;

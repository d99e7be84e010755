//! What all handlers share: reading requests, and writing responses, errors and log streams.

pub(crate) mod connection;
pub(crate) mod error;
pub(crate) mod hijack;
pub(crate) mod log_stream;
pub(crate) mod request;
pub(crate) mod websocket;

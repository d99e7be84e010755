//! The HTTP/1.1 client for Docker's protocols: the command line uses it for the Engine API, and
//! the agent for dockerd and for plugins. Callers make the requests and judge the responses.

pub mod connect;
mod connection;
mod tls;
mod verifier;

pub use self::{
    connection::{Body, Duplex, Sender, Socket, cause, handshake, send, whole},
    tls::{Tls, crypto_provider},
    verifier::Verifier,
};

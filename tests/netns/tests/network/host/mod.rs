//! The data path beside the host's own processes, interfaces and networks.

pub(crate) mod clients;
pub(crate) mod coexistence;
pub(crate) mod interfaces;
mod providers;

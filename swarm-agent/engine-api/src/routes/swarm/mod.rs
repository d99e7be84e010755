//! TODO

pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod nodes;
pub(crate) mod secrets_configs;
pub(crate) mod services;
pub(crate) mod tasks;
pub(crate) mod traffic;

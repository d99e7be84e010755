//! The agent's part of connection tracking. The programs create and update the flows; a periodic
//! sweep expires them, counts them for the per-client quotas, and ends half-open connections.

pub(crate) mod conditions;
pub(crate) mod gc;
pub(crate) mod half_open;
pub(crate) mod keepalive;
pub(crate) mod migration;
pub(crate) mod usage;

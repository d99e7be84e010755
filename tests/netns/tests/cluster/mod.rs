//! The life of a swarm: init, join and leave, roles, keys, failures of nodes, backups and upgrades.

pub(crate) mod advertise_addr;
pub(crate) mod autolock;
pub(crate) mod backup;
pub(crate) mod ca_rotation;
pub(crate) mod init_join_leave;
pub(crate) mod leader_failures;
pub(crate) mod node_failures;
pub(crate) mod resumed_sessions;
pub(crate) mod roles;
pub(crate) mod slow_links;
pub(crate) mod stale_state;
pub(crate) mod upgrade;

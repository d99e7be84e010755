//! Consensus between managers: `swarm_manager_replica` with an encrypted log on disk and gRPC. The
//! log contains changes to objects, and the state machine is `swarm_model::store::Store`.
//!
//! ```text
//!   propose ─► openraft ─► log_store (redb, sealed, fsynced) ─► transport (gRPC, mutual TLS) ─► other managers
//!                 └────► StateMachine (Store in memory) ─► snapshot (sealed, on disk)
//! ```

pub(crate) mod events;
pub(crate) mod node;
mod platform;
pub(crate) mod storage;
pub(crate) mod transport;
pub(crate) mod types;

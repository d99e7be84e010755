//! Standalone containers, and what else a host does beside the swarm.

mod applications;
mod lifecycle;
mod networks;

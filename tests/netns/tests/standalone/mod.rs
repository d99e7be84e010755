//! Standalone containers, and what else a host does beside the swarm.

mod applications;
mod build;
mod lifecycle;
mod networks;

//! The swarm's routes that Docker's API does not have.

pub mod backup;
pub mod bundle;
pub mod containers;
pub mod off_site;
pub mod page;
pub mod plan;
pub mod problem;
pub mod rebalance;
pub mod release;
pub mod stack;
pub mod stats;
pub mod user;
pub mod volume_home;

//! Typed access to the eBPF maps: the trait [`store::MapStore`], its implementation for the pinned
//! maps, and the tables that the agent writes.

pub(crate) mod bans;
mod copies;
pub(crate) mod counters;
mod edges;
#[cfg(test)]
pub(crate) mod failing;
#[cfg(test)]
pub(crate) mod fake;
pub mod flow_table;
pub(crate) mod grants;
pub mod kernel;
pub(crate) mod ring;

pub(crate) mod pressure;
pub mod store;
pub mod tables;

#[cfg(test)]
use {
    self::{counters::Counters, store::MapStore, tables::Table},
    crate::error::StoreError,
};

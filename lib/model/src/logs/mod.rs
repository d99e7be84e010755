//! Task logs: the drivers that write them, and the queries that read them.

pub mod driver;
pub mod query;

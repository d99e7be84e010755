//! TODO

pub mod driver;
pub mod query;

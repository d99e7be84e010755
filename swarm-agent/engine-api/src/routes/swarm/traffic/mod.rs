//! `/traffic`: the reports, captures and tests that the agents of the nodes supply.

pub(super) mod capture;
pub(super) mod matrix;
pub(super) mod network_test;
pub(super) mod node_reports;

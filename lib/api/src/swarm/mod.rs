//! The cluster and its objects: nodes, services, tasks, secrets and configs.

pub mod address;
pub mod backup;
pub mod cluster;
pub mod cron;
pub mod decision;
pub mod endpoint;
pub mod node;
mod notation;
pub mod page;
pub mod problem;
pub mod rebalance;
pub mod secret_config;
pub mod service;
pub mod service_spec;
pub mod stats;
pub mod task;
pub mod task_network;
pub mod task_spec;
pub mod user;
pub mod volume_home;

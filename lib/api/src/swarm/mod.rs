//! The cluster and its objects: nodes, services, tasks, secrets and configs.

pub mod address;
pub mod cluster;
pub mod cron;
pub mod decision;
pub mod endpoint;
pub mod extensions;
pub mod node;
mod notation;
pub mod secret_config;
pub mod service;
pub mod service_spec;
pub mod sleep;
pub mod task;
pub mod task_network;
pub mod task_spec;

//! Services and their tasks: updates, jobs, stops, failures, secrets, images, `exec` and resources.

pub(crate) mod cron;
pub(crate) mod devices;
pub(crate) mod exec;
pub(crate) mod graceful_stop;
pub(crate) mod local_images;
pub(crate) mod no_loss;
pub(crate) mod node_resources;
pub(crate) mod plugin_placement;
mod progress_deadline;
pub(crate) mod rebalance;
pub(crate) mod secret_drivers;
pub(crate) mod secret_env;
mod secrets;
mod sleep;
pub(crate) mod task_failures;
pub(crate) mod udp_sessions;
pub(crate) mod updates_and_jobs;

//! Benchmarks of services on whole hosts, beside dockerd: convergence times and lost requests.

pub(crate) mod backup;
pub(crate) mod conntrack;
pub(crate) mod convergence;
mod downtime;
pub(crate) mod dry_run;
mod floor;
pub(crate) mod import;
pub(crate) mod lookup;
pub(crate) mod lost_host;
pub(crate) mod no_loss;
pub(crate) mod plan;
pub(crate) mod secret_env;
pub(crate) mod small_volumes;
pub(crate) mod update_gap;
pub(crate) mod volume_baseline;
pub(crate) mod volume_move;
pub(crate) mod wake;

//! Standalone containers, and what else a host does beside the swarm.

mod allow_lists;
mod applications;
mod build;
mod cli;
mod confinement;
mod images;
mod ipvlan;
mod lifecycle;
mod macvlan;
mod managed_plugins;
mod network_plugins;
mod networks;
mod overlay;
mod settings;
mod streams;

//! The plan of `import docker`: from what both swarms and their nodes have, to what is copied, what
//! moves, what differs and what is refused. `commands::import` reads the one and executes the
//! other.
//!
//! | module | subject |
//! |---|---|
//! | `report` | the text of a dry run |
//! | `plan` | which services move together, and with which volumes and images |
//! | `volumes` | what happens to each volume of a group |
//! | `service`, `objects` | one service; networks, secrets, configs and node labels |
//! | `firewall` | allow-lists in place of the rules in `DOCKER-USER` |
//! | `task_volumes` | anonymous volumes, and those of slots |
//! | `plugin_volumes` | the volumes of plugins |
//! | `plugins` | the other plugins that networks, secrets and services need |
//! | `world`, `parking` | what was read; how a service is kept from running |

mod firewall;
mod objects;
pub(crate) mod parking;
mod plan;
mod plugin_volumes;
mod plugins;
pub(crate) mod report;
mod service;
mod task_volumes;
#[cfg(test)]
mod tests;
mod volumes;
mod world;

pub(crate) use objects::{Action, Object};
pub(crate) use plan::{Group, Plan, Request};
pub(crate) use service::{Candidate, wanted_data};
pub(crate) use volumes::Transfer;
pub(crate) use world::{Engine, Host, World, has_stopped};

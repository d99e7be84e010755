//! Our own route for the standalone containers of all nodes.

pub use swarm_model::agent_call::StandaloneContainer;

/// `GET`: a [`Report`](crate::traffic::Report) of [`StandaloneContainer`]s.
pub const PATH: &str = "/swarm.v1/containers";

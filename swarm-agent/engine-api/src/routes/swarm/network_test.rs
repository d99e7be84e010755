//! `/traffic/test`: probes between the nodes, which the leader carries out.

use axum::extract::State;

use crate::{
    Api,
    http::request::{HandlerResult, ok},
    routes::lookup,
};

pub(crate) async fn of_swarm(State(api): State<Api>) -> HandlerResult {
    lookup::manager(&api).await?;
    ok(&api.swarm.test_network().await?)
}

pub(crate) async fn of_node(State(api): State<Api>) -> HandlerResult {
    ok(&api.swarm.test_node().await?)
}

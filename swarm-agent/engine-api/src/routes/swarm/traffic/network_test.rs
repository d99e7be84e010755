//! `/traffic/test`: probes between the nodes, which the leader carries out.

use axum::extract::State;
use swarm_api::{json::rfc3339, traffic::LastNetworkTest};

use crate::{
    Api,
    http::request::{HandlerResult, now, ok},
    routes::lookup,
};

pub(crate) async fn of_swarm(State(api): State<Api>) -> HandlerResult {
    lookup::manager(&api).await?;
    let report = api.swarm.test_network().await?;
    api.polls.network_test.send_replace(LastNetworkTest {
        time: Some(rfc3339(now())),
        report: Some(report.clone()),
    });
    ok(&report)
}

pub(crate) async fn last(State(api): State<Api>) -> HandlerResult {
    lookup::manager(&api).await?;
    let last = api.polls.network_test.borrow().clone();
    ok(&last)
}

pub(crate) async fn of_node(State(api): State<Api>) -> HandlerResult {
    ok(&api.swarm.test_node().await?)
}

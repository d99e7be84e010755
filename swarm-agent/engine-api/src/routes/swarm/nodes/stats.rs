//! `/swarm.v1/stats`: what nodes and tasks use of CPU and memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::extract::State;
use swarm_api::{
    logs::flag,
    swarm::extensions::stats::{NODES, SERVICES, Stats, TASKS},
};
use swarm_model::agent_call::AgentRequest;

use crate::{
    Api,
    http::{
        error::ApiError,
        request::{HandlerResult, Query, ok},
    },
    routes::{
        lookup,
        swarm::all_nodes::{self, POLL_TIMEOUT},
    },
};

/// An agent has no newer sample within this time.
const MAX_AGE: Duration = Duration::from_millis(900);

pub(crate) async fn stats(State(api): State<Api>, query: Query) -> HandlerResult {
    lookup::manager(&api).await?;
    let mut services = BTreeSet::new();
    for name in names(&query, SERVICES) {
        services.insert(api.control.service(name).await?.id.to_string());
    }
    let mut named = BTreeMap::new();
    for name in names(&query, NODES) {
        let node = lookup::node(&api, name).await?;
        named.insert(node.id.clone(), node);
    }
    let key = named.keys().cloned().collect();
    let poll = async {
        let nodes = if named.is_empty() {
            api.control.nodes().await?
        } else {
            named.into_values().collect()
        };
        let replies = all_nodes::call(&api, nodes, &AgentRequest::Usage, Some(POLL_TIMEOUT));
        Ok::<_, ApiError>(replies.await)
    };
    let replies = api.polls.usage.get(key, MAX_AGE, poll).await?;
    let lines = all_nodes::failure_lines(&replies.failures);
    ok(&Stats {
        failures: replies.failures.clone(),
        warning: (!lines.is_empty()).then(|| lines.join("\n")),
        ..Stats::new(&replies.items, &services, flag(&query, TASKS))
    })
}

fn names<'a>(query: &'a Query, parameter: &str) -> BTreeSet<&'a str> {
    let list = query.get(parameter).map_or("", String::as_str);
    list.split(',').filter(|name| !name.is_empty()).collect()
}

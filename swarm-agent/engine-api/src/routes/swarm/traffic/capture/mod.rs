//! `/traffic/capture`: calls every node for a service's packets. `merge` makes one stream of the
//! replies. The response's body owns the calls, so they advance only as fast as the client reads,
//! and end with it.

mod merge;

use std::{convert::Infallible, future::ready, str::FromStr, time::Duration};

use axum::{body::Body, extract::State, http::header, response::IntoResponse as _};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream, SelectAll},
};
use swarm_api::{
    HttpError,
    logs::MULTIPLEXED,
    traffic::{self, capture},
};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, CaptureRequest, ReplyItem},
    id::NodeId,
    types::NodeNetwork,
};

use self::merge::{Event, Merge};
use crate::{
    Api,
    http::request::{HandlerResult, Query, now},
    routes::lookup,
};

/// How often new nodes are called, and those again whose call has failed.
const RETRY_PERIOD: Duration = Duration::from_secs(5);

pub(crate) async fn start(State(api): State<Api>, query: Query) -> HandlerResult {
    lookup::manager(&api).await?;
    let name = parameter::<String>(&query, traffic::SERVICE)?;
    let name = name.ok_or_else(|| HttpError::invalid("a capture needs the parameter service"))?;
    let length = parameter(&query, capture::LENGTH)?.unwrap_or(capture::DEFAULT_LENGTH);
    let spec = lookup::service(&api, &name).await?.spec;
    if spec.task.node_network == Some(NodeNetwork::Host) {
        let text = format!("service {name} uses the network host: run tcpdump on its nodes");
        return Err(HttpError::invalid(text).into());
    }
    let request = CaptureRequest {
        service: spec.annotations.name,
        port: parameter(&query, capture::PORT)?.unwrap_or_default(),
        snap_len: capture::snap_len(length),
    };
    let nodes = api.control.nodes().await?;
    let mut calls = Calls {
        merge: Merge::new(request.snap_len),
        events: stream::select_all([node_lists(api.clone())]),
        request: AgentRequest::Capture(request),
        api,
    };
    for attached in &spec.task.networks {
        let id = attached.network.to_string();
        let network = calls.api.control.network(&id).await?;
        calls.merge.check_network(&network.spec);
    }
    calls.handle(Event::Nodes(nodes));
    while !calls
        .merge
        .has_begun()
        .map_err(|text| HttpError::new(503, text))?
    {
        calls.advance().await;
    }
    let body = stream::unfold(calls, |mut calls| async move {
        loop {
            let output = calls.merge.take_output();
            if !output.is_empty() {
                return Some((Ok::<_, Infallible>(output), calls));
            }
            calls.advance().await;
        }
    });
    Ok((
        [(header::CONTENT_TYPE, MULTIPLEXED)],
        Body::from_stream(body),
    )
        .into_response())
}

fn parameter<T: FromStr>(query: &Query, name: &str) -> Result<Option<T>, HttpError> {
    let text = query.get(name).filter(|text| !text.is_empty());
    let parse = |text: &String| {
        text.parse()
            .map_err(|_| HttpError::invalid_value(name, text))
    };
    text.map(parse).transpose()
}

struct Calls {
    api: Api,
    request: AgentRequest,
    merge: Merge,
    /// Never ends, because the lists of nodes do not.
    events: SelectAll<BoxStream<'static, Event>>,
}

impl Calls {
    async fn advance(&mut self) {
        let event = self.events.select_next_some().await;
        self.handle(event);
    }

    fn handle(&mut self, event: Event) {
        for node in self.merge.handle(event, now()) {
            self.events
                .push(call(self.api.clone(), node, self.request.clone()));
        }
    }
}

/// The swarm's nodes, periodically. Without a leader there is no list, and the calls go on.
fn node_lists(api: Api) -> BoxStream<'static, Event> {
    let lists = stream::repeat(api).filter_map(|api| async move {
        tokio::time::sleep(RETRY_PERIOD).await;
        api.control.nodes().await.ok().map(Event::Nodes)
    });
    lists.boxed()
}

/// A node's batches, and then exactly one failure.
fn call(api: Api, node: NodeId, request: AgentRequest) -> BoxStream<'static, Event> {
    let id = node.clone();
    let items = stream::once(async move { api.control.open_agent(&id, &request).await });
    let items = items
        .flatten()
        .chain(stream::iter([Err(CallFailure::NotConnected)]));
    let items = items.scan(false, |has_failed, item| {
        ready((!std::mem::replace(has_failed, item.is_err())).then_some(item))
    });
    let events = items.filter_map(move |item| {
        ready(match item {
            Ok(ReplyItem::Captured(batch)) => Some(Event::Batch(node.clone(), batch)),
            Ok(_) => None,
            Err(failure) => Some(Event::Failed(node.clone(), failure)),
        })
    });
    events.boxed()
}

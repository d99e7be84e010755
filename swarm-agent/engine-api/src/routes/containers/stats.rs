//! `/containers/{id}/stats` and `/containers/{id}/top`: what a container uses, and its processes.

use std::{sync::Arc, time::Duration};

use axum::extract::{Path, State};
use futures::{StreamExt as _, stream};
use swarm_api::{
    HttpError,
    container::{
        Container,
        stats::{CpuStats, Stats},
    },
    logs::flag,
};
use swarm_model::time::Timestamp;
use tokio::time::{Interval, interval};

use crate::{
    Containers,
    http::request::{HandlerResult, Query, json_lines, now, ok},
    routes::containers::find,
};

/// Time between two samples.
const PERIOD: Duration = Duration::from_secs(1);

/// A container that is sampled periodically.
struct Watch {
    container_host: Arc<dyn Containers>,
    container: Container,
    ticks: Interval,
    before: (Timestamp, CpuStats),
}

impl Watch {
    /// The next sample. `None` when the container is gone.
    async fn next(mut self) -> Option<(Stats, Self)> {
        self.ticks.tick().await;
        let usage = self
            .container_host
            .container_stats(&self.container.id)
            .await;
        let (time, usage) = (now(), usage.ok()?);
        let before = std::mem::replace(&mut self.before, (time, usage.cpu.clone()));
        let stats = Stats::new(&self.container, (time, usage), before);
        Some((stats, self))
    }
}

pub(crate) async fn stats(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let endless = !query.contains_key("stream") || flag(&query, "stream");
    let watch = Watch {
        container: find(&*container_host, &id).await?,
        container_host,
        ticks: interval(PERIOD),
        before: Default::default(),
    };
    let measured = stream::unfold(watch, Watch::next);
    if endless {
        return Ok(json_lines(measured));
    }
    // A client that wants one sample gets the second, which has the CPU time of the first, too.
    let first = usize::from(!flag(&query, "one-shot"));
    Ok(json_lines(measured.skip(first).take(1)))
}

pub(crate) async fn top(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    if !container.is_running() {
        let text = format!("container {} is not running", container.id);
        return Err(HttpError::new(409, text).into());
    }
    let arguments = query.get("ps_args").map_or("-ef", String::as_str);
    ok(&container_host.top(&container.id, arguments).await?)
}

//! `/containers/{id}/stats` and `/containers/{id}/top`: what a container uses, and its processes.

use std::time::Duration;

use axum::extract::{Path, State};
use futures::{StreamExt as _, stream};
use swarm_api::{
    Refusal,
    container::{
        Container,
        stats::{CpuStats, Stats},
    },
    logs::flag,
};
use swarm_core::time::Timestamp;
use tokio::time::{Interval, interval};

use crate::{
    Api,
    http::request::{Answer, Query, now, ok},
    routes::{containers::find, images::json_lines},
};

/// Time between two measurements.
const PERIOD: Duration = Duration::from_secs(1);

/// A container that is measured again and again.
struct Watch {
    api: Api,
    container: Container,
    ticks: Interval,
    before: (Timestamp, CpuStats),
}

impl Watch {
    /// The next measurement. `None` when the container is gone.
    async fn next(mut self) -> Option<(Stats, Self)> {
        self.ticks.tick().await;
        let usage = self.api.host.container_usage(&self.container.id).await;
        let (moment, usage) = (now(), usage.ok()?);
        let before = std::mem::replace(&mut self.before, (moment, usage.cpu));
        let stats = Stats::new(&self.container, (moment, usage), before);
        Some((stats, self))
    }
}

pub(crate) async fn stats(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let endless = !query.contains_key("stream") || flag(&query, "stream");
    let watch = Watch {
        container: find(&api, &id).await?,
        api,
        ticks: interval(PERIOD),
        before: Default::default(),
    };
    let measured = stream::unfold(watch, Watch::next);
    if endless {
        return Ok(json_lines(measured));
    }
    // A client that wants one answer gets the second, which has the processor time of the first, too.
    let first = usize::from(!flag(&query, "one-shot"));
    Ok(json_lines(measured.skip(first).take(1)))
}

pub(crate) async fn top(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let container = find(&api, &id).await?;
    if !container.is_running() {
        let text = format!("container {} is not running", container.id);
        return Err(Refusal::new(409, text).into());
    }
    let arguments = query.get("ps_args").map_or("-ef", String::as_str);
    ok(&api.host.processes(&container.id, arguments).await?)
}

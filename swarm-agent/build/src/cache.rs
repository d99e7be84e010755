//! The build cache, which BuildKit keeps.

use std::time::Duration;

use bytes::Bytes;
use swarm_agent_engine_api::HostError;
use swarm_api::{
    build::cache::{CachePrune, CacheRecord},
    json::rfc3339,
};
use swarm_model::time::Timestamp;
use tonic::{Request, Status};

use crate::{
    backend::Backend,
    grpc::{
        control, decode, encode,
        messages::{DiskUsage, PruneRequest, UsageRecord},
    },
    node::failed,
};

pub(crate) async fn records(backend: &Backend) -> Result<Vec<CacheRecord>, HostError> {
    if !backend.may_have_cache() {
        return Ok(Vec::new());
    }
    let channel = backend.connect().await?;
    let all = Request::new(Bytes::new());
    let usage = channel.unary(&control("DiskUsage"), all).await;
    let usage = usage.and_then(|response| decode::<DiskUsage>(response.into_inner()));
    let usage = usage.map_err(|status| error("list", &status))?;
    Ok(usage.records.into_iter().map(record).collect())
}

pub(crate) async fn prune(
    backend: &Backend,
    prune: CachePrune,
) -> Result<Vec<CacheRecord>, HostError> {
    if !backend.may_have_cache() {
        return Ok(Vec::new());
    }
    let channel = backend.connect().await?;
    let request = encode(&PruneRequest {
        filters: vec![prune.filter],
        all: prune.all,
        keep_nanoseconds: i64::try_from(prune.unused_for.as_nanos()).unwrap_or(i64::MAX),
        reserved_space: prune.reserved_space,
        max_used_space: prune.max_used_space,
        min_free_space: prune.min_free_space,
    });
    let removed = async {
        let mut records = channel.listen(&control("Prune"), request).await?;
        let mut removed = Vec::new();
        while let Some(message) = records.message().await? {
            removed.push(record(decode(message)?));
        }
        Ok(removed)
    };
    removed.await.map_err(|status| error("prune", &status))
}

fn error(verb: &str, status: &Status) -> HostError {
    failed(format!("cannot {verb} the build cache"))(status.message())
}

fn record(record: UsageRecord) -> CacheRecord {
    let time = |time: prost_types::Timestamp| {
        let seconds = Duration::from_secs(time.seconds.try_into().unwrap_or(0));
        let fraction = Duration::from_nanos(time.nanos.try_into().unwrap_or(0));
        rfc3339(Timestamp::default() + (seconds + fraction))
    };
    CacheRecord {
        id: record.id,
        parents: record.parents,
        kind: record.kind,
        description: record.description,
        in_use: record.in_use,
        shared: record.shared,
        size: record.size,
        created_at: time(record.created_at.unwrap_or_default()),
        last_used_at: record.last_used_at.map(time),
        usage_count: record.usage_count,
    }
}

//! This node's volumes for a manager's list, and this node as the source of a copy.

use swarm_agent_executor::{Executor, VolumeDisk, copier};
use swarm_agent_volumes::VolumeKeeper;
use swarm_api::volume::ANONYMOUS;
use swarm_model::agent_call::{ReplyItem, VolumeCopy, VolumePass};
use swarm_proto::client::ReplySender;
use tokio::task::spawn_blocking;

/// The named and the inherited volumes, or only one of them without its size, and then its standby copy.
pub(super) async fn list(
    executor: &dyn Executor,
    disk: VolumeDisk,
    name: Option<String>,
) -> anyhow::Result<Vec<ReplyItem>> {
    let mut volumes = executor.volumes().await?;
    volumes.retain(|volume| match &name {
        Some(name) => volume.name == *name,
        None => {
            !volume.labels.contains_key(ANONYMOUS)
                || matches!(disk.stamp(&volume.name), Ok(Some(_)))
        }
    });
    if let Some(name) = name.as_ref().filter(|_| volumes.is_empty()) {
        volumes.extend(executor.plugin_volumes().and_then(|it| it.recorded(name)));
    }
    let valid = name
        .as_deref()
        .filter(|it| swarm_model::volumes::is_name(it));
    let standby = valid.map(|it| disk.good_copy(it)).transpose()?.flatten();
    let items = volumes.into_iter().map(move |volume| {
        let has_options = !volume.driver.makes_directory(&volume.options);
        let is_measured = name.is_none() && !has_options;
        let bytes = is_measured.then(|| copier::allocated_bytes(&volume.mountpoint));
        Ok(ReplyItem::Volume(VolumeCopy {
            is_sealed: disk.stamp(&volume.name)?.is_some_and(|it| it.sealed != 0),
            name: volume.name,
            bytes: bytes.unwrap_or_default(),
            has_options,
        }))
    });
    spawn_blocking(|| {
        items
            .chain(standby.map(ReplyItem::Standby).map(Ok))
            .collect()
    })
    .await?
}

/// Replies with a pass for the target of a move or a standby's cycle.
pub(super) async fn send(
    keeper: &VolumeKeeper,
    pass: VolumePass,
    reply: &ReplySender,
) -> anyhow::Result<()> {
    let mut outgoing = keeper.send_pass(pass);
    while let Some(chunk) = outgoing.next_chunk().await? {
        reply.send(&[ReplyItem::Data(chunk)]).await?;
    }
    Ok(())
}

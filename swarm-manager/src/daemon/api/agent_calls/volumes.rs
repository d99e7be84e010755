//! Relays a pass of a volume from its home to the target of its move or its standby's cycle.

use std::sync::{Arc, atomic::AtomicUsize};

use swarm_manager_core::control::{standby_source, volume_source};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, VolumePass},
    id::NodeId,
    store::Store,
};
use swarm_proto::Wire as _;
use tonic::Status;

use super::relay::{Parts, begin, copy, respond};
use crate::daemon::{
    Running,
    api::{agent_stream::until_store, refuse},
};

/// The stored move or cycle gives the caller its right, which ends with it.
pub(super) fn fetch(
    running: Arc<Running>,
    caller: NodeId,
    pass: VolumePass,
) -> Result<Parts, Status> {
    let request = AgentRequest::ReadVolume(pass.clone()).to_wire();
    let find_source = move |store: &Store| match pass.cycle {
        0 => volume_source(store, &caller, &pass.name, pass.epoch, pass.is_last),
        _ => standby_source(store, &caller, &pass),
    };
    let source = find_source(&running.raft.store().read()).map_err(refuse)?;
    Ok(respond(running, |running, parts| async move {
        let mut accepted = begin(&running, &source, Some(request)).await?;
        let bytes = AtomicUsize::new(0);
        tokio::select! {
            copied = copy(&mut accepted.upload, &parts, usize::MAX, &bytes) => copied,
            () = until_store(&running, |store| find_source(store).is_err()) => {
                Err(CallFailure::Error("the move has ended".to_owned()))
            }
        }
    }))
}

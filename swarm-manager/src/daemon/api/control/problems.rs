//! The control service's call for what is wrong in the swarm. Agents of 0.4.0 make it.

use swarm_proto::wire;

use super::{ControlApi, Items, Reply};
use crate::daemon::api::findings::findings;

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Problem>> {
    api.list(|store, running| findings(store, running).problems)
        .await
}

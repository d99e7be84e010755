//! Keeps a stream open on which the leader sends requests to this agent.

use std::{sync::Arc, time::Duration};

use swarm_model::error::{Code, ControlError};
use swarm_proto::tls::{self, Identity};
use tokio::{sync::watch, time::sleep};
use tonic::transport::Channel;
use tracing::{debug, warn};

use crate::state::KnownManager;

/// Pause before reconnecting.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// Maximal further pause if the manager is too old to have the service.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(10);

/// Runs `listen` on a new connection whenever it ends. It connects to the first of the `managers`,
/// which is the leader or forwards to it. Each stream has a connection of its own, because a log
/// that its client does not read uses up the HTTP/2 window of a connection.
pub(super) async fn keep_open<F: Future<Output = Result<(), ControlError>>>(
    stream: &str,
    identity: &Arc<Identity>,
    mut managers: watch::Receiver<Vec<KnownManager>>,
    listen: impl Fn(Channel) -> F,
) {
    loop {
        let manager = managers.borrow_and_update().first().map(|it| it.addr);
        match manager.map(|addr| tls::any_manager(addr.to_string(), identity)) {
            Some(Ok(channel)) => {
                let ended = listen(channel).await;
                debug!(stream, ?manager, ?ended, "stream from the leader ended");
                if ended.is_err_and(|error| error.code == Code::Unimplemented) {
                    // An upgrade of the manager opens a new session, which renews the list.
                    drop(tokio::time::timeout(UNSUPPORTED_PAUSE, managers.changed()).await);
                }
            }
            Some(Err(error)) => warn!(stream, %error, "cannot use the node's certificate"),
            None => {}
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

//! The manager's gRPC server. `listener` accepts connections, within the `quota` for clients
//! without a certificate. `middleware` identifies the `caller` of every call, authorizes it, and
//! forwards it to the leader if necessary. Then one of the services converts the messages and calls
//! core: `agents`, `ca`, `control`, `dispatcher`, `local`, `logs` or `raft`, as in
//! `proto/swarm/v1`. `network_plugins` makes the leader's own calls about networks.

pub(crate) mod agent_calls;
mod agent_stream;
pub(crate) mod ca;
pub(crate) mod caller;
pub(crate) mod control;
pub(crate) mod dispatcher;
mod findings;
pub(crate) mod listener;
pub(crate) mod local;
pub(crate) mod logs;
pub(crate) mod middleware;
pub(crate) mod network_plugins;
mod quota;
pub(crate) mod raft;

use swarm_model::error::ControlError;
use swarm_proto::{ConvertError, status};
use tonic::{Status, metadata::MetadataValue};

/// Header of a refusal by a manager that does not lead and has done nothing.
pub(crate) const NOT_LEADER: &str = "swarm-not-leader";

/// Converts a refusal to a gRPC status.
pub(crate) fn refuse(error: ControlError) -> Status {
    let moved = error.is_not_leading();
    let mut status = status::to_status(error);
    if moved {
        let yes = MetadataValue::from_static("1");
        status.metadata_mut().insert(NOT_LEADER, yes);
    }
    status
}

/// The gRPC status for a message that cannot be converted to core's types.
#[expect(
    clippy::needless_pass_by_value,
    reason = "used as `map_err(malformed)`"
)]
pub(crate) fn malformed(error: ConvertError) -> Status {
    status::to_status(status::malformed(&error))
}

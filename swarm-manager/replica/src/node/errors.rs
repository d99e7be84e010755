//! Turns openraft's errors into messages for operators.

use openraft::errors::{
    ChangeMembershipError, ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError,
};
use swarm_model::error::{Code, ControlError, NO_LEADER, Reason};

use crate::types::Types;

pub(crate) fn timed_out() -> ControlError {
    // `no_leader` would be wrong here, because the request may still be committed.
    ControlError::new(Code::DeadlineExceeded, NO_LEADER).because(Reason::NoLeader)
}

/// The refusal of a leader that is handing over. The write was not begun, so the caller can send it
/// to the next leader.
pub(crate) fn moving() -> ControlError {
    let text = "the leadership is being handed over to another manager";
    ControlError::new(Code::Unavailable, text).because(Reason::LeaderMoved)
}

pub(crate) fn refused<C: Types>(error: &RaftError<C, ClientWriteError<C>>) -> ControlError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => elsewhere(forward),
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ControlError::new(
            Code::Unavailable,
            "the leader changed while the request was being written; check whether it took effect",
        ),
        // Another membership change is in progress. The same request can succeed after it.
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            error @ ChangeMembershipError::InProgress(_),
        )) => ControlError::new(Code::Unavailable, error.to_string()),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            ControlError::new(Code::FailedPrecondition, error.to_string())
        }
        RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
            ControlError::new(Code::FailedPrecondition, error.to_string())
        }
        RaftError::Fatal(error) => ControlError::new(Code::Unavailable, format!("raft: {error}")),
    }
}

pub(crate) fn unreadable<C: Types>(error: &RaftError<C, LinearizableReadError<C>>) -> ControlError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => elsewhere(forward),
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ControlError::no_leader(),
        RaftError::Fatal(error) => ControlError::new(Code::Unavailable, format!("raft: {error}")),
    }
}

fn elsewhere<C: Types>(forward: &ForwardToLeader<C>) -> ControlError {
    match &forward.leader_node {
        Some(member) => ControlError::new(
            Code::Unavailable,
            format!("the leader is now {} at {}", member.node_id, member.addr),
        )
        .because(Reason::LeaderMoved),
        None => ControlError::no_leader(),
    }
}

//! The Raft messages whose encoding openraft has changed. Managers of all releases form one quorum,
//! so these keep the encoding of release 0.1.0.

use openraft::{
    AnyError,
    errors::{RPCError, Unreachable},
    raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest},
};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, Types, Vote};

/// A follower's reply to entries or a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendReply {
    /// The follower has synced the log up to the end of the request.
    Success,
    /// The follower lacks the entry before those of the request.
    Conflict,
    /// The follower knows a later leader or candidate.
    HigherVote(Vote),
}

impl<C: Types> From<AppendResult<C>> for AppendReply {
    fn from(result: AppendResult<C>) -> Self {
        match result {
            Ok(_last) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// The reply in openraft's form. `sent` may be only the beginning of openraft's request.
    pub fn into_result<C: Types>(
        self,
        sent: &AppendEntriesRequest<C>,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let last = sent.entries.last().map(|entry| entry.log_id);
        match (self, sent.prev_log_id) {
            (Self::Success, previous) => Ok(Ok(last.or(previous))),
            (Self::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (Self::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Self::Conflict, None) => {
                let error = AnyError::error("invalid reply: a conflict before the first entry");
                Err(RPCError::Unreachable(Unreachable::new(&error)))
            }
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidacy {
    /// The term and the candidate.
    pub vote: Vote,
    /// The end of the candidate's log.
    pub last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to take over.
    #[serde(default)]
    pub leadership_transfer: bool,
}

impl<C: Types> From<VoteRequest<C>> for Candidacy {
    fn from(request: VoteRequest<C>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl Candidacy {
    /// The request in openraft's form, for a voter with the vote `own`. A transfer overrides the
    /// lease of a leader of the previous term. No read relies on that lease.
    pub(crate) fn into_request<C: Types>(self, own: Vote) -> VoteRequest<C> {
        let is_next_term = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: (self.leadership_transfer && is_next_term).then_some(own),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::types::{Command, Entry, Member, Payload, Reply, decode, encode};

    openraft::declare_raft_types!(pub(crate) Config: D = Command, R = Reply, Node = Member);
    impl Types for Config {}

    fn encoded(message: &impl Serialize) -> Value {
        decode(&encode(message).unwrap()).unwrap()
    }

    #[test]
    fn messages_have_the_encoding_of_earlier_releases() {
        let vote = json!({"leader_id": {"term": 5, "node_id": 7}, "committed": false});
        let higher = AppendReply::HigherVote(Vote::new(5, 7));
        assert_eq!(
            encoded(&[AppendReply::Success, AppendReply::Conflict, higher]),
            json!(["Success", "Conflict", {"HigherVote": vote}])
        );
        let request = json!({"vote": vote, "last_log_id": null, "leadership_transfer": true});
        let read: Candidacy = decode(&encode(&request).unwrap()).unwrap();
        assert_eq!(encoded(&read), request);
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_previous_term() {
        let leader = Vote::new_committed(4, 1);
        for (term, leadership_transfer, from) in
            [(5, true, Some(leader)), (4, true, None), (5, false, None)]
        {
            let candidacy = Candidacy {
                vote: Vote::new(term, 7),
                last_log_id: None,
                leadership_transfer,
            };
            let request = candidacy.into_request::<Config>(leader);
            assert_eq!(request.leadership_transfer_from, from);
        }
    }

    #[test]
    fn a_reply_acknowledges_only_what_was_sent() {
        let vote = Vote::new_committed(4, 1);
        let id = |index| LogId::new(vote.leader_id, index);
        let mut sent = AppendEntriesRequest::<Config> {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: Some(id(9)),
        };
        AppendReply::Conflict.into_result(&sent).unwrap_err();
        sent.prev_log_id = Some(id(2));
        assert_eq!(AppendReply::Success.into_result(&sent), Ok(Ok(Some(id(2)))));
        sent.entries.push(Entry {
            log_id: id(3),
            payload: Payload::Blank,
        });
        assert_eq!(AppendReply::Success.into_result(&sent), Ok(Ok(Some(id(3)))));
    }
}

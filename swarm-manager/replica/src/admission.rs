//! Admission of Raft messages (`docs/internals/consensus.md`, rule 9). A valid certificate is not
//! enough, because it outlives the membership it was issued for. An attacker with an old one could
//! depose the leader with a vote request, or append entries. Messages from a node that is known to
//! be removed are always rejected.

use swarm_model::id::NodeId;

use crate::types::{Membership, RaftId};

/// The kind of a Raft message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender.
    PreVote,
    /// Asks for a vote.
    Vote {
        /// Whether the present leader asked the sender to take over.
        by_transfer: bool,
    },
    /// Carries entries, or none as a heartbeat.
    Entries,
    /// Carries a snapshot of the whole state.
    Snapshot,
    /// Asks the receiver to take over the leadership.
    Transfer,
}

/// How the sender of a message relates to a membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender {
    /// The membership has this Raft ID, and it belongs to this node.
    Member,
    /// The membership has this Raft ID, but it belongs to another node.
    Impostor,
    /// The membership does not have this Raft ID. The sender may have joined or been removed since;
    /// a manager that was offline cannot know which.
    NonMember,
}

/// What a manager knows about the sender of a message.
#[derive(Clone, Debug)]
pub(crate) struct Admission {
    /// The Raft members as this manager knows them.
    pub(crate) membership: Membership,
    /// Whether this manager has long had no contact with a leader in its membership.
    pub(crate) silence: bool,
    /// Whether the sender is known to have been removed.
    pub(crate) removed: bool,
}

fn classify(membership: &Membership, sender: &NodeId, number: RaftId) -> Sender {
    match membership.get_node(&number) {
        Some(member) if member.node_id == sender.as_str() => Sender::Member,
        Some(_other) => Sender::Impostor,
        None => Sender::NonMember,
    }
}

impl Admission {
    /// Whether a message is accepted that node `sender` sends as Raft member `number`. A sender
    /// that is not in the membership is accepted only during a silence. Otherwise a manager that
    /// was offline while all others were replaced would wait forever for the members it knows.
    pub(crate) fn accepts(&self, sender: &NodeId, number: RaftId, message: Message) -> bool {
        if self.removed {
            return false;
        }
        match (classify(&self.membership, sender, number), message) {
            (Sender::Member, _) => true,
            // A leader that hands over to this manager has already sent it the whole log, with the
            // membership that contains the leader.
            (Sender::Impostor, _)
            | (Sender::NonMember, Message::Transfer | Message::Vote { by_transfer: true }) => false,
            (
                Sender::NonMember,
                Message::PreVote
                | Message::Vote { by_transfer: false }
                | Message::Entries
                | Message::Snapshot,
            ) => self.silence,
        }
    }

    /// Whether any message of node `sender` may be accepted. If not, its messages are not even
    /// decoded.
    pub(crate) fn admits_sender(&self, sender: &NodeId) -> bool {
        let is_named = || {
            let mut members = self.membership.nodes();
            members.any(|(_, member)| member.node_id == sender.as_str())
        };
        !self.removed && (self.silence || is_named())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::types::Member;

    fn node(name: &str) -> NodeId {
        format!("{name:0<25}").parse().expect("it is an identifier")
    }

    fn member(name: &str) -> Member {
        Member {
            node_id: node(name).to_string(),
            addr: String::new(),
        }
    }

    #[test]
    fn members_are_always_accepted_others_only_during_a_silence_and_removed_nodes_never() {
        let known = Membership::from(BTreeMap::from([(1, member("a")), (2, member("b"))]));
        let vote = |by_transfer| Message::Vote { by_transfer };
        let all = [
            Message::PreVote,
            vote(false),
            vote(true),
            Message::Entries,
            Message::Snapshot,
            Message::Transfer,
        ];
        let of_non_member = [true, true, false, true, true, false];
        for (sender, number, silence, taken) in [
            ("b", 2, false, [true; 6]),
            ("b", 2, true, [true; 6]),
            // a member that uses another member's number
            ("b", 1, true, [false; 6]),
            // not in this membership: added later, removed, or a member that uses an invented
            // number
            ("c", 3, false, [false; 6]),
            ("b", 3, false, [false; 6]),
            ("c", 3, true, of_non_member),
            // a node that was demoted but not removed is treated like any unknown sender, because
            // it may have been promoted again
            ("b", 4, true, of_non_member),
        ] {
            for removed in [false, true] {
                let admission = Admission {
                    membership: known.clone(),
                    silence,
                    removed,
                };
                let sender = node(sender);
                let accepted = all.map(|message| admission.accepts(&sender, number, message));
                let expected = if removed { [false; 6] } else { taken };
                let case = format!("{sender} as {number}, silence {silence}, removed {removed}");
                assert_eq!(accepted, expected, "{case}");
                let any = expected.contains(&true);
                assert!(!any || admission.admits_sender(&sender), "{case}");
                assert!(!removed || !admission.admits_sender(&sender), "{case}");
            }
        }
        let admission = Admission {
            membership: known,
            silence: false,
            removed: false,
        };
        assert!(!admission.admits_sender(&node("c")));
    }
}

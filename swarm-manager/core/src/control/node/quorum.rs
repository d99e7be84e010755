//! Whether the remaining managers have a quorum after one of them was removed.

use alloc::collections::BTreeSet;

use swarm_model::{
    error::{Code, ControlError},
    requests::{LOSS_OF_QUORUM, last_manager},
    store::Store,
    types::Role,
};

/// The refusal to remove the only member of Raft. If other nodes were promoted and are no members
/// yet, the text names the quorum.
pub(in crate::control) fn only_member(store: &Store) -> ControlError {
    let managers = store.nodes().filter(|node| node.spec.role == Role::Manager);
    last_manager(managers.count() > 1)
}

/// Refuses to remove `gone` from `members` unless a majority of the remaining members responds.
/// Otherwise neither this change nor any later one could be committed.
pub fn check_quorum_without<T: Ord>(
    members: &BTreeSet<T>,
    reachable: &BTreeSet<T>,
    gone: &T,
) -> Result<(), ControlError> {
    let rest = members.iter().filter(|member| *member != gone);
    let responding = rest.clone().filter(|member| reachable.contains(*member));
    if responding.count() > rest.count() / 2 {
        return Ok(());
    }
    Err(ControlError::new(Code::FailedPrecondition, LOSS_OF_QUORUM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_the_remaining_members_must_respond() {
        let set = |members: &[u64]| members.iter().copied().collect::<BTreeSet<_>>();
        for (members, reachable, gone, allowed) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], 2, true),
            (&[1, 2, 3], &[1, 2], 3, true),
            (&[1, 2, 3], &[1, 2], 2, false),
            (&[1, 2], &[1, 2], 2, true),
            (&[1, 2, 3, 4, 5], &[1, 2, 3], 5, true),
            (&[1, 2, 3, 4, 5], &[1, 2, 3], 3, false),
        ] {
            let checked = check_quorum_without(&set(members), &set(reachable), &gone);
            assert_eq!(checked.is_ok(), allowed, "{members:?} {reachable:?} {gone}");
        }
    }
}

//! The part of a task's error that the roles below `admin` may read. An error of a container's
//! start can quote its command, a mount's options or the address of a log collector, and so a
//! password. Only the kinds of conditions that are known to be harmless pass.

use alloc::{format, string::String};

use crate::types::{Condition, ConditionKind, Task};

const WITHHELD: &str = "only the role admin can read this error, which may quote the specification";

/// The error up to its first condition that is not public. In the error of an earlier release, the
/// later ones may be pieces of that condition's text.
pub fn public_error(task: &Task) -> String {
    let mut shown = task.status.conditions().into_owned();
    if let Some(index) = shown.iter().position(|it| !it.kind.is_public()) {
        shown.truncate(index + 1);
        let last = &mut shown[index];
        // The reason of a failed pull can name a proxy.
        last.text = if last.kind == ConditionKind::NoImage {
            format!("No such image: {}", last.subject)
        } else {
            WITHHELD.into()
        };
    }
    Condition::join(&shown)
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned as _;

    use super::*;
    use crate::types::TaskState;

    #[test]
    fn the_kind_decides_what_is_public_and_not_the_wording() {
        let mut task = Task::default();
        let step = Condition::new(ConditionKind::SlowStep, "any words");
        task.status
            .set_conditions([step, Condition::other("volume a:key")]);
        assert_eq!(public_error(&task), format!("any words; {WITHHELD}"));
    }

    #[test]
    fn only_texts_that_cannot_quote_a_password_are_public() {
        let public = |state, error: &str| {
            let mut task = Task::default();
            (task.status.state, task.status.err) = (state, error.to_owned());
            public_error(&task)
        };
        for (state, error) in [
            (TaskState::New, "no address is free"),
            (TaskState::Pending, "no suitable node (a; b)"),
            (TaskState::Running, ""),
            (TaskState::Failed, "task: non-zero exit (3)"),
        ] {
            assert_eq!(public(state, error), error);
        }
        let mount = "failed to mount local volume: mount //a:key@b; volume key";
        assert_eq!(public(TaskState::Rejected, mount), WITHHELD);
        assert_eq!(public(TaskState::New, "network a: bad key"), WITHHELD);
        assert_eq!(
            public(TaskState::Running, &format!("ejected: a; {mount}")),
            format!("ejected: a; {WITHHELD}")
        );
        let pull = "No such image: web:2 (proxy a:key@b is unreachable; port 1)";
        assert_eq!(public(TaskState::Rejected, pull), "No such image: web:2");
    }
}

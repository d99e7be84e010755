//! Which containers with a task's label are ended because no task wants them. They stay behind when
//! an agent is killed, or containerd is unreachable, while a task is being removed.

use swarm_model::types::TaskState;

/// What happens to a stray container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stray {
    /// It is stopped. The container of a task that has ended stays for its log.
    Stop,
    /// It is stopped and removed.
    Remove,
}

/// Decides about a container; `None` leaves it alone. `task` is the state of the task that has
/// exactly this container, if the node knows one.
pub fn stray(task: Option<TaskState>, is_running: bool) -> Option<Stray> {
    match task {
        None => Some(Stray::Remove),
        Some(state) => (is_running && state.is_terminal()).then_some(Stray::Stop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_containers_without_a_live_task_are_ended() {
        for (task, is_running, expected) in [
            (None, true, Some(Stray::Remove)),
            (None, false, Some(Stray::Remove)),
            (Some(TaskState::Failed), true, Some(Stray::Stop)),
            (Some(TaskState::Failed), false, None),
            (Some(TaskState::Running), true, None),
            (Some(TaskState::Ready), false, None),
        ] {
            assert_eq!(stray(task, is_running), expected, "{task:?} {is_running}");
        }
    }
}

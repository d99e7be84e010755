//! Which component may change a task's observed state, and from which state to which. Every other
//! change is refused. The observed state never decreases (SwarmKit's design/task_model.md). Each
//! transition belongs to one component, so that two components never write the same one.

use super::{TaskState, TaskStatus};

/// A component that changes tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// Assigns addresses and ports.
    Allocator,
    /// Chooses the node.
    Scheduler,
    /// Runs the task on its node.
    Agent,
    /// Ends tasks that no agent will report on: they were never placed, or their node is gone.
    Orchestrator,
}

/// A component tried a state transition that belongs to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{component:?} may not move a task from {from:?} to {to:?}")]
pub struct ForbiddenTransition {
    /// The component that tried.
    pub component: Component,
    /// The task's state.
    pub from: TaskState,
    /// The requested state.
    pub to: TaskState,
}

/// Whether `component` may move a task's observed state from `from` to `to`. A component may also
/// keep a state that it can set, in order to change the texts of the status.
pub fn allowed(component: Component, from: TaskState, to: TaskState) -> bool {
    use TaskState as S;
    let forward = from <= to && !from.is_terminal();
    match component {
        Component::Allocator => matches!((from, to), (S::New, S::New | S::Pending)),
        Component::Scheduler => matches!((from, to), (S::Pending, S::Pending | S::Assigned)),
        // The agent may skip states: it reports the current state and not every transition, and
        // reports can arrive out of order.
        Component::Agent => forward && from >= S::Assigned && to > S::Assigned && to <= S::Rejected,
        Component::Orchestrator => match to {
            // The task was never placed, so no agent knows it.
            S::Shutdown => from < S::Assigned,
            // The task's node is gone for good.
            S::Orphaned => forward && from >= S::Assigned,
            S::New
            | S::Pending
            | S::Assigned
            | S::Accepted
            | S::Preparing
            | S::Ready
            | S::Starting
            | S::Running
            | S::Complete
            | S::Failed
            | S::Rejected
            | S::Remove => false,
        },
    }
}

/// Replaces a task's status if the component may make that transition.
pub fn advance(
    component: Component,
    current: &mut TaskStatus,
    next: TaskStatus,
) -> Result<(), ForbiddenTransition> {
    if !allowed(component, current.state, next.state) {
        return Err(ForbiddenTransition {
            component,
            from: current.state,
            to: next.state,
        });
    }
    *current = next;
    Ok(())
}

#[cfg(test)]
mod tests {
    use alloc::{string::String, vec::Vec};

    use super::*;

    /// One row per observed state, with the states that each component may set next.
    #[test]
    fn each_component_may_make_only_its_own_transitions() {
        use TaskState as S;
        let reachable = |component, from| -> Vec<TaskState> {
            let all = TaskState::ALL.into_iter();
            all.filter(|to| allowed(component, from, *to)).collect()
        };
        let agent_end = [S::Complete, S::Shutdown, S::Failed, S::Rejected];
        for from in TaskState::ALL {
            let allocator: &[S] = if from == S::New {
                &[S::New, S::Pending]
            } else {
                &[]
            };
            assert_eq!(reachable(Component::Allocator, from), allocator, "{from:?}");
            let scheduler: &[S] = if from == S::Pending {
                &[S::Pending, S::Assigned]
            } else {
                &[]
            };
            assert_eq!(reachable(Component::Scheduler, from), scheduler, "{from:?}");
            let running = [S::Accepted, S::Preparing, S::Ready, S::Starting, S::Running];
            let agent: Vec<S> = if from >= S::Assigned && !from.is_terminal() {
                let on = running.into_iter().filter(|to| *to >= from);
                on.chain(agent_end).collect()
            } else {
                Vec::new()
            };
            assert_eq!(reachable(Component::Agent, from), agent, "{from:?}");
            let orchestrator: &[S] = if from < S::Assigned {
                &[S::Shutdown]
            } else if from.is_terminal() {
                &[]
            } else {
                &[S::Orphaned]
            };
            assert_eq!(
                reachable(Component::Orchestrator, from),
                orchestrator,
                "{from:?}"
            );
        }
    }

    #[test]
    fn a_forbidden_transition_changes_nothing_and_the_error_names_the_component() {
        let mut status = TaskStatus {
            state: TaskState::Running,
            message: String::from("started"),
            ..TaskStatus::default()
        };
        let before = status.clone();
        let back = TaskStatus {
            state: TaskState::Ready,
            ..TaskStatus::default()
        };
        let refused = advance(Component::Agent, &mut status, back).unwrap_err();
        assert_eq!(
            alloc::format!("{refused}"),
            "Agent may not move a task from Running to Ready"
        );
        assert_eq!(status, before);
    }
}

//! The life of a task on its node as two functions: from the observed and the desired state to the
//! next action, and from the action's outcome to the next status. Both are defined for every
//! combination of states.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    health_check::Probe,
    types::{Condition, ConditionKind, TaskState},
};

/// The bytes from the end of a probe's output that a task's error quotes.
const QUOTED_OUTPUT: usize = 240;

/// What to do next with a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Do nothing until the desired state changes.
    Rest,
    /// Report this state, which needs no work.
    Advance(TaskState),
    /// Pull the image, make the namespace and the container.
    Prepare,
    /// Start the container, and wait until it can serve.
    Start,
    /// Wait for the container to end or to become unhealthy.
    Wait,
    /// Stop the container if there is one.
    Shutdown,
}

/// How an action ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The action succeeded.
    Done,
    /// The container runs, but its published ports stay closed. The text names them.
    NotListening(String),
    /// The container ended by itself.
    Exited {
        /// Its exit code.
        code: i32,
    },
    /// The kernel killed the container because memory ran out.
    OutOfMemory {
        /// Its exit code.
        code: i32,
        /// The container's limit; 0 if it was the node's memory that ran out.
        limit_bytes: i64,
    },
    /// The container was stopped because its health check failed.
    Unhealthy {
        /// Its exit code.
        code: i32,
        /// The last probe.
        probe: Option<Probe>,
    },
    /// The action failed for this reason.
    Failed(Condition),
}

/// The state in which a restarted agent finds a task's container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// Created but never started.
    Created,
    /// Running.
    Running,
    /// Ended while the agent was away.
    Exited {
        /// Its exit code.
        code: i32,
    },
}

/// The next action for a task in the state `observed` with the desired state `desired`.
///
/// The order of the rules is SwarmKit's. Nothing is done for a dead task; stopping comes before
/// progress; and progress is made one state at a time, so that every state is reported.
pub fn task_step(observed: TaskState, desired: TaskState) -> Action {
    if observed.is_terminal() {
        return Action::Rest;
    }
    if desired >= TaskState::Shutdown {
        return Action::Shutdown;
    }
    match observed {
        TaskState::New | TaskState::Pending | TaskState::Assigned => {
            Action::Advance(TaskState::Accepted)
        }
        TaskState::Accepted => Action::Advance(TaskState::Preparing),
        TaskState::Preparing => Action::Prepare,
        TaskState::Ready if desired < TaskState::Running => Action::Rest,
        TaskState::Ready => Action::Advance(TaskState::Starting),
        TaskState::Starting => Action::Start,
        TaskState::Running => Action::Wait,
        TaskState::Complete
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Remove
        | TaskState::Orphaned => Action::Rest,
    }
}

impl Outcome {
    fn conditions(self) -> Vec<Condition> {
        let exit = |kind, code: i32, cause: &str| {
            Condition::new(kind, format!("task: non-zero exit ({code}){cause}"))
        };
        let only = match self {
            Self::Done => return Vec::new(),
            Self::Failed(condition) => condition,
            Self::NotListening(text) => Condition::new(ConditionKind::NoListener, text),
            Self::Exited { code } => exit(ConditionKind::Exited, code, ""),
            Self::OutOfMemory {
                code,
                limit_bytes: 0,
            } => exit(
                ConditionKind::OomOnHost,
                code,
                ": out of memory: the node has no more",
            ),
            Self::OutOfMemory { code, limit_bytes } => {
                let limit = limit_bytes >> 20;
                let cause = format!(": out of memory: the limit is {limit} MiB (--limit-memory)");
                exit(ConditionKind::OomAtLimit, code, &cause)
            }
            Self::Unhealthy { code, probe } => {
                let end = exit(
                    ConditionKind::Unhealthy,
                    code,
                    ": dockerexec: unhealthy container",
                );
                return [end]
                    .into_iter()
                    .chain(probe.as_ref().map(probe_output))
                    .collect();
            }
        };
        Vec::from([only])
    }
}

/// The state, message and conditions after `action` ended with `outcome`. `None` if nothing is to
/// be reported.
pub fn conclude(
    action: Action,
    outcome: Outcome,
) -> Option<(TaskState, &'static str, Vec<Condition>)> {
    let failed = !matches!(
        outcome,
        Outcome::Done | Outcome::NotListening(_) | Outcome::Exited { code: 0 }
    );
    let ok = |state, message| Some((state, message, Vec::new()));
    match action {
        Action::Rest => None,
        Action::Advance(state) => ok(state, message(state)),
        // A task that fails before its container was started counts as rejected by the node.
        Action::Prepare if failed => Some((TaskState::Rejected, "preparing", outcome.conditions())),
        Action::Prepare => ok(TaskState::Ready, message(TaskState::Ready)),
        Action::Start if failed => Some((TaskState::Failed, "starting", outcome.conditions())),
        // The container ended with exit code 0 before it could serve.
        Action::Start if matches!(outcome, Outcome::Exited { .. }) => {
            ok(TaskState::Complete, message(TaskState::Complete))
        }
        Action::Start => Some((
            TaskState::Running,
            message(TaskState::Running),
            outcome.conditions(),
        )),
        Action::Wait if failed => Some((TaskState::Failed, "started", outcome.conditions())),
        Action::Wait => ok(TaskState::Complete, message(TaskState::Complete)),
        Action::Shutdown if failed => {
            Some((TaskState::Failed, "shutting down", outcome.conditions()))
        }
        Action::Shutdown => ok(TaskState::Shutdown, message(TaskState::Shutdown)),
    }
}

/// The state of a task after a restart of its agent, from the last reported state and the
/// container.
pub fn adopt(last: TaskState, container: Option<ContainerState>) -> TaskState {
    if last.is_terminal() {
        return last;
    }
    match container {
        // It may not have been healthy yet. Starting a container again changes nothing, and returns
        // its state.
        Some(ContainerState::Running | ContainerState::Exited { .. })
            if last == TaskState::Starting =>
        {
            TaskState::Starting
        }
        // Waiting for a container that has ended returns its exit code, so this case needs no other
        // treatment.
        Some(ContainerState::Running | ContainerState::Exited { .. }) => TaskState::Running,
        Some(ContainerState::Created) if last >= TaskState::Starting => TaskState::Starting,
        Some(ContainerState::Created) => TaskState::Ready,
        None if last >= TaskState::Ready => TaskState::Failed,
        None => last.min(TaskState::Preparing),
    }
}

/// SwarmKit's message of a state.
fn message(state: TaskState) -> &'static str {
    match state {
        TaskState::New => "created",
        TaskState::Pending => "pending task scheduling",
        TaskState::Assigned => "scheduler assigned task to node",
        TaskState::Accepted => "accepted",
        TaskState::Preparing => "preparing",
        TaskState::Ready => "prepared",
        TaskState::Starting => "starting",
        TaskState::Running => "started",
        TaskState::Complete => "finished",
        TaskState::Shutdown => "shutdown",
        TaskState::Failed => "failed",
        TaskState::Rejected => "rejected",
        TaskState::Remove => "removed",
        TaskState::Orphaned => "orphaned",
    }
}

/// A part of its own in the task's error, because only readers of the log get it. It is one line,
/// and has no separator of such parts.
fn probe_output(probe: &Probe) -> Condition {
    let words = (probe.output).split(|letter: char| letter.is_whitespace() || letter.is_control());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let line = words.join(" ").replace(';', ",");
    let end = &line[line.ceil_char_boundary(line.len().saturating_sub(QUOTED_OUTPUT))..];
    let text = match (end, probe.exit_code) {
        ("", code) => format!("health check: no output (exit code {code})"),
        (_, ..0) => format!("health check: {end}"),
        (_, code) => format!("health check: {end} (exit code {code})"),
    };
    Condition::new(ConditionKind::ProbeOutput, text)
}

#[cfg(test)]
mod tests {
    use swarm_model::types::legacy;

    use TaskState::{
        Accepted, Assigned, Complete, Failed, New, Orphaned, Pending, Preparing, Ready, Rejected,
        Remove, Running, Shutdown, Starting,
    };

    use super::*;

    const STATES: [TaskState; 14] = [
        New, Pending, Assigned, Accepted, Preparing, Ready, Starting, Running, Complete, Shutdown,
        Failed, Rejected, Remove, Orphaned,
    ];

    #[test]
    fn every_step_towards_the_desired_state_running() {
        for (observed, action) in [
            (Assigned, Action::Advance(Accepted)),
            (Accepted, Action::Advance(Preparing)),
            (Preparing, Action::Prepare),
            (Ready, Action::Advance(Starting)),
            (Starting, Action::Start),
            (Running, Action::Wait),
            (Complete, Action::Rest),
            (Shutdown, Action::Rest),
            (Failed, Action::Rest),
            (Rejected, Action::Rest),
            (Orphaned, Action::Rest),
        ] {
            assert_eq!(task_step(observed, Running), action, "{observed:?}");
        }
        assert_eq!(task_step(Ready, Ready), Action::Rest);
    }

    #[test]
    fn stopping_comes_before_progress_until_the_task_is_dead() {
        for desired in [Shutdown, Remove] {
            for observed in STATES {
                let expected = if observed.is_terminal() {
                    Action::Rest
                } else {
                    Action::Shutdown
                };
                assert_eq!(task_step(observed, desired), expected, "{observed:?}");
            }
        }
    }

    #[test]
    fn states_only_grow_whatever_happens() {
        let outcomes = [
            Outcome::Done,
            Outcome::Exited { code: 0 },
            Outcome::Exited { code: 3 },
            Outcome::OutOfMemory {
                code: 137,
                limit_bytes: 0,
            },
            Outcome::Unhealthy {
                code: 0,
                probe: None,
            },
            Outcome::Failed(Condition::other("no")),
        ];
        for observed in STATES {
            for desired in STATES {
                for outcome in &outcomes {
                    let action = task_step(observed, desired);
                    if let Some((next, ..)) = conclude(action, outcome.clone()) {
                        assert!(next > observed, "{observed:?} {desired:?} {outcome:?}");
                    }
                }
            }
        }
    }

    /// Asserts that the text, which is stored beside the conditions, has the same meaning.
    fn stored_text(state: TaskState, conditions: &[Condition]) -> String {
        let text = Condition::join(conditions);
        let read = legacy::of_task(state, &text).into_iter().map(|it| it.kind);
        assert!(read.eq(conditions.iter().map(|it| it.kind)), "{text}");
        text
    }

    #[test]
    fn outcomes_have_swarmkits_states_and_errors() {
        for (action, outcome, state, err) in [
            (
                Action::Prepare,
                Outcome::Failed(Condition::new(ConditionKind::NoImage, "No such image: x")),
                Rejected,
                "No such image: x",
            ),
            (
                Action::Start,
                Outcome::Failed(Condition::other("boom")),
                Failed,
                "boom",
            ),
            (
                Action::Wait,
                Outcome::Exited { code: 137 },
                Failed,
                "task: non-zero exit (137)",
            ),
            (Action::Wait, Outcome::Exited { code: 0 }, Complete, ""),
            (
                Action::Wait,
                Outcome::OutOfMemory {
                    code: 137,
                    limit_bytes: 64 << 20,
                },
                Failed,
                "task: non-zero exit (137): out of memory: the limit is 64 MiB (--limit-memory)",
            ),
            (
                Action::Wait,
                Outcome::Unhealthy {
                    code: 137,
                    probe: Some(Probe {
                        exit_code: 7,
                        output: "curl: refused;\n\x1b port 80\n".into(),
                        ..Probe::default()
                    }),
                },
                Failed,
                "task: non-zero exit (137): dockerexec: unhealthy container; health check: curl: refused, port 80 (exit code 7)",
            ),
            (Action::Start, Outcome::Done, Running, ""),
            (Action::Start, Outcome::Exited { code: 0 }, Complete, ""),
            (
                Action::Start,
                Outcome::Unhealthy {
                    code: 0,
                    probe: None,
                },
                Failed,
                "task: non-zero exit (0): dockerexec: unhealthy container",
            ),
            (Action::Shutdown, Outcome::Done, Shutdown, ""),
        ] {
            let (found, _, conditions) = conclude(action, outcome).unwrap();
            let text = stored_text(found, &conditions);

            assert_eq!((found, text.as_str()), (state, err));
        }
    }

    #[test]
    fn a_restarted_agent_takes_the_state_from_the_container() {
        for (last, container, expected) in [
            (Running, Some(ContainerState::Running), Running),
            (Starting, Some(ContainerState::Running), Starting),
            (Running, Some(ContainerState::Exited { code: 1 }), Running),
            (Starting, Some(ContainerState::Exited { code: 1 }), Starting),
            (Ready, Some(ContainerState::Created), Ready),
            (Starting, Some(ContainerState::Created), Starting),
            (Running, None, Failed),
            (Preparing, None, Preparing),
            (Accepted, None, Accepted),
            (Shutdown, Some(ContainerState::Running), Shutdown),
        ] {
            assert_eq!(adopt(last, container), expected, "{last:?} {container:?}");
        }
    }
}

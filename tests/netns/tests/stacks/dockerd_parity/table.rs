//! The stacks, their steps, and the intended differences from one Docker host.

use self::Step::{Crash, CrashPaused, Deploy, Drain, Recreate, Scale, Update};

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// `stack deploy` with the tag 1 or 2 in `IMAGE`.
    Deploy(u8),
    /// `stack rm`, and then the same.
    Recreate(u8),
    /// Kills a task's container.
    Crash(&'static str),
    /// The same while its node is paused. That ends when the scheduler has seen the next task.
    CrashPaused(&'static str),
    /// Drains a task's node until the task has ended.
    Drain(&'static str),
    /// `service update --force`.
    Update(&'static str),
    Scale(&'static str, u8),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Difference {
    /// These tasks must keep their own files, but need not share them.
    FurtherReplicas(&'static [&'static str]),
    /// This task need not have any files.
    ReadOnlyReplica(&'static str),
    StopFirst,
    /// A task may have the files of its predecessors.
    InheritedVolume,
}

impl Difference {
    /// The item in the list of `docs/reference/compat.md`.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::FurtherReplicas(_) => {
                "Further replicas of a service that writes to a volume spread over the nodes, as \
                 in Docker Swarm, and each has the files of its own node."
            }
            Self::ReadOnlyReplica(_) => {
                "Several replicas with a read-only mount spread too, and only those on the \
                 writer's node have its files."
            }
            Self::StopFirst => {
                "A service that writes to a volume is updated stop-first, even if it asks for \
                 `start-first`."
            }
            Self::InheritedVolume => {
                "The next task of a known database inherits its anonymous volumes."
            }
        }
    }

    /// Whether a task may lack a file that it has on Docker.
    pub(super) fn excuses(self, task: &str, file: &str) -> bool {
        match self {
            Self::FurtherReplicas(further) => file.split_once('@').is_some_and(|(author, _)| {
                author != task && (further.contains(&task) || further.contains(&author))
            }),
            Self::ReadOnlyReplica(reader) => task == reader,
            Self::StopFirst => file == "overlapped",
            Self::InheritedVolume => false,
        }
    }

    /// Whether a task may have a file that it lacks on Docker.
    pub(super) fn adds(self, task: &str, file: &str) -> bool {
        let author = file.split_once('@').map(|(author, _)| author);
        matches!(self, Self::InheritedVolume) && author == Some(task)
    }
}

pub(super) struct Row {
    /// The name of the stack, and of its file in `files/`.
    pub(super) stack: &'static str,
    pub(super) steps: &'static [Step],
    /// The row also fails if no step shows this difference.
    pub(super) difference: Option<Difference>,
}

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    Row {
        stack: "workers",
        steps: &[Deploy(1), Crash("app.1"), Crash("worker.1"), Update("app"), Deploy(2), Scale("worker", 3), Recreate(2)],
        difference: Some(Difference::FurtherReplicas(&["worker.2", "worker.3"])),
    },
    Row {
        stack: "idle-backup",
        steps: &[Deploy(1), Scale("backup", 1), Crash("db.1"), Update("db"), Deploy(2), Recreate(2), Scale("backup", 1)],
        difference: None,
    },
    Row {
        stack: "one-shot",
        steps: &[Deploy(1), Crash("db.1"), Update("db"), Deploy(2), Scale("db", 0), Scale("db", 1), Recreate(2)],
        difference: None,
    },
    Row {
        stack: "migration",
        steps: &[Deploy(1), Crash("app.1"), Update("migrate"), Deploy(2), Update("app"), Recreate(2)],
        difference: None,
    },
    Row {
        stack: "start-first",
        steps: &[Deploy(1), Crash("app.1"), Update("app"), Deploy(2), Recreate(2)],
        difference: Some(Difference::StopFirst),
    },
    Row {
        stack: "nginx-php",
        steps: &[Deploy(1), Crash("nginx.1"), Crash("php.1"), Update("php"), Deploy(2), Scale("nginx", 0), Scale("nginx", 1), Recreate(2)],
        difference: None,
    },
    Row {
        stack: "reader",
        steps: &[Deploy(1), Crash("writer.1"), Update("reader"), Deploy(2), Scale("reader", 2), Recreate(2)],
        difference: Some(Difference::ReadOnlyReplica("reader.2")),
    },
    Row {
        stack: "members",
        steps: &[Deploy(1), Crash("db.2"), Deploy(2), Scale("db", 0), Scale("db", 3), Recreate(2)],
        difference: Some(Difference::FurtherReplicas(&["db.2", "db.3"])),
    },
    Row {
        stack: "slot-volumes",
        steps: &[Deploy(1), Crash("db.2"), Deploy(2), Scale("db", 0), Scale("db", 3), Recreate(2)],
        difference: None,
    },
    Row {
        stack: "anonymous",
        steps: &[Deploy(1), Crash("app.1"), Update("app"), Deploy(2), Recreate(2)],
        difference: None,
    },
    Row {
        stack: "anonymous-database",
        steps: &[Deploy(1), Crash("db.1"), Update("db"), Deploy(2), Recreate(2)],
        difference: Some(Difference::InheritedVolume),
    },
    Row {
        stack: "global",
        steps: &[Deploy(1), Crash("agent.0"), Update("agent"), Deploy(2), Recreate(2)],
        difference: None,
    },
];

/// The rows whose steps change a node, and so concern every stack on it. On one Docker host, a task
/// returns to its files when the node is active again.
#[rustfmt::skip]
pub(super) const NODE_ROWS: &[Row] = &[
    Row {
        stack: "one-shot",
        steps: &[Deploy(1), Drain("db.1"), Deploy(2), CrashPaused("db.1"), Drain("db.1"), Recreate(2)],
        difference: None,
    },
    Row {
        stack: "nginx-php",
        steps: &[Deploy(1), Drain("php.1"), CrashPaused("nginx.1")],
        difference: None,
    },
    Row {
        stack: "pinned",
        steps: &[Deploy(1), Drain("db.1"), CrashPaused("db.1")],
        difference: None,
    },
    Row {
        stack: "global",
        steps: &[Deploy(1), Drain("agent.0")],
        difference: None,
    },
    Row {
        stack: "anonymous-database",
        steps: &[Deploy(1), Drain("db.1"), CrashPaused("db.1")],
        difference: Some(Difference::InheritedVolume),
    },
];

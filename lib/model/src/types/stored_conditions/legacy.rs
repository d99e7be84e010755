//! The reader for releases before 0.6.0, which store and send conditions only as sentences. No other
//! code matches those. The wording here is frozen, and such a release matches ours in the same way.

use alloc::{string::String, vec::Vec};

use crate::types::{Condition, ConditionKind as Kind, Culprit, TaskState, condition::SEPARATOR};

/// The beginning of a sentence, a text that it also contains, and its kind. The first match counts.
type Row = (&'static str, &'static str, Kind);

const EXIT: &str = "task: non-zero exit (";
const NO_NODE: &str = "no suitable node";

/// The errors of tasks without a node. Each is one sentence, which may contain the separator.
const UNPLACED: &[Row] = &[
    ("network ", ": ", Kind::NetworkPlugin),
    (NO_NODE, "insufficient", Kind::NoFreeNode),
    (NO_NODE, "in use", Kind::NoFreeNode),
    (NO_NODE, "not available", Kind::NoFreeNode),
    (NO_NODE, "max replicas", Kind::NoFreeNode),
    (NO_NODE, "", Kind::NoSuitableNode),
    ("volume ", "has one writer", Kind::VolumeHasWriter),
    ("volume ", "is in use until", Kind::VolumeInUse),
    ("volume ", "", Kind::VolumeUnavailable),
    ("waiting for ", "", Kind::StartOrder),
    (
        "assigned node no longer meets",
        "",
        Kind::ConstraintsViolated,
    ),
    ("", "", Kind::Unallocated),
];

#[rustfmt::skip]
const PARTS: &[Row] = &[
    (EXIT, "out of memory: the limit", Kind::OomAtLimit),
    (EXIT, "out of memory", Kind::OomOnHost),
    (EXIT, "unhealthy container", Kind::Unhealthy),
    (EXIT, "", Kind::Exited),
    ("health check: ", "", Kind::ProbeOutput),
    ("starting container failed", "", Kind::StartFailed),
    ("No such image: ", "", Kind::NoImage),
    ("no command specified", "", Kind::NoCommand),
    ("the node does not allow", "", Kind::NotAllowed),
    ("container vanished ", "", Kind::Vanished),
    ("no process of the task listens for other hosts on", "", Kind::NoListener),
    ("log lines dropped: at least ", "", Kind::LogLinesDropping),
    ("log lines dropped: ", "", Kind::LogLinesDropped),
    ("log lines ", "", Kind::LogLinesPending),
    ("ejected: ", "", Kind::Ejected),
    ("port ", "", Kind::PortConflict),
    ("started without the data of volume ", "", Kind::WithoutData),
    ("volume ", " is moving to ", Kind::VolumeMoving),
    ("volume ", "", Kind::VolumeWarning),
    ("waiting for an earlier task ", "device", Kind::DeviceInUse),
    ("waiting for an earlier task ", "", Kind::VolumeInUse),
    ("update waiting for ", "", Kind::StartOrder),
    (NO_NODE, "", Kind::NoSuitableNode),
    ("assigned node no longer meets constraints", "", Kind::ConstraintsViolated),
    ("stopped while it may still have got new connections", "", Kind::DrainUnacknowledged),
    ("waiting for the node to rejoin the restored swarm", "", Kind::AwaitedAfterRestore),
    ("manager was replaced by a restore", "", Kind::ReplacedByRestore),
    ("the data path's map ", "", Kind::MapFull),
];

/// Reads the error of a task.
pub fn of_task(state: TaskState, error: &str) -> Vec<Condition> {
    if state < TaskState::Assigned && !error.is_empty() {
        return Vec::from([read(UNPLACED, error)]);
    }
    of_parts(error)
}

/// Removes a health check's output from an error that a problem or a decision quotes as text.
pub fn without_probe_output(error: &str) -> String {
    Condition::join(
        of_parts(error)
            .iter()
            .filter(|it| it.kind != Kind::ProbeOutput),
    )
}

pub(super) fn of_parts(text: &str) -> Vec<Condition> {
    let parts = text.split(SEPARATOR).filter(|it| !it.is_empty());
    parts.map(of_part).collect()
}

pub(super) fn of_part(text: &str) -> Condition {
    read(PARTS, text)
}

fn read(rows: &[Row], text: &str) -> Condition {
    let found = rows.iter().find_map(|(start, inner, kind)| {
        let rest = text.strip_prefix(start)?;
        rest.contains(inner).then_some((*kind, rest))
    });
    let (kind, rest) = found.unwrap_or_default();
    let condition = Condition::new(kind, text);
    let subject = rest.split([' ', ',']).next().unwrap_or_default();
    if kind == Kind::NoImage {
        condition.about(subject).caused_by(Culprit::Image)
    } else if [
        Kind::WithoutData,
        Kind::LogLinesDropping,
        Kind::LogLinesDropped,
    ]
    .contains(&kind)
    {
        condition.about(subject)
    } else {
        condition
    }
}

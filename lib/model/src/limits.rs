//! The limits of requests and of the model, which the manual states. They are far above real
//! use, and keep one request from taking a manager's memory or time. Stored objects may exceed
//! them, because earlier releases had none.

use alloc::{format, string::String, vec::Vec};

use crate::{
    store::size_of,
    time::Timestamp,
    types::{AddressHolder, Condition, ServiceSpec},
};

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Replicas of a service, and concurrent tasks and completions of a job.
pub const MAX_REPLICAS: u64 = 100_000;
/// Bytes of a service's specification without its published ports.
pub const MAX_SERVICE_BYTES: usize = MIB;
/// Bytes of all tasks of a service. Each has a copy of the specification.
pub const MAX_TASKS_BYTES: usize = 512 * MIB;
/// A secret has fewer bytes than this, as in Docker.
pub const MAX_SECRET_BYTES: usize = 500 * KIB;
/// Size of what one `secret update` writes: two versions, and the services that use them. It is one
/// Raft entry, which must fit into a message between managers.
pub const MAX_ROTATION_BYTES: usize = 6 * MIB;
/// Bytes of the specification of a node, a network or the cluster, and of the labels of a secret or
/// config.
pub const MAX_OBJECT_BYTES: usize = 256 * KIB;
/// Environment variables of a service.
pub const MAX_ENV: usize = 10_000;
/// Constraints, platforms, generic resources, mounts, secrets or configs of a service, and default
/// address pools.
pub const MAX_ITEMS: usize = 1000;
/// Networks of a service.
pub const MAX_NETWORKS: usize = 256;
/// Bytes of the names and addresses of a node's standalone containers on attachable networks.
pub const MAX_ATTACHED_BYTES: usize = MIB;
/// Placement preferences of a service.
pub const MAX_PREFERENCES: usize = 64;
/// Ended tasks that a slot keeps.
pub const MAX_TASK_HISTORY: u64 = 10_000;
/// Bans of a swarm, and of a host. Every snapshot has all of the swarm's.
pub const MAX_BANS: usize = 200_000;
/// Users of a swarm.
pub const MAX_USERS: usize = 1000;
/// The time until a user expires. Their root lasts twice as long.
pub const MAX_USER_LIFETIME: core::time::Duration = core::time::Duration::from_hours(3650 * 24);
/// Replicas that the role `release` may ask for, unless the service has more already.
pub const MAX_RELEASED_REPLICAS: u64 = 100;

/// Bytes of the JSON body of a request.
pub const MAX_BODY_BYTES: usize = 8 * MIB;
/// Values in it. Each takes up to some hundred bytes once it is parsed, and a published port
/// has six.
pub const MAX_JSON_VALUES: usize = 400_000;
/// Nesting of its arrays and objects.
pub const MAX_JSON_DEPTH: usize = 100;

/// Bytes of the text of an error. gRPC sends it in a header, which may have 16 KiB, with up to
/// three characters for a byte.
pub const MAX_ERROR_BYTES: usize = 4 * KIB;

/// How many tasks of this specification a service may have.
pub fn max_tasks(spec: &ServiceSpec) -> u64 {
    // A task has the ports twice: as they were asked for, and as they were allocated.
    let task = size_of(spec) + size_of(&spec.endpoint);
    MAX_REPLICAS.min((MAX_TASKS_BYTES / task) as u64)
}

/// The highest epoch or cycle that a node may report, unless the leader knows it. Both count the
/// milliseconds of a leader's clock, and a restored swarm learns of later ones from its nodes.
pub const fn highest_plausible_epoch(now: Timestamp) -> u64 {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    now.0 / 1_000_000 + DAY_MS
}

/// Whether a leader or a successor can have begun this epoch of an ingress address. The record's
/// own may be ahead of the clock, and each takeover without a leader adds one to it.
pub fn is_plausible_claim(record: &AddressHolder, epoch: u64, now: Timestamp) -> bool {
    const TAKEOVERS: u64 = 64;
    epoch <= highest_plausible_epoch(now).max(record.epoch.saturating_add(TAKEOVERS))
}

/// Whether an epoch or cycle is far beyond any clock. A leader of 0.5.0 stored what nodes reported.
pub const fn is_forged_epoch(epoch: u64) -> bool {
    epoch > u64::MAX / 2
}

/// Shortens the text of an error to [`MAX_ERROR_BYTES`]. The middle goes, because errors begin with
/// the operation, quote the input, and end with the cause.
pub fn shorten(text: &mut String) {
    const GAP: &str = " [...] ";
    const KEPT: usize = (MAX_ERROR_BYTES - GAP.len()) / 2;
    if text.len() > MAX_ERROR_BYTES {
        let head = &text[..text.floor_char_boundary(KEPT)];
        let tail = &text[text.ceil_char_boundary(text.len() - KEPT)..];
        *text = format!("{head}{GAP}{tail}");
    }
}

/// Shortens a text that a node reports, and replaces the control characters that a terminal would
/// act on. Docker's client prints them as they are.
pub fn sanitize(text: &mut String) {
    let is_unsafe = |it: char| it.is_control() && !matches!(it, '\n' | '\t');
    if text.contains(is_unsafe) {
        *text = text.replace(is_unsafe, " ");
    }
    shorten(text);
}

/// Limits the number and the size of the conditions that an agent reports.
pub fn shorten_conditions(all: &mut Vec<Condition>) {
    const MAX_CONDITIONS: usize = 16;
    all.truncate(MAX_CONDITIONS);
    let mut bytes = 0;
    all.retain_mut(|it| {
        sanitize(&mut it.text);
        sanitize(&mut it.subject);
        bytes += it.text.len() + it.subject.len();
        bytes <= 2 * MAX_ERROR_BYTES
    });
}

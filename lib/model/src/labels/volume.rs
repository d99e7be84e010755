//! The labels that say what becomes of a service's local volumes. The swarm's own labels are the
//! defaults.
//!
//! | label | effect |
//! |---|---|
//! | `swarm.volume.policy=auto` | the default: data that exists once moves with its tasks, or they wait for it |
//! | `swarm.volume.policy=keep` | tasks run only where their data is |
//! | `swarm.volume.policy=move` | the same, and a drain moves the data |
//! | `swarm.volume.policy=cache` | tasks are placed without regard to their volumes |
//! | `swarm.volume.policy=none` | tasks prefer the node with their data, and start without it elsewhere |
//! | `swarm.volume.writers=many` | all instances of the service may write to one copy; it has no default |
//! | `swarm.volume.writers=one` | all other writers wait |
//! | `swarm.volume.max-downtime=2m` | a move that keeps the tasks stopped for longer is aborted |
//! | `swarm.volume.standby=@hourly` | another node keeps a copy; it has no default |
//! | `swarm.volume.max-freeze=2s` | a copy that would freeze the tasks for longer is skipped |

use alloc::string::String;
use core::time::Duration;

use swarm_go::value::given;

use super::{cron::Schedule, node_wait::duration};
use crate::{
    time::Timestamp,
    types::{Cluster, FeatureLevel, Labels, VolumePolicy},
};

/// The label with a [`VolumePolicy`].
pub const POLICY: &str = "swarm.volume.policy";
/// The feature level of [`VolumePolicy::Auto`]. Below it, the default is `none`.
pub const AUTO_LEVEL: FeatureLevel = FeatureLevel(7);
/// The label that limits the last pass of a move.
pub const MAX_DOWNTIME: &str = "swarm.volume.max-downtime";
/// The label that consents to several writers.
pub const WRITERS: &str = "swarm.volume.writers";
/// The limit without [`MAX_DOWNTIME`].
pub const DEFAULT_MAX_DOWNTIME: Duration = Duration::from_mins(1);
/// The label with the schedule of a standby copy.
pub const STANDBY: &str = "swarm.volume.standby";
/// The label that limits the freeze for such a copy.
pub const MAX_FREEZE: &str = "swarm.volume.max-freeze";
/// The limit without [`MAX_FREEZE`].
pub const DEFAULT_MAX_FREEZE: Duration = Duration::from_secs(5);

/// The value of a label cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLabel {
    /// Of [`POLICY`].
    #[error("label {POLICY}: {0:?} is not one of auto, keep, move, cache and none")]
    Policy(String),
    /// Of [`WRITERS`].
    #[error("label {WRITERS}: {0:?} is neither one nor many")]
    Writers(String),
    /// Of [`MAX_DOWNTIME`].
    #[error("label {MAX_DOWNTIME}: {0:?} is not a duration like 90s, 10m or 24h")]
    MaxDowntime(String),
    /// A bad value of [`STANDBY`], with the reason.
    #[error("label {STANDBY}: {0:?} is not a schedule like \"*/5 * * * *\" or @hourly: {1}")]
    Standby(String, String),
    /// A bad value of [`MAX_FREEZE`].
    #[error("label {MAX_FREEZE}: {0:?} is not a duration above zero like 500ms or 5s")]
    MaxFreeze(String),
}

fn parse_policy(value: &str) -> Option<VolumePolicy> {
    let all = [
        VolumePolicy::Auto,
        VolumePolicy::Keep,
        VolumePolicy::Move,
        VolumePolicy::Cache,
    ];
    let named = all.into_iter().find(|policy| policy.name() == value);
    named.or_else(|| (value == "none").then_some(VolumePolicy::Prefer))
}

/// Checks the labels of a service or of the swarm.
pub fn check(labels: &Labels) -> Result<(), InvalidLabel> {
    if let Some(value) = labels.get(POLICY).filter(|it| parse_policy(it).is_none()) {
        return Err(InvalidLabel::Policy(value.clone()));
    }
    if let Some(value) = labels
        .get(WRITERS)
        .filter(|_| has_many_writers(labels).is_none())
    {
        return Err(InvalidLabel::Writers(value.clone()));
    }
    standby(labels)?;
    let limit = labels.get(MAX_FREEZE).and_then(|it| given(it));
    if let Some(value) = limit.filter(|it| duration(it).is_none_or(|it| it.is_zero())) {
        return Err(InvalidLabel::MaxFreeze(value.into()));
    }
    match labels
        .get(MAX_DOWNTIME)
        .filter(|it| given(it).is_some() && duration(it).is_none())
    {
        Some(value) => Err(InvalidLabel::MaxDowntime(value.clone())),
        None => Ok(()),
    }
}

fn value<'a>(name: &str, labels: &'a Labels, swarm: Option<&'a Cluster>) -> Option<&'a str> {
    let default = || swarm?.spec.annotations.labels.get(name);
    let own = labels.get(name).filter(|it| given(it).is_some());
    own.or_else(default).map(String::as_str)
}

/// The policy of a service with these labels.
pub fn policy(labels: &Labels, swarm: Option<&Cluster>) -> VolumePolicy {
    let policy = value(POLICY, labels, swarm).and_then(parse_policy);
    let has_auto = swarm.is_none_or(|swarm| swarm.feature_level >= AUTO_LEVEL);
    let policy = policy.unwrap_or(VolumePolicy::Auto);

    if policy == VolumePolicy::Auto && !has_auto {
        return VolumePolicy::Prefer;
    }
    policy
}

/// The consent to several writers, if the service has the label [`WRITERS`].
pub fn has_many_writers(labels: &Labels) -> Option<bool> {
    match labels.get(WRITERS)?.as_str() {
        "many" => Some(true),
        "one" => Some(false),
        _ => None,
    }
}

/// How long a move may keep the tasks of a service stopped, if a label says so.
pub fn max_downtime(labels: &Labels, swarm: Option<&Cluster>) -> Option<Duration> {
    value(MAX_DOWNTIME, labels, swarm).and_then(duration)
}

/// The schedule of a service's standby copies.
pub fn standby(labels: &Labels) -> Result<Option<Schedule>, InvalidLabel> {
    let read = |text: &str| {
        copy_schedule(text).map_err(|reason| InvalidLabel::Standby(text.into(), reason))
    };
    let text = labels.get(STANDBY).and_then(|it| given(it));
    text.map(read).transpose()
}

/// Reads the schedule of standby copies or of backups.
pub(super) fn copy_schedule(text: &str) -> Result<Schedule, String> {
    /// Any instant will do.
    const SAMPLE: Timestamp = Timestamp(1_800_000_000_000_000_000);
    let schedule = Schedule::parse(text)?;
    let first = schedule.after(SAMPLE);
    match first.zip(first.and_then(|it| schedule.after(it))) {
        Some((first, second)) if second.since(first) >= Duration::from_mins(1) => Ok(schedule),
        Some(_) => Err("a copy is made at most once a minute".into()),
        None => Err("that day never comes".into()),
    }
}

/// The longest freeze of a service's tasks for a standby copy or a backup.
pub fn max_freeze(labels: &Labels, swarm: Option<&Cluster>) -> Duration {
    let limit = value(MAX_FREEZE, labels, swarm).and_then(duration);
    limit.unwrap_or(DEFAULT_MAX_FREEZE)
}

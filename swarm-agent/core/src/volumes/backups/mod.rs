//! An agent's decisions about off-site backups: the snapshots that expire, those of a restore, and
//! whether restic still works. `incarnations` says which snapshots are this swarm's.

mod incarnations;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::{cmp::Reverse, time::Duration};

use swarm_model::{
    labels::{backup::Retention, cron::show},
    time::Timestamp,
    types::{RestoreOrder, Snapshot},
};

pub use self::incarnations::{Origin, origin};

/// Every snapshot stays this long, so that a run after a mistake removes no earlier one of that day.
const KEPT_IN_ANY_CASE: Duration = Duration::from_hours(24);
const SECOND: Duration = Duration::from_secs(1);

/// The snapshots of some volumes, by name.
pub type Listings = BTreeMap<String, Vec<Snapshot>>;

/// The snapshot that a volume has of the same freeze. Both must name the same group, so no node can
/// draw a volume into a group of its own making.
fn partner<'l>(all: &'l Listings, name: &str, of: &Snapshot) -> Option<&'l Snapshot> {
    let mut own = all.get(name)?.iter();
    own.rfind(|it| it.run == of.run && it.group == of.group && it.time == of.time && !it.is_partial)
}

/// The time that `backup ls` shows for a snapshot: the next whole second.
fn listed_time(snapshot: &Snapshot) -> String {
    show(snapshot.time + SECOND)
}

/// Whether `--at` is the listed time of a snapshot, so that the operator has chosen this very one.
fn is_named(snapshot: &Snapshot, at: Option<Timestamp>) -> bool {
    at.is_some_and(|at| (snapshot.time..=snapshot.time + SECOND).contains(&at))
}

/// The identifiers of the snapshots of one listing that are to be removed. A run that broke off has
/// saved only some volumes of its group, or some files. Such snapshots displace no whole ones.
pub fn expired(
    name: &str,
    all: &Listings,
    (keep, protected): (Retention, &[String]),
    now: Timestamp,
) -> Vec<String> {
    let mut own: Vec<&Snapshot> = all.get(name).into_iter().flatten().collect();
    own.retain(|it| it.time <= now);
    own.sort_by_key(|it| Reverse(it.time));
    let is_whole = |it: &&Snapshot| {
        let mut listed = it.group.iter().filter(|name| all.contains_key(*name));
        !it.is_partial && listed.all(|name| partner(all, name, it).is_some())
    };
    let whole: Vec<&Snapshot> = own.iter().copied().filter(is_whole).collect();
    let kept: BTreeSet<&String> = (retained(&own, keep).chain(retained(&whole, keep)))
        .chain(protected)
        .collect();
    let old = own
        .iter()
        .filter(|it| now.since(it.time) > KEPT_IN_ANY_CASE);
    old.filter(|it| !kept.contains(&it.id))
        .map(|it| it.id.clone())
        .collect()
}

/// The last snapshot of each period that a retention keeps. The newest comes first in `snapshots`.
fn retained<'s>(snapshots: &[&'s Snapshot], keep: Retention) -> impl Iterator<Item = &'s String> {
    let counts = [keep.hours, keep.days, keep.weeks, keep.months, keep.years];
    counts
        .into_iter()
        .enumerate()
        .flat_map(move |(unit, count)| {
            let periods = snapshots.chunk_by(move |a, b| {
                Retention::periods(a.time)[unit] == Retention::periods(b.time)[unit]
            });
            periods.take(count as usize).map(|it| &it[0].id)
        })
}

/// The next step of the search for the snapshots of a restore.
#[derive(Debug, PartialEq, Eq)]
pub enum Search {
    /// List the snapshots of this volume too.
    List(String),
    Found(Vec<Snapshot>),
    Failed(String),
}

/// Chooses the latest snapshot that is old enough. In place, its whole group must have that freeze.
/// A partial snapshot is restored only if the request names it, and only into a new volume.
pub fn search(request: &RestoreOrder, all: &Listings) -> Search {
    let name = &request.volume;
    let Some(own) = all.get(name) else {
        return Search::List(name.clone());
    };
    let mut fitting: Vec<&Snapshot> = own.iter().collect();
    fitting.retain(|it| request.at.is_none_or(|at| it.time <= at));
    fitting.sort_by_key(|it| Reverse(it.time));
    for snapshot in &fitting {
        if snapshot.is_partial && !is_named(snapshot, request.at) {
            continue;
        }
        if !request.new_name.is_empty() {
            return Search::Found(Vec::from([(*snapshot).clone()]));
        }
        if snapshot.is_partial {
            return Search::Failed(incomplete(snapshot));
        }
        if let Some(member) = snapshot.group.iter().find(|it| !all.contains_key(*it)) {
            return Search::List(member.clone());
        }
        let members = snapshot
            .group
            .iter()
            .map(|it| partner(all, it, snapshot).cloned());
        if let Some(group) = members.collect::<Option<Vec<_>>>()
            && snapshot.group.contains(name)
        {
            return Search::Found(group);
        }
    }

    if let Some(latest) = fitting.first()
        && fitting.iter().all(|snapshot| snapshot.is_partial)
    {
        return Search::Failed(incomplete(latest));
    }
    Search::Failed(match own.iter().map(|it| it.time).min() {
        None => format!("the store has no snapshot of volume {name}"),
        Some(oldest) if fitting.is_empty() => {
            format!(
                "the oldest snapshot of volume {name} is from {}",
                show(oldest)
            )
        }
        Some(_) => format!(
            "no snapshot of volume {name} is complete for its group: --as with a new name restores it alone"
        ),
    })
}

fn incomplete(snapshot: &Snapshot) -> String {
    let (name, time) = (&snapshot.volume, listed_time(snapshot));
    format!(
        "the snapshot of volume {name} is incomplete: `volume restore --at {time} --as NEW {name}` restores the files that it has"
    )
}

/// The latest whole snapshot of the state up to a time. The oldest comes first in `snapshots`.
pub fn search_state(snapshots: &[Snapshot], at: Option<Timestamp>) -> Result<&Snapshot, String> {
    let mut whole = snapshots.iter().filter(|snapshot| !snapshot.is_partial);
    let oldest = whole.clone().next();
    let oldest = oldest.ok_or("the store has no backup yet")?;

    whole
        .rfind(|snapshot| at.is_none_or(|at| snapshot.time <= at))
        .ok_or_else(|| format!("the oldest backup is from {}", listed_time(oldest)))
}

/// Stops a restore while snapshots are unreadable, because one of them may be later than the one
/// that the search has `found`. A request that names that one goes on.
pub fn check_readable(
    unreadable: &[String],
    found: Option<&Snapshot>,
    at: Option<Timestamp>,
) -> Result<(), String> {
    if unreadable.is_empty() || found.is_some_and(|snapshot| is_named(snapshot, at)) {
        return Ok(());
    }

    let remedy = found.map_or_else(
        || "no readable snapshot fits".into(),
        |snapshot| {
            let time = listed_time(snapshot);
            format!("to restore the last readable one, repeat the command with `--at {time}`")
        },
    );
    Err(format!(
        "the store's file {} is unreadable, and may be the latest snapshot: {remedy}",
        unreadable.join(", ")
    ))
}

/// Refuses a download with fewer bytes than the volume had. The tag of a partial snapshot is
/// missing if its agent was killed, or was of release 0.6.0.
pub fn check_download(snapshot: &Snapshot, bytes: u64) -> Result<(), String> {
    if snapshot.is_partial || bytes >= snapshot.bytes {
        return Ok(());
    }

    let (name, time, saved) = (&snapshot.volume, listed_time(snapshot), snapshot.bytes);
    Err(format!(
        "the snapshot of {time} is incomplete: it has {bytes} of {saved} bytes. `backup ls {name}` lists earlier ones for --at, and plain restic restores the files that it has"
    ))
}

/// The counters of a restic process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// The bytes that it reports as done.
    pub done_bytes: u64,
    /// The bytes that it has read, from files and from the store.
    pub read_bytes: u64,
    /// The time that it has run, or waited for a CPU.
    pub cpu: Duration,
}

/// Notices a restic that waits for its store. It would retry for a quarter of an hour, or wait for
/// ever on a connection that stays open.
#[derive(Debug, Default)]
pub struct Watchdog {
    mark: Work,
    /// The times of the last sign of any work, and of the last rise of [`Work::done_bytes`].
    worked: Duration,
    advanced: Duration,
}

impl Watchdog {
    /// Takes the counters after `elapsed`. Returns the time without work, and that without progress.
    /// Retries of an upload are work, but no progress.
    pub fn observe(&mut self, work: Work, elapsed: Duration) -> [Duration; 2] {
        /// An idle process reads its timers' descriptors, and prints its status.
        const LEAST_BYTES: u64 = 64 << 10;
        const LEAST_CPU: Duration = Duration::from_secs(5);
        let has_advanced = work.done_bytes > self.mark.done_bytes;
        if has_advanced {
            self.advanced = elapsed;
        }
        if has_advanced
            || work.read_bytes.saturating_sub(self.mark.read_bytes) >= LEAST_BYTES
            || work.cpu.saturating_sub(self.mark.cpu) >= LEAST_CPU
        {
            (self.mark, self.worked) = (work, elapsed);
        }
        [self.worked, self.advanced].map(|it| elapsed.saturating_sub(it))
    }
}

#[cfg(test)]
mod tests;

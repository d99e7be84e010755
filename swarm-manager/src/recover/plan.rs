//! Decides which parts of a state are usable, before anything is opened for writing.

use crate::raft::{
    storage::{integrity::IntegrityReport, snapshot::Stored},
    types::LogId,
};

/// Why a repair is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The database itself cannot be read.
    #[error(
        "the database cannot be read, so nothing in it can be repaired. If other managers are alive, remove the state directory and join again"
    )]
    Unreadable,
    /// The repair would lose entries.
    #[error(
        "entry {first} of the log is damaged or missing, and no snapshot holds it. --truncate-corrupt-tail drops the log from there on; confirmed changes in it are lost"
    )]
    NeedsConsent { first: u64 },
    /// The repair would lose a snapshot with data that nothing else contains.
    #[error(
        "no readable snapshot and log fit together. --truncate-corrupt-tail --force-new-cluster goes back to entry {base}; changes confirmed after it are lost"
    )]
    SnapshotLost { base: u64 },
    /// The repair would make a member lose entries that it has confirmed to the others.
    #[error(
        "this manager is one of {managers}: if it lost entries that it has confirmed, the others could lose them too. Remove the state directory and join again; if the others are lost for good, add --force-new-cluster"
    )]
    OthersKnowMore { managers: usize },
    /// Records are damaged that cannot be repaired. A new cluster with one manager replaces them.
    #[error(
        "the member's own records are damaged. Remove the state directory and join again; if the other managers are lost for good, or there are none, add --force-new-cluster"
    )]
    NeedsNewCluster,
    /// The address of this manager is unknown.
    #[error("the address of this manager is not known; give it with --advertise-addr")]
    NoAddress,
}

/// The usable parts of a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The newest readable snapshot.
    pub(crate) base: Option<Stored>,
    /// The first unusable entry after that snapshot. `u64::MAX` if all entries are usable.
    pub(crate) end: u64,
    /// Whether confirmed changes may be lost.
    pub(crate) lossy: bool,
    /// Set if entries are damaged that the snapshot also contains: the log can be purged up to this
    /// entry.
    pub(crate) purge: Option<LogId>,
    /// Whether the vote, the member record or other records of this manager are damaged.
    pub(crate) needs_new_cluster: bool,
}

/// Decides which parts are usable. With `may_truncate` the end of the log may be lost.
pub(crate) fn plan(found: &IntegrityReport, may_truncate: bool) -> Result<Plan, Refusal> {
    if !found.readable {
        return Err(Refusal::Unreadable);
    }
    let intact = found.snapshots.iter().find(|(_, wrong)| wrong.is_none());
    let base = intact.map(|(stored, _)| stored.clone());
    let covered = base.as_ref().map_or(0, Stored::index);
    // Without a snapshot the log begins with entry 0.
    let next = base.as_ref().map_or(0, |stored| stored.index() + 1);
    let reaches = found.log.is_none_or(|(first, _)| first <= next)
        && found.purged.is_none_or(|purged| purged.index < next);
    if !reaches && !may_truncate {
        return Err(Refusal::SnapshotLost { base: covered });
    }
    let behind = found.bad_entries.iter().copied().filter(|bad| *bad >= next);
    let first_bad = behind.min();
    if let Some(first) = first_bad
        && reaches
        && !may_truncate
    {
        return Err(Refusal::NeedsConsent { first });
    }
    let has_covered = found.bad_entries.iter().any(|bad| *bad < next);
    let own_records = found
        .problems
        .iter()
        .any(|problem| problem.what.starts_with("meta/"));
    Ok(Plan {
        end: match first_bad {
            _ if !reaches => next,
            Some(first) => first,
            None => u64::MAX,
        },
        lossy: first_bad.is_some() || !reaches,
        purge: base
            .as_ref()
            .filter(|_| has_covered)
            .and_then(|stored| stored.meta.last_log_id),
        needs_new_cluster: own_records || !reaches,
        base,
    })
}

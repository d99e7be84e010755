//! Feature levels: managers of which releases can be members of one cluster, and what may be
//! written so that all of them read it. Every release whose stored state an earlier one does not
//! read has a level of its own.
//!
//! ```text
//!   a manager joins                    ─► refused if it reads less than the cluster's level
//!   every reply reports its level      ─► once all members read a higher level, the leader raises the cluster's
//!   a write that needs a higher level  ─► refused until then
//! ```
//!
//! `docs/internals/releases.md` says what to do here for a new field, a new kind of object, or a
//! new meaning.

use alloc::format;

use crate::{
    error::{Code, ControlError},
    exposure,
    store::{Change, Object, Store, Transaction},
    time::Timestamp,
    types::{FeatureLevel, NodeState, RELEASES_LEVEL},
};

/// The first release of each level, beginning with level 1. The last one is this release.
const RELEASES: [&str; 7] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0",
];

/// The level of the first release, which reports none.
pub const FIRST: FeatureLevel = FeatureLevel(1);
/// The highest level that this release reads.
pub const CURRENT: FeatureLevel = FeatureLevel(7);
const _: () = assert!(
    CURRENT.0 as usize == RELEASES.len(),
    "one row for each level"
);

/// The state is of a later release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the swarm uses feature level {}, and this version reads no more than {}: install the version that the other managers have",
    level.0, CURRENT.0
)]
pub struct TooNew {
    /// The level of the state.
    pub level: FeatureLevel,
}

/// The level that an object needs: the table to extend for a new kind of object, or for a new
/// meaning of what was there before. New fields and variants of specifications are detected without
/// it. `None` if every release that can be a member reads the object.
const fn needed_by(object: &Object) -> Option<FeatureLevel> {
    match object {
        Object::Bans(_)
        | Object::Cluster(_)
        | Object::File(_)
        | Object::Network(_)
        | Object::Node(_)
        | Object::Service(_)
        | Object::Task(_)
        | Object::User(_)
        | Object::Volume(_) => None,
        Object::Release(_) | Object::Revision(_) => Some(RELEASES_LEVEL),
    }
}

/// Refuses `what` while a node that is up has an agent below a level.
pub fn check_nodes(store: &Store, what: &str, needed: FeatureLevel) -> Result<(), ControlError> {
    let up = store
        .nodes()
        .filter(|node| node.status.state != NodeState::Down);
    let mut descriptions = up.filter_map(|node| node.description.as_ref());
    let Some(older) = descriptions.find(|it| it.feature_level < needed) else {
        return Ok(());
    };
    let (release, name) = (release(needed), &older.hostname);
    let text = format!(
        "{what} cannot be used yet: it needs version {release} on every node, and {name} is older"
    );
    Err(ControlError::new(Code::FailedPrecondition, text))
}

/// Refuses what needs a level on every manager, and on every node that is up.
pub fn check_all(store: &Store, what: &str, needed: FeatureLevel) -> Result<(), ControlError> {
    if of(store) < needed {
        return Err(not_yet(what, needed));
    }
    check_nodes(store, what, needed)
}

/// The level that a manager or agent reports; 0 stands for a release that reports none.
pub fn from_wire(level: u32) -> FeatureLevel {
    FeatureLevel(level).max(FIRST)
}

/// The first release that reads a level. Only of levels up to [`CURRENT`].
pub fn release(level: FeatureLevel) -> &'static str {
    let position = usize::try_from(level.0).unwrap_or(usize::MAX);
    let release = RELEASES.get(position.saturating_sub(1));
    release.copied().unwrap_or("a later one")
}

/// The cluster's level. Before there is a cluster, this release may write what it likes.
pub fn of(store: &Store) -> FeatureLevel {
    store.cluster().map_or(CURRENT, |found| found.feature_level)
}

/// Whether this release reads the state.
pub fn check_state(store: &Store) -> Result<(), TooNew> {
    match of(store) {
        level if level > CURRENT => Err(TooNew { level }),
        _ => Ok(()),
    }
}

/// Whether a manager that reads this level may join.
pub fn check_join(store: &Store, reads: FeatureLevel) -> Result<(), ControlError> {
    let level = of(store);
    if reads >= level {
        return Ok(());
    }
    let release = release(level);
    let text = format!(
        "the managers of this swarm are of version {release} or later, and this one is older: it could not read what they write. Install version {release} on this host and join again"
    );
    Err(ControlError::new(Code::FailedPrecondition, text))
}

/// Whether all members read what a transaction writes, as far as the kinds of objects and their
/// meaning go.
pub fn check_write(store: &Store, transaction: &Transaction) -> Result<(), ControlError> {
    check_objects(of(store), transaction, needed_by)
}

/// Refuses the first object for which `table` has a level above `level`.
fn check_objects(
    level: FeatureLevel,
    transaction: &Transaction,
    table: fn(&Object) -> Option<FeatureLevel>,
) -> Result<(), ControlError> {
    for change in &transaction.changes {
        if let Change::Put { object, .. } = change
            && let Some(needed) = table(object)
            && needed > level
        {
            return Err(not_yet(&format!("this {}", object.id().kind()), needed));
        }
    }
    Ok(())
}

/// Refuses something that members of an earlier release do not know.
pub fn not_yet(what: &str, needed: FeatureLevel) -> ControlError {
    let release = release(needed);
    let text = format!(
        "{what} cannot be used yet: it needs version {release} on every manager, and some managers of this swarm are older"
    );
    ControlError::new(Code::FailedPrecondition, text)
}

/// Raises the cluster's level to the highest one that all `members` support; `None` if that is the
/// current one, or if a member has not reported its level.
pub fn raise(
    store: &Store,
    members: impl IntoIterator<Item = Option<FeatureLevel>>,
    now: Timestamp,
) -> Option<Transaction> {
    let lowest = members.into_iter().min()??;
    let cluster = store.cluster()?;
    let level = lowest.min(CURRENT);
    if level <= cluster.feature_level {
        return None;
    }
    let mut raised = cluster.clone();
    raised.feature_level = level;
    if cluster.feature_level < exposure::LEVEL && level >= exposure::LEVEL {
        raised.encrypts_since = Some(now);
    }
    let transaction = Transaction::new(now);
    Some(transaction.put(Object::Cluster(raised), cluster.meta.version))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixtures::node, types::Network};

    #[test]
    fn an_object_is_refused_until_the_swarm_has_the_level_of_its_row() {
        let table = |object: &Object| matches!(object, Object::Network(_)).then_some(CURRENT);
        let previous = FeatureLevel(CURRENT.0 - 1);
        let known = Transaction::new(Timestamp(1)).create(Object::Node(node("n1")));
        assert_eq!(check_objects(previous, &known, table), Ok(()));

        let new = known.create(Object::Network(Network::default()));
        assert_eq!(
            check_objects(previous, &new, table),
            Err(not_yet("this network", CURRENT))
        );
        assert_eq!(check_objects(CURRENT, &new, table), Ok(()));
    }
}

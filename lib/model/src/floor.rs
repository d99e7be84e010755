//! The floor: the oldest release whose running nodes this one works with. No code serves a manager
//! or an agent below it, so each of them is refused where it makes contact. What an older release
//! has stored is never refused.
//!
//! `docs/internals/releases.md` lists the places that refuse.

use alloc::{borrow::ToOwned as _, format, string::String};

use crate::{
    error::{Code, ControlError},
    feature_level::{self, release},
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{ConditionKind, FeatureLevel, Node},
};

/// The lowest feature level of a running manager or agent.
pub const FLOOR: FeatureLevel = FeatureLevel(6);

/// A host runs a release below the [`FLOOR`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{host} runs {version}: upgrade it to {floor} first, or stop the whole swarm and reboot each host with this version",
    floor = release(FLOOR)
)]
pub struct TooOld {
    host: String,
    version: String,
}

impl TooOld {
    /// The refusal of a host that does not report its level, but behaves as only older releases do.
    pub fn of_unknown_release(host: &str) -> Self {
        Self {
            host: host.to_owned(),
            version: format!("a release before {}", release(FLOOR)),
        }
    }
}

impl From<TooOld> for ControlError {
    fn from(refusal: TooOld) -> Self {
        Self::new(Code::FailedPrecondition, format!("{refusal}"))
    }
}

/// Refuses a host that reports a level below the floor.
pub fn check(host: &str, level: FeatureLevel) -> Result<(), TooOld> {
    if level >= FLOOR {
        return Ok(());
    }
    Err(TooOld {
        host: host.to_owned(),
        version: release(level).to_owned(),
    })
}

/// Whether a node is alive, and gets no session because of its release. Its containers run on, and
/// nothing can stop them.
pub fn is_refused(node: &Node) -> bool {
    node.status.has(ConditionKind::ReleaseTooOld)
}

/// Raises the cluster's level to the floor; `None` if it is there already. Unlike
/// [`feature_level::raise`] this waits for no member, because one that is dead would keep the level
/// below what this release writes. A majority reads the floor, since no other vote counts.
pub fn raise(store: &Store, now: Timestamp) -> Option<Transaction> {
    if feature_level::of(store) >= FLOOR {
        return None;
    }

    let mut cluster = store.cluster()?.clone();
    let version = cluster.meta.version;
    cluster.feature_level = FLOOR;
    Some(Transaction::new(now).put(Object::Cluster(cluster), version))
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;
    use crate::{
        feature_level::CURRENT,
        fixtures::{at, id},
        types::{Cluster, Version},
    };

    #[test]
    fn a_host_below_the_floor_is_refused_with_the_upgrade_step() {
        assert_eq!(check("host2", FLOOR), Ok(()));
        assert_eq!(check("host2", FeatureLevel(CURRENT.0 + 1)), Ok(()));
        assert_eq!(
            check("host2", FeatureLevel(5)).unwrap_err().to_string(),
            "host2 runs 0.5.0: upgrade it to 0.6.0 first, or stop the whole swarm and reboot each host with this version"
        );
    }

    #[test]
    fn every_stored_level_rises_to_the_floor_and_none_falls() {
        assert_eq!(raise(&Store::new(), at(0)), None);

        for level in (1..=CURRENT.0).map(FeatureLevel) {
            let cluster = Cluster {
                id: id("cluster"),
                feature_level: level,
                ..Cluster::default()
            };
            let first = Transaction::new(at(0)).put(Object::Cluster(cluster), Version::default());
            let mut store = Store::new();
            store.apply(1, first).unwrap();

            if let Some(raised) = raise(&store, at(1)) {
                store.apply(2, raised).unwrap();
            }
            assert_eq!(feature_level::of(&store), level.max(FLOOR));
            assert_eq!(raise(&store, at(2)), None);
        }
    }
}

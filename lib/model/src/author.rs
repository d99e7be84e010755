//! Who made a change. The author is stored in the transaction, so that every manager names the same
//! one in its events. A user's name has no colon, so no user can pass for another kind of author.

use alloc::{borrow::ToOwned as _, format, string::String};

use crate::{
    feature_level,
    store::Store,
    types::{FeatureLevel, Node, Role},
};

/// The managers themselves, as in an automatic rollback.
pub const SWARM: &str = "system:swarm";
/// Stored for a request whose client is not known. An empty author stands for [`SWARM`], whose
/// transactions are by far the most.
pub const UNKNOWN: &str = "?";
/// From this level on, a transaction without an author is the managers' own.
const AUTHORS: FeatureLevel = FeatureLevel(4);

/// The author of a request that the manager `via` has taken from the client `name`. A uid means
/// something only on its host.
pub fn of_request(name: Option<&str>, via: Option<&Node>) -> String {
    let host = via.and_then(|node| node.description.as_ref());
    match (name.filter(|name| !name.is_empty()), host) {
        (None, _) => UNKNOWN.to_owned(),
        (Some(uid), Some(host)) if uid.starts_with("uid:") => format!("{uid}@{}", host.hostname),
        (Some(name), _) => name.to_owned(),
    }
}

/// The author of a join, of whom only the token is known.
pub fn of_join(role: Role) -> &'static str {
    match role {
        Role::Worker => "token:worker",
        Role::Manager => "token:manager",
    }
}

/// The author to show for a transaction that is about to be applied to `store`. A log from before
/// 0.4.0 has no authors.
pub fn shown(stored: &str, store: &Store) -> Option<String> {
    match stored {
        UNKNOWN => None,
        "" => (feature_level::of(store) >= AUTHORS).then(|| SWARM.to_owned()),
        name => Some(name.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixtures::node, store::Object, types::Cluster};

    #[test]
    fn a_change_is_the_swarms_only_if_every_manager_would_have_named_its_user() {
        let via = node("n1");
        let requests = [Some("jo"), Some("uid:0"), None].map(|it| of_request(it, Some(&via)));
        for (level, own) in [(3, None), (4, Some(SWARM))] {
            let mut store = Store::new();
            store.restore(Object::Cluster(Cluster {
                feature_level: FeatureLevel(level),
                ..Cluster::default()
            }));
            assert_eq!(shown("", &store).as_deref(), own);
            assert_eq!(
                requests.each_ref().map(|stored| shown(stored, &store)),
                [Some("jo".to_owned()), Some("uid:0@n1".to_owned()), None]
            );
        }
    }
}

//! `ban add` and `ban rm` for the whole swarm, and the nodes that do not enforce them.

use alloc::vec::Vec;

use swarm_model::{
    bans::{self, unenforced_bans},
    error::ControlError,
    feature_level,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{BanChange, BanOutcome, Condition, Node},
};

/// Changes the swarm's bans. A long change is decided as a whole to check it, and then committed in
/// the parts of [`bans::split`].
pub fn change_bans(
    store: &Store,
    change: &BanChange,
    now: Timestamp,
) -> Result<(BanOutcome, Transaction), ControlError> {
    let mut warning = None;
    if let BanChange::Add { ranges, .. } = change {
        if feature_level::of(store) < feature_level::BANS {
            return Err(feature_level::not_yet("a ban", feature_level::BANS));
        }
        bans::check_addresses(ranges, store.nodes().flat_map(bans::owned_addresses))?;
        bans::check_gateway(ranges, store.ingress_network())?;
        warning = unenforced_bans(store.nodes());
    }
    let (shards, outcome) = bans::change(&store.bans().collect::<Vec<_>>(), change, now)?;
    let mut transaction = Transaction::new(now);
    for shard in shards {
        let version = shard.meta.version;
        transaction = transaction.put(Object::Bans(shard), version);
    }
    Ok((BanOutcome { warning, ..outcome }, transaction))
}

/// The node with a warning in the text of its status, if there are bans that it does not enforce.
pub fn with_unenforced_bans(store: &Store, mut node: Node, now: Timestamp) -> Node {
    if let Some(warning) = unenforced_bans([&node])
        && bans::in_force(store.bans(), now).next().is_some()
    {
        node.status.add_conditions([Condition::other(warning)]);
    }
    node
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use alloc::vec;

    use swarm_model::{assignments::Assignment, types::FeatureLevel};

    use super::*;
    use crate::{
        dispatch::{Cursor, Feed},
        fixtures::id,
        testing::Cluster as World,
    };

    fn ban(world: &mut World, range: &str) -> Result<Option<String>, String> {
        let change = BanChange::Add {
            ranges: vec![range.parse().unwrap()],
            duration: None,
        };
        let changed = change_bans(&world.store, &change, world.now);
        let (outcome, transaction) = changed.map_err(|error| error.message)?;
        world.commit(transaction);
        Ok(outcome.warning)
    }

    #[test]
    fn a_ban_of_a_node_is_refused_and_older_releases_are_named() {
        let mut world = World::new(&["n1", "n2"]);
        let mut node = world.store.node(&id("n2")).unwrap().clone();
        node.status.data_path_addr = "198.51.100.2".parse().ok();
        node.description.as_mut().unwrap().feature_level = FeatureLevel(3);
        let stored = Object::Node(node.clone());
        world.commit(Transaction::new(world.now).put(stored, node.meta.version));
        node.status.set_conditions([]);
        let shown = |world: &World| with_unenforced_bans(&world.store, node.clone(), world.now);

        let refusal = "cannot ban 198.51.100.0/24: it covers 198.51.100.2, an address of node n2";
        assert_eq!(ban(&mut world, "198.51.100.0/24"), Err(refusal.into()));
        assert_eq!(shown(&world).status.message, "");
        let warning = "bans are not enforced on n2: that needs version 0.4.0 of the agent";
        assert_eq!(ban(&mut world, "203.0.113.9"), Ok(Some(warning.into())));
        assert_eq!(shown(&world).status.message, warning);

        let mut cluster = world.store.cluster().unwrap().clone();
        let version = cluster.meta.version;
        cluster.feature_level = FeatureLevel(3);
        world.commit(Transaction::new(world.now).put(Object::Cluster(cluster), version));
        let refusal = ban(&mut world, "203.0.113.10").unwrap_err();
        assert!(refusal.contains("0.4.0 on every manager"), "{refusal}");
    }

    #[test]
    fn the_gateway_of_the_ingress_network_is_no_client() {
        let mut world = World::new(&["n1"]);
        world.run();
        let refusal = ban(&mut world, "10.255.0.1").unwrap_err();
        assert!(
            refusal.contains("the gateway of the ingress network"),
            "{refusal}"
        );
        assert_eq!(ban(&mut world, "10.255.0.0/24"), Ok(None));
    }

    #[test]
    fn a_session_gets_all_shards_once_and_then_those_that_change() {
        let mut world = World::new(&["n1"]);
        let (mut feed, mut cursor) = (Feed::new(Assignment::clone), Cursor::default());
        let mut shards = |world: &World| {
            let before = world.store.index() - 1;
            let delta = feed.next(&world.store, &id("n1"), &mut cursor).unwrap();
            assert!(feed.audience(before)(&id("n1")));
            let is_shard = |item: &&Assignment| matches!(item, Assignment::Bans(_));
            delta.upserts.iter().filter(is_shard).count()
        };
        ban(&mut world, "203.0.113.9").unwrap();
        ban(&mut world, "203.0.113.0/24").unwrap();
        assert_eq!(shards(&world), 2);
        ban(&mut world, "2001:db8::/64").unwrap();
        assert_eq!(shards(&world), 1);
    }
}

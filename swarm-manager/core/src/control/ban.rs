//! `ban add` and `ban rm` for the whole swarm.

use alloc::vec::Vec;

use swarm_model::{
    bans,
    error::ControlError,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{BanChange, BanOutcome},
};

/// Changes the swarm's bans. A long change is decided as a whole to check it, and then committed in
/// the parts of [`bans::split`].
pub fn change_bans(
    store: &Store,
    change: &BanChange,
    now: Timestamp,
) -> Result<(BanOutcome, Transaction), ControlError> {
    if let BanChange::Add { ranges, .. } = change {
        bans::check_addresses(ranges, store.nodes().flat_map(bans::owned_addresses))?;
        bans::check_gateway(ranges, store.ingress_network())?;
    }
    let (shards, outcome) = bans::change(&store.bans().collect::<Vec<_>>(), change, now)?;
    let mut transaction = Transaction::new(now);
    for shard in shards {
        let version = shard.meta.version;
        transaction = transaction.put(Object::Bans(shard), version);
    }
    Ok((outcome, transaction))
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use alloc::vec;

    use swarm_model::assignments::Assignment;

    use super::*;
    use crate::{
        dispatch::{Cursor, Feed},
        fixtures::id,
        testing::Cluster as World,
    };

    fn ban(world: &mut World, range: &str) -> Result<(), String> {
        let change = BanChange::Add {
            ranges: vec![range.parse().unwrap()],
            duration: None,
        };
        let changed = change_bans(&world.store, &change, world.now);
        let (_, transaction) = changed.map_err(|error| error.message)?;
        world.commit(transaction);
        Ok(())
    }

    #[test]
    fn a_ban_of_a_node_is_refused() {
        let mut world = World::new(&["n1", "n2"]);
        world.edit_node("n2", |node| {
            node.status.data_path_addr = "198.51.100.2".parse().ok();
        });

        let refusal = "cannot ban 198.51.100.0/24: it covers 198.51.100.2, an address of node n2";
        assert_eq!(ban(&mut world, "198.51.100.0/24"), Err(refusal.into()));
        assert_eq!(ban(&mut world, "203.0.113.9"), Ok(()));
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
        assert_eq!(ban(&mut world, "10.255.0.0/24"), Ok(()));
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

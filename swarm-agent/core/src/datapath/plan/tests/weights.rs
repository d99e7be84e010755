//! Node weights in the Maglev tables.

use swarm_model::types::FeatureLevel;

use super::*;

#[test]
fn every_weighted_task_has_slots_once_all_nodes_fill_tables_by_quotas() {
    for (level, served) in [(FeatureLevel(3), 11), (feature_level::MAGLEV_QUOTAS, 14)] {
        let mut items = Vec::from([
            network('n', 4097, 1, false),
            service(),
            peer('b', [192, 168, 0, 9]),
        ]);
        items.extend((10..24).map(|host| endpoint('n', [10, 0, 1, host], 'b', false)));
        for (_, item) in &mut items {
            if let Assignment::Endpoint(endpoint) = item {
                endpoint.weight = 100 - endpoint.address.to_bits() % 2;
            } else if let Assignment::Peer(peer) = item {
                peer.feature_level = level;
            }
        }
        let tables = plan(&items.into_iter().collect(), &facts()).maglev;
        let backends: BTreeSet<_> = tables.values().flatten().collect();
        assert_eq!(backends.len(), served, "{level:?}");
    }
}

//! Node weights in the Maglev tables.

use super::*;

#[test]
fn every_weighted_task_has_slots() {
    let mut items = Vec::from([
        network('n', 4097, 1, false),
        service(),
        peer('b', [192, 168, 0, 9]),
    ]);
    items.extend((10..24).map(|host| endpoint('n', [10, 0, 1, host], 'b', false)));
    for (_, item) in &mut items {
        if let Assignment::Endpoint(endpoint) = item {
            endpoint.weight = 100 - endpoint.address.to_bits() % 2;
        }
    }

    let tables = plan(&items.into_iter().collect(), &facts()).maglev;
    let backends: BTreeSet<_> = tables.values().flatten().collect();
    assert_eq!(backends.len(), 14);
}

//! The dry run: the leader's choices, made one after the other on counts alone.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

use swarm_model::{
    id::ServiceId,
    requests::{PlannedMove, RebalancePlan, StayingService},
    store::{Draft, Store},
    time::Timestamp,
    types::Service,
};

use super::choice::{self, Replicas, Stay, Totals, World};
use crate::{scheduler::Placements, volumes::hostname};

/// The most moves that a plan lists.
const MAX_MOVES: usize = 1000;
/// Each move compares every node for every service. A plan ends after about this many comparisons,
/// because the store is locked meanwhile.
const MAX_WORK: usize = 1_000_000;

/// The plan for these services.
pub(crate) fn preview(store: &Store, services: &[&Service], now: Timestamp) -> RebalancePlan {
    let draft = Draft::new(store, now);
    let mut stays = BTreeMap::new();
    let mut movable = BTreeMap::new();
    for service in services {
        match Replicas::of(&draft, service) {
            Ok(replicas) => drop(movable.insert(service.id.clone(), replicas)),
            Err(stay) => drop(stays.insert(service.id.clone(), stay)),
        }
    }
    let name = |id: &ServiceId| {
        let service = store.service(id);
        service.map_or_else(String::new, |it| it.spec.annotations.name.clone())
    };
    let moves = simulate(store, &draft, movable, &mut stays);
    let moves = moves.into_iter().map(|it| PlannedMove {
        task: format!("{}.{}", name(&it.service), it.slot),
        from: hostname(&draft, &it.from),
        to: hostname(&draft, &it.to),
        service: it.service,
    });
    let stays = stays.into_iter().map(|(service, stay)| StayingService {
        name: name(&service),
        service,
        reason: stay.reason,
        waits: stay.waits,
    });
    let mut stays: Vec<StayingService> = stays.collect();
    stays.sort_by(|a, b| a.name.cmp(&b.name));
    RebalancePlan {
        moves: moves.collect(),
        stays,
    }
}

fn simulate(
    store: &Store,
    draft: &Draft<'_>,
    mut movable: BTreeMap<ServiceId, Replicas>,
    stays: &mut BTreeMap<ServiceId, Stay>,
) -> Vec<choice::Move> {
    let (mut placements, mut totals) = (Placements::default(), Totals::of(draft));
    for task in store.tasks() {
        placements.account(task);
    }
    for task in store.services().filter_map(choice::leaving) {
        placements.forget(task);
    }
    let work = movable.len().saturating_mul(store.nodes().count());
    let limit = (MAX_WORK / work.max(1)).clamp(1, MAX_MOVES);
    let mut moves: Vec<choice::Move> = Vec::new();
    while moves.len() < limit {
        let world = World {
            draft,
            placements: &placements,
            totals: &totals,
        };
        let best = |replicas: &Replicas| replicas.best_move(world, &|_| false);
        let found: Vec<_> = movable.values().map(best).collect();
        let Some(chosen) = choice::first(found.iter().flatten().cloned()) else {
            let reasons = found.into_iter().filter_map(Result::err);
            let has_moved = |id: &ServiceId| moves.iter().any(|it| it.service == *id);
            let reasons = movable.into_keys().zip(reasons);
            stays.extend(reasons.filter(|(id, _)| !has_moved(id)));
            return moves;
        };
        if let Some((replicas, to)) = movable.get_mut(&chosen.service).zip(draft.node(&chosen.to)) {
            replicas.pretend(&chosen, to, &mut placements);
        }
        totals.add(&chosen.from, -1);
        totals.add(&chosen.to, 1);
        moves.push(chosen);
    }
    let more = Stay::new("it may have more moves than a plan lists", true);
    stays.extend(movable.into_keys().map(|id| (id, more.clone())));
    moves
}

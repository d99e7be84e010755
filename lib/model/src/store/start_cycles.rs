//! Services must not wait for each other in a circle. The rule is frozen, so it reads the names in
//! the label by itself, whatever follows them.

use alloc::{collections::BTreeMap, string::String, vec, vec::Vec};

use super::Conflict;
use crate::types::{Annotations, Cluster, FeatureLevel, START_AFTER_LABEL, Service};

/// Below this level the label has no meaning.
const START_ORDER: FeatureLevel = FeatureLevel(4);

/// Fails if a service with this name and these labels would wait for itself.
pub fn check_start_cycles<'a>(
    cluster: Option<&Cluster>,
    by_name: impl Fn(&str) -> Option<&'a Service>,
    own: &'a Annotations,
) -> Result<(), Conflict> {
    let level = cluster.map(|it| it.feature_level);
    if !own.labels.contains_key(START_AFTER_LABEL) || level.is_some_and(|it| it < START_ORDER) {
        return Ok(());
    }
    let find = |name: String| {
        let stored = by_name(&name).map(|it| &it.spec.annotations);
        Some(own).filter(|own| own.name == name).or(stored)
    };
    // For each service that was reached, the one that waits for it.
    let mut reached: BTreeMap<&str, &str> = BTreeMap::new();
    let mut open = vec![own];
    while let Some(waiting) = open.pop() {
        for next in names(waiting).filter_map(|name| waiting.meanings_of(name).find_map(find)) {
            if next.name == own.name {
                return Err(Conflict::StartCycle(circle(&reached, own, waiting)));
            }
            if !reached.contains_key(next.name.as_str()) {
                reached.insert(&next.name, &waiting.name);
                open.push(next);
            }
        }
    }
    Ok(())
}

fn names(service: &Annotations) -> impl Iterator<Item = &str> {
    let label = service.labels.get(START_AFTER_LABEL);
    let entries = label.into_iter().flat_map(|it| it.split(','));
    entries.filter_map(|entry| Some(entry.trim().split_once(':')?.0))
}

/// The names from `own` by way of `last` to `own`.
fn circle(reached: &BTreeMap<&str, &str>, own: &Annotations, last: &Annotations) -> Vec<String> {
    let before = |name: &&str| reached.get(*name).copied();
    let back = core::iter::successors(Some(last.name.as_str()), before);
    let mut names: Vec<String> = back.map(String::from).collect();
    names.reverse();
    names.push(own.name.clone());
    names
}

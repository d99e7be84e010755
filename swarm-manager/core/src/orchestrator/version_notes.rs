//! The decisions that say which secrets and configs a change of a service has exchanged.

use alloc::{collections::BTreeSet, format, vec::Vec};

use swarm_model::{
    store::Store,
    time::Timestamp,
    types::{Controller, Decision, FileKind, Service, ServiceSpec, StoredFile},
};

/// Records which secrets and configs an update or rollback of a service has exchanged for another
/// version of theirs.
pub(super) fn note_versions(
    store: &Store,
    previous: &ServiceSpec,
    service: &mut Service,
    now: Timestamp,
) {
    let ids: BTreeSet<_> = files(store, previous).map(|it| &it.id).collect();
    let names: BTreeSet<_> = files(store, previous).map(StoredFile::lineage).collect();
    let exchanged = files(store, &service.spec)
        .filter(|it| !ids.contains(&it.id) && names.contains(&it.lineage()));
    let exchanged: BTreeSet<_> = exchanged.map(|it| (it.lineage(), it.retired)).collect();
    let decisions = exchanged.into_iter().map(|(it, old)| decision(it, old));
    for decision in decisions.collect::<Vec<_>>() {
        service.decide(now, decision);
    }
}

/// The secrets and configs of a spec that exist.
fn files<'a>(store: &'a Store, spec: &'a ServiceSpec) -> impl Iterator<Item = &'a StoredFile> {
    let references = spec.task.container.files();
    references.filter_map(move |(kind, it)| store.file(kind, &it.file))
}

pub(crate) fn decision((kind, name): (FileKind, &str), is_retired: bool) -> Decision {
    let (action, which) = if is_retired {
        ("restore", "an earlier")
    } else {
        ("rotate", "the new")
    };
    let message = format!("new tasks get {which} version of a {}", kind.name());
    let detail = format!("{} {name}", kind.name());
    Decision::done(Controller::Versions, action, message).with_detail(detail)
}

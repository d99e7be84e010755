//! The homes of named local volumes: the swarm records which node has a volume's data, and tasks
//! follow it. Four rules hold:
//!
//! 1. **A copy draws one instance of a writing service.** Further ones are placed as Docker places
//!    them, and wait under `keep` and `move`, as a renamed database does under `auto`. No other rule overrides this one.
//! 2. **A slot stays with the copy that it last wrote.** No other service parts the two.
//! 3. **Different services and jobs that name one volume share it**, on its node.
//! 4. **The policy says what happens when that node is unavailable.**
//!
//! `moves` takes the data to another node. What a node does with its copy is in the agent's
//! core.
//!
//! | module | who decides | what |
//! |---|---|---|
//! | `users` | the leader | the services of a volume, and the record of one that existed before |
//! | `failover` | the leader | rule 2: whether a writer elsewhere keeps a copy of its own, or takes the home |
//! | `inherited` | the leader | the anonymous volumes that a database's tasks pass on |
//! | `checkpoints` | the leader | the marks by which a home notices that its disk was put back |
//! | `recheck` | the leader | which copy is the latest after a restore |
//! | `search` | the leader | which node has a volume without a home |
//! | `writers` | the scheduler, the orchestrators | rule 1 |
//! | `auto` | the scheduler, the orchestrators | rule 4 without a label |
//! | `local_data` | the scheduler | the nodes of bind mounts, which have no home |
//! | `shared_storage` | the scheduler, the orchestrators | rule 1 for shares and bind mounts, while an agent is stopped |
//! | `placement` | the scheduler | where a task may run, with rules 3 and 4 |
//! | `hold` | the orchestrators | whether a task stays on its node |
//! | `reports` | the leader | what the nodes' reports change |
//! | `adoption` | the operator, the leader | which other copy becomes the data |

mod adoption;
mod auto;
mod checkpoints;
mod failover;
mod hold;
mod inherited;
mod local_data;
mod placement;
mod recheck;
mod reports;
mod search;
mod shared_storage;
mod users;
mod writers;

use alloc::{
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    id::{NodeId, Random, VolumeId},
    store::Draft,
    time::Timestamp,
    types::{MoveRetry, NodeState, Volume, VolumeData},
};

pub(crate) use adoption::{adopt, install_older_copy, promote};
pub(crate) use auto::{labelled_wait, meets_constraints};
pub(crate) use checkpoints::issue_checkpoints;
pub(crate) use failover::note_placed;
pub(crate) use hold::{Hold, Home, has_replaced_data, hold, home_of, is_at_home};
pub(crate) use inherited::discard_inherited;
pub(crate) use local_data::immovable_data;
pub(crate) use placement::{Place, has_places, places, required_homes, returning};
pub(crate) use recheck::{begin_recheck, conclude_rechecks};
pub(crate) use reports::take_report;
pub(crate) use search::{conclude_searches, is_searched};
pub(crate) use shared_storage::{may_still_write, writes_to_share};
pub(crate) use users::follow_service;
pub(crate) use writers::{instance_nodes, is_exclusive};

fn is_up(draft: &Draft<'_>, node: &NodeId) -> bool {
    (draft.node(node)).is_some_and(|it| it.status.state != NodeState::Down)
}

/// A node as messages name it.
pub(crate) fn hostname(draft: &Draft<'_>, id: &NodeId) -> String {
    let description = draft.node(id).and_then(|node| node.description.as_ref());
    description.map_or_else(|| id.to_string(), |it| it.hostname.clone())
}

/// Epochs follow the clock, so that a swarm that was restored from a backup does not use one again
/// that is on a node's disk.
pub(crate) fn raise_epoch(volume: &mut Volume, now: Timestamp) {
    volume.epoch = volume.epoch.saturating_add(1).max(epoch_at(now));
}

pub(crate) fn epoch_at(time: Timestamp) -> u64 {
    time.0 / 1_000_000
}

/// The volume with other data: what `node` has or makes. Copies of the earlier data are left alone.
pub(crate) fn with_new_home(
    draft: &Draft<'_>,
    before: Volume,
    node: &NodeId,
    rng: &mut dyn Random,
) -> Volume {
    let mut old_copies = before.old_copies.clone();
    old_copies.retain(|copy| copy.is_replaced && copy.node != *node);
    let arriving = before.other_copy(node).map(|it| it.services.clone());
    let mut other_copies = before.other_copies.clone();
    other_copies.retain(|copy| copy.node != *node);
    let mut volume = Volume {
        id: VolumeId::random(rng),
        node: node.clone(),
        hostname: hostname(draft, node),
        data: VolumeData::Expected,
        arrived: 0,
        aborted: 0,
        adopted_at: 0,
        search: Vec::new(),
        moving: None,
        standby: None,
        watch: None,
        promoted: None,
        restored_at: None,
        awaits_restore: false,
        is_outdated: false,
        retry: MoveRetry::default(),
        old_copies,
        other_copies,
        message: String::new(),
        ..before
    };
    // The instances that have the copy already keep it.
    for service in arriving.iter().flatten() {
        writers::seat(&mut volume, service, None);
    }
    let name = volume.name.clone();
    for task in writers::writers_on(draft, node, &name).filter(|it| it.is_wanted()) {
        writers::seat(&mut volume, &task.service_annotations.name, Some(task.slot));
    }
    raise_epoch(&mut volume, draft.now());
    volume
}

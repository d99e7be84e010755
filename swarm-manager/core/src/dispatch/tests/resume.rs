//! Sessions that resume with another manager.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    assignments::{
        Assignment, AssignmentKey, Assignments, Delta, Held, apply, digest_json, key_of,
    },
    id::{NodeId, Random as _},
    store::Store,
    types::{FileKind, TaskState},
};

use super::{lines, live, normalized, published_and_private};
use crate::{
    control,
    dispatch::{Cursor, Feed, assignments_for},
    fixtures::{SeededRandom, id, service_spec},
    testing::Cluster,
};

/// The feed of a manager that starts with this store.
fn manager(store: &Store) -> Feed<Assignment> {
    let mut feed = Feed::new(Assignment::clone).with_digests(digest_json);
    feed.sync(store);
    feed
}

struct Agent {
    node: NodeId,
    set: Assignments,
    held: Held,
    cursor: Cursor<Assignment>,
}

impl Agent {
    fn new(name: &str) -> Self {
        Self {
            node: id(name),
            set: Assignments::new(),
            held: Held::default(),
            cursor: Cursor::default(),
        }
    }

    /// Takes the next delta, which has to lead to what a snapshot has.
    fn update(&mut self, feed: &mut Feed<Assignment>, store: &Store) -> Option<Delta> {
        let delta = feed.next(store, &self.node, &mut self.cursor);
        if let Some(delta) = &delta {
            self.held.note(delta, feed.digest(&self.cursor));
            apply(&mut self.set, delta.clone());
        }
        let fresh = assignments_for(store, &self.node);
        assert_eq!(normalized(&self.set), normalized(&fresh), "{}", self.node);
        delta
    }

    /// Opens a session, and returns its first delta.
    fn connect(&mut self, feed: &mut Feed<Assignment>, store: &Store) -> Delta {
        self.cursor = Cursor::new(self.held.resume());
        self.update(feed, store).unwrap()
    }
}

fn nothing(store: &Store) -> Delta {
    Delta {
        index: store.index(),
        ..Delta::default()
    }
}

fn upserts(delta: &Delta) -> Vec<String> {
    let items = delta.upserts.iter();
    lines(&items.map(|item| (key_of(item), item.clone())).collect())
}

#[test]
fn a_resumed_session_gets_only_what_has_changed_and_loses_the_secrets_of_ended_tasks() {
    let mut cluster = published_and_private();
    let (mut leader, mut follower) = (manager(&cluster.store), manager(&cluster.store));
    let mut agent = Agent::new("n3");
    assert!(agent.connect(&mut leader, &cluster.store).snapshot);
    let unchanged = agent.connect(&mut follower, &cluster.store);
    assert_eq!(unchanged, nothing(&cluster.store));

    let mut spec = service_spec("vault", 1);
    spec.task.container.secrets = [cluster.create_file(FileKind::Secret, "key")].into();
    spec.task.placement.constraints = ["node.hostname==n3".into()].into();
    let service = cluster.create(spec).unwrap();
    cluster.run();
    let started = agent.connect(&mut leader, &cluster.store);
    assert_eq!(upserts(&started), ["file of 3 bytes", "service vault"]);
    assert_eq!((started.upserts.len(), started.removals.len()), (3, 0));
    // Also with a manager that has no logs of that time.
    cluster.create(service_spec("elsewhere", 0)).unwrap();
    let restarted = agent.connect(&mut manager(&cluster.store), &cluster.store);
    assert_eq!(restarted, nothing(&cluster.store));

    follower.sync(&cluster.store);
    let remove = control::remove_service(&cluster.store, &service, cluster.now);
    cluster.commit(remove.unwrap());
    cluster.run();
    let ended = agent.connect(&mut follower, &cluster.store);
    assert!(!ended.snapshot && ended.upserts.is_empty(), "{ended:?}");
    assert!(matches!(
        ended.removals[..],
        [
            AssignmentKey::Task(_),
            AssignmentKey::Service(_),
            AssignmentKey::File(_)
        ]
    ));
}

/// A restore and a forced new cluster use indexes again.
#[test]
fn the_same_index_of_another_history_gets_a_snapshot() {
    let (mut lost, mut restored) = (published_and_private(), published_and_private());
    let mut feed = manager(&restored.store);
    let web = lost.store.service_by_name("web").unwrap().id.clone();
    let task = lost.running(&web)[0].id.clone();
    lost.report(&task, TaskState::Failed, "");
    let mut agents = ["n1", "n3"].map(Agent::new);
    for agent in &mut agents {
        agent.connect(&mut manager(&lost.store), &lost.store);
    }
    let [ahead, level] = &mut agents;
    assert!(ahead.connect(&mut feed, &restored.store).snapshot);
    restored.create_file(FileKind::Config, "other");
    assert_eq!(restored.store.index(), lost.store.index());
    assert!(level.connect(&mut feed, &restored.store).snapshot);
}

#[test]
fn a_delta_without_a_digest_is_followed_by_a_snapshot() {
    let store = published_and_private().store;
    let (mut new, mut old) = (manager(&store), Feed::new(Assignment::clone));
    let mut agent = Agent::new("n1");
    agent.connect(&mut new, &store);
    assert!(agent.connect(&mut old, &store).snapshot);
    assert!(agent.connect(&mut new, &store).snapshot);
    assert_eq!(agent.connect(&mut new, &store), nothing(&store));
}

/// Two histories begin alike and then differ. Agents move between their managers, of which one
/// misses indexes and is restarted. Every update is compared with a snapshot.
#[test]
fn resumed_sessions_lead_to_the_same_set_as_a_snapshot() {
    let names = ["n1", "n2", "n3", "n4"];
    let (mut with_changes, mut snapshots) = (0, 0);
    for seed in 0..8 {
        let mut rng = SeededRandom::new(seed);
        let history = || (Cluster::new(&names), SeededRandom::new(!seed), Vec::new());
        let mut histories = [history(), history()];
        let mut feeds = [0, 1, 0].map(|of| manager(&histories[of].0.store));
        let mut agents = names.map(|name| (Agent::new(name), None));
        for step in 0..80 {
            if step == 50 {
                histories[1].1 = SeededRandom::new(seed + 100);
            }
            for ((cluster, rng, networks), feed) in histories.iter_mut().zip(&mut feeds) {
                live(cluster, rng, networks, step);
                feed.sync(&cluster.store);
            }
            if rng.below(20) == 0 {
                feeds[2] = manager(&histories[0].0.store);
            }
            for (agent, session) in &mut agents {
                let number = session.unwrap_or_else(|| usize::try_from(rng.below(3)).unwrap());
                let (feed, store) = (&mut feeds[number], &histories[number % 2].0.store);
                if rng.below(2) == 0 {
                    *session = None;
                } else if session.replace(number).is_some() {
                    agent.update(feed, store);
                } else {
                    let first = agent.connect(feed, store);
                    snapshots += u32::from(first.snapshot);
                    with_changes += u32::from(!first.snapshot && first != nothing(store));
                }
            }
        }
    }
    assert!(
        with_changes > 100 && snapshots > 100,
        "{with_changes} resumed with changes, {snapshots} snapshots"
    );
}

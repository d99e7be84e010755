//! Sessions, heartbeats and changes of the leader, and that the controllers stop writing when there
//! is nothing left to do.

use alloc::vec::Vec;
use core::time::Duration;

use swarm_model::{
    error::Code,
    id::NodeId,
    store::{Draft, Transaction},
    types::{NodeDescription, NodeState, TaskState, TaskStatus},
};

use super::{Leader, Left, Lost, Report, SessionId};
use crate::{
    control,
    fixtures::{id, port, publish, service_spec},
    testing::Cluster,
};

mod deafness;
mod flapping;
mod heartbeat_period;
mod large_swarm;
mod progress;

const SECOND: Duration = Duration::from_secs(1);

fn session(name: &str) -> SessionId {
    SessionId(name.into())
}

/// Ends a session. Returns whether it was the node's current one.
fn close(cluster: &mut Cluster, node: &str, ended: &str) -> bool {
    let (store, uptime) = (&cluster.store, cluster.uptime);
    cluster
        .leader
        .close_session(store, &id(node), &session(ended), uptime)
}

#[test]
fn a_silent_node_is_down_and_a_registration_brings_it_back() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.silent.push(id("n2"));
    cluster.pass(2 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Ready);
    cluster.pass(SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
    let status = &cluster.store.node(&id::<NodeId>("n2")).unwrap().status;
    assert_eq!(status.message, "heartbeat failure");
    assert!(
        !cluster
            .leader
            .heartbeat(&cluster.store, &id("n2"), &session("n2"), cluster.uptime)
    );
    cluster.register("n2");
    cluster.run();
    assert_eq!(cluster.node_state("n2"), NodeState::Ready);
}

/// The leader may take a node for dead while its registration is being written. The session is
/// there then, but the node is down.
#[test]
fn a_node_that_is_down_must_register_again_although_its_session_lasts() {
    let mut cluster = Cluster::new(&["n1"]);
    let send_heartbeat = |cluster: &mut Cluster| {
        cluster
            .leader
            .heartbeat(&cluster.store, &id("n1"), &session("n1"), cluster.uptime)
    };
    assert!(send_heartbeat(&mut cluster));
    let mut draft = Draft::new(&cluster.store, cluster.now);
    let mut node = cluster.store.node(&id("n1")).unwrap().clone();
    node.status.state = NodeState::Down;
    draft.put_node(node);
    let transaction = draft.into_transaction();
    cluster.commit(transaction);
    assert!(!send_heartbeat(&mut cluster));
}

/// A host without a battery for its clock gets the time from the network after it has started.
#[test]
fn a_clock_that_is_set_takes_no_node_down_and_hides_none_that_is() {
    for step in [-3600, 3600] {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        let service = cluster.create(service_spec("web", 2)).unwrap();
        cluster.run();
        let before = cluster.table(&service);
        cluster.set_clock(step);
        cluster.run();
        assert_eq!(cluster.table(&service), before, "{step} s");
        cluster.silent.push(id("n2"));
        cluster.set_clock(step);
        cluster.pass(3 * SECOND);
        assert_eq!(cluster.node_state("n1"), NodeState::Ready, "{step} s");
        assert_eq!(cluster.node_state("n2"), NodeState::Down, "{step} s");
    }
}

#[test]
fn an_agent_that_never_finishes_its_start_is_given_up_after_two_minutes() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.silent.push(id("n2"));
    for (seconds, state) in [(130, NodeState::Ready), (10, NodeState::Down)] {
        for _ in 0..seconds {
            cluster
                .leader
                .starting(&cluster.store, &id("n2"), cluster.uptime);
            cluster.pass(SECOND);
        }
        assert_eq!(cluster.node_state("n2"), state);
    }
}

/// When an agent restarts, its tasks stay on the node for three heartbeat periods.
#[test]
fn a_closed_session_has_a_grace_period() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let service = cluster.create(service_spec("web", 2)).unwrap();
    cluster.run();
    let before = cluster.table(&service);
    cluster.silent.push(id("n2"));
    assert!(close(&mut cluster, "n2", "n2"));
    cluster.send_report(&id("n2"), &Report::Left(Left::Closed));
    cluster.pass(14 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Disconnected);
    assert_eq!(cluster.table(&service), before);
    cluster.register("n2");
    cluster.run();
    assert_eq!(cluster.table(&service), before);
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Ready);
}

#[test]
fn a_node_that_leaves_the_swarm_is_down_at_once() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    assert!(close(&mut cluster, "n2", "n2"));
    cluster.send_report(&id("n2"), &Report::Left(Left::ForGood));
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
}

#[test]
fn the_end_of_a_replaced_session_changes_nothing() {
    let mut cluster = Cluster::new(&["n1"]);
    assert!(!close(&mut cluster, "n1", "older"));
    let stale = cluster.decide(&id("n1"), &Report::Left(Left::Closed));
    assert_eq!(stale.transaction, Transaction::new(cluster.now));
    assert_eq!(cluster.leader.session(&id("n1")), Some(&session("n1")));
}

#[test]
fn a_removed_node_gets_no_session() {
    let cluster = Cluster::new(&["n1"]);
    let report = Report::Registered {
        session: session("gone"),
        description: NodeDescription::default(),
        addr: None,
        data_path_addr: None,
        relay: None,
    };
    let refused = cluster.decide(&id("gone"), &report);
    assert_eq!(refused.transaction, Transaction::new(cluster.now));
    assert!(matches!(&refused.outcomes[..], [Err(refusal)] if refusal.code == Code::NotFound));
    assert_eq!(cluster.leader.session(&id("gone")), None);
}

/// A new leader has no sessions yet. Nodes are unknown and keep their tasks; those that do not
/// reconnect in time are down.
#[test]
fn after_a_change_of_leader_nodes_are_unknown_until_they_come_back() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let service = cluster.create(service_spec("web", 2)).unwrap();
    cluster.run();
    let before = cluster.table(&service);
    cluster.leader = Leader::new(cluster.uptime, None);
    cluster.silent = [id("n1"), id("n2")].into();
    cluster.settle();
    assert_eq!(cluster.node_state("n1"), NodeState::Unknown);
    let status = &cluster.store.node(&id::<NodeId>("n1")).unwrap().status;
    assert_eq!(
        status.message,
        "Node moved to \"unknown\" state due to leadership change in cluster"
    );
    cluster.pass(2 * SECOND);
    cluster.register("n1");
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.node_state("n1"), NodeState::Ready);
    assert_eq!(cluster.table(&service), before);
    cluster.pass(4 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
    let lost = "2 n2 running/shutdown v1";
    assert!(cluster.table(&service).contains(&lost.into()));
}

/// The leader gets no heartbeats from a node whose session another manager forwards, once that
/// manager is gone. The node opens a session elsewhere.
#[test]
fn a_node_that_lost_its_manager_has_time_to_find_another_one() {
    for returns in [true, false] {
        let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
        let service = cluster.create(service_spec("web", 3)).unwrap();
        cluster.run();
        let before = cluster.table(&service);
        cluster.register_through("n2", Some("n2"));
        cluster.register_through("n3", Some("n2"));
        cluster.silent = [id("n2"), id("n3")].into();
        cluster.pass(SECOND);
        cluster
            .leader
            .note_lost_managers([(id("n2"), Lost::Silent)].into());
        cluster.pass(3 * SECOND);
        assert_eq!(
            cluster.node_state("n2"),
            NodeState::Down,
            "its host is gone"
        );
        assert_eq!(cluster.node_state("n3"), NodeState::Ready);
        if returns {
            cluster.register("n3");
        }
        cluster.pass(2 * SECOND);
        let (state, is_replaced) = if returns {
            (NodeState::Ready, false)
        } else {
            (NodeState::Down, true)
        };
        assert_eq!(cluster.node_state("n3"), state);
        let kept = before.iter().find(|line| line.contains("n3")).unwrap();
        assert_eq!(!cluster.table(&service).contains(kept), is_replaced);
    }
}

/// The next leader knows when the previous one was last in contact, and so when the sessions with
/// it ended.
#[test]
fn the_lost_leaders_host_is_down_as_soon_as_any_other_and_the_rest_stay_ready() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    let service = cluster.create(service_spec("web", 3)).unwrap();
    cluster.run();
    cluster.silent = [id("n1"), id("n2"), id("n3")].into();
    let last_contact = cluster.uptime;
    cluster.pass(SECOND);
    cluster.leader = Leader::new(cluster.uptime, Some(last_contact));
    cluster
        .leader
        .note_lost_managers([(id("n1"), Lost::Silent)].into());
    cluster.register("n2");
    cluster.pass(SECOND);
    for node in ["n1", "n2", "n3"] {
        assert_eq!(cluster.node_state(node), NodeState::Ready, "{node}");
    }
    cluster.pass(SECOND);
    assert_eq!(cluster.node_state("n1"), NodeState::Down);
    assert_eq!(
        cluster.node_state("n3"),
        NodeState::Ready,
        "its agent may still look for a manager"
    );
    cluster.pass(2 * SECOND);
    assert_eq!(cluster.node_state("n3"), NodeState::Down);
    assert_eq!(cluster.node_state("n2"), NodeState::Ready);
    let nodes: Vec<NodeId> = cluster
        .running(&service)
        .iter()
        .map(|task| task.node.clone())
        .collect();
    assert_eq!(nodes, [id("n2"), id("n2"), id("n2")]);
}

/// The leader and the agent beside it were killed. Their host refuses connections, so it is alive,
/// and so are its tasks.
#[test]
fn a_host_that_refuses_connections_has_the_time_of_a_restarting_agent() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.silent = [id("n1"), id("n2")].into();
    let last_contact = cluster.uptime;
    cluster.pass(SECOND);
    cluster.leader = Leader::new(cluster.uptime, Some(last_contact));
    let refused = [(id("n1"), Lost::Refused)];
    cluster.leader.note_lost_managers(refused.into());
    cluster.register("n2");
    // The manager is back before the agent.
    cluster.pass(SECOND);
    cluster.leader.note_lost_managers([].into());
    cluster.pass(12 * SECOND);
    assert_eq!(cluster.node_state("n1"), NodeState::Ready);
    cluster.pass(2 * SECOND);
    assert_eq!(cluster.node_state("n1"), NodeState::Down);
    assert_eq!(cluster.node_state("n2"), NodeState::Ready);
}

/// Agents that return to a new leader are served one after the other.
#[test]
fn no_node_is_down_while_others_return_to_a_new_leader() {
    let names: Vec<alloc::string::String> = (10..30).map(|n| alloc::format!("m{n}x")).collect();
    let names: Vec<&str> = names.iter().map(alloc::string::String::as_str).collect();
    let mut cluster = Cluster::new(&names);
    cluster.silent = names.iter().map(|name| id(name)).collect();
    cluster.leader = Leader::new(cluster.uptime, Some(cluster.uptime));
    for name in &names {
        cluster.pass(SECOND / 2);
        assert_eq!(cluster.node_state(name), NodeState::Ready, "{name}");
        cluster.register(name);
    }
}

/// A closed session shows that the host lives, whoever leads.
#[test]
fn a_restarting_agent_keeps_its_time_when_the_leader_changes() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.silent.push(id("n2"));
    assert!(close(&mut cluster, "n2", "n2"));
    cluster.send_report(&id("n2"), &Report::Left(Left::Closed));
    cluster.leader = Leader::new(cluster.uptime, Some(cluster.uptime));
    cluster.register("n1");
    cluster.pass(14 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Disconnected);
    cluster.pass(2 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
}

/// Heartbeats that arrived while the leader was suspended, or waited for its disk, are read only
/// afterwards.
#[test]
fn a_leader_that_was_paused_marks_no_node_as_down() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    for _ in 0..5 {
        cluster.uptime += 10 * SECOND;
        cluster.settle();
        assert_eq!(cluster.node_state("n2"), NodeState::Ready);
        cluster.run();
    }
    cluster.silent.push(id("n2"));
    cluster.pass(3 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
}

#[test]
fn reports_on_other_nodes_tasks_and_steps_back_are_dropped() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let service = cluster.create(service_spec("web", 1)).unwrap();
    cluster.run();
    let task = cluster.running(&service)[0].clone();
    let statuses = |node: &str, state| {
        let status = TaskStatus {
            state,
            ..TaskStatus::default()
        };
        let report = Report::Tasks([(task.id.clone(), status)].into());
        cluster.decide(&id(node), &report).transaction
    };
    assert!(statuses("n2", TaskState::Failed).is_empty());
    assert!(statuses("n1", TaskState::Ready).is_empty());
    assert_eq!(statuses("n1", TaskState::Failed).changes.len(), 1);
}

/// A transaction that was refused is decided again.
#[test]
fn a_lost_race_is_decided_again() {
    let mut cluster = Cluster::new(&["n1"]);
    let spec = service_spec("web", 2);
    let (service, transaction) =
        control::create_service(&cluster.store, spec, cluster.now, &mut cluster.rng).unwrap();
    cluster.commit(transaction);
    for _ in 0..3 {
        let step = cluster.leader.step(
            &cluster.store,
            cluster.now,
            cluster.uptime,
            &mut cluster.rng,
        );
        assert!(step.transaction.is_some_and(|lost| !lost.is_empty()));
    }
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        ["1 n1 running/running v1", "2 n1 running/running v1"]
    );
}

/// All services are dirty for a new leader. No Raft entry may be larger than a message between
/// managers.
#[test]
fn many_large_services_are_written_in_bounded_transactions() {
    let mut cluster = Cluster::new(&["n1"]);
    for number in 0..100 {
        let mut spec = service_spec(&alloc::format!("web{number}"), 0);
        spec.annotations.labels = [("text".into(), "x".repeat(200_000))].into();
        spec.endpoint = Some(publish(&[port(0, 80)]));
        let now = cluster.now;
        let made = control::create_service(&cluster.store, spec, now, &mut cluster.rng);
        cluster.commit(made.unwrap().1);
    }
    let mut written = 0;
    loop {
        let (store, now, uptime) = (&cluster.store, cluster.now, cluster.uptime);
        let step = cluster.leader.step(store, now, uptime, &mut cluster.rng);
        let Some(transaction) = step.transaction else {
            break;
        };
        let bytes = serde_json::to_vec(&transaction).unwrap().len();
        assert!(bytes < 5 << 20, "{bytes}");
        written += bytes;
        cluster.commit(transaction);
    }
    assert!(written > 16 << 20, "all have got their ports");
}

/// Many tasks come in transactions of bounded size and are all placed.
#[test]
fn a_large_service_is_placed_in_bounded_transactions() {
    let names: Vec<alloc::string::String> = (0..50)
        .map(|number| alloc::format!("m{number:02}x"))
        .collect();
    let names: Vec<&str> = names.iter().map(alloc::string::String::as_str).collect();
    let mut cluster = Cluster::new(&names);
    let service = cluster.create(service_spec("web", 3000)).unwrap();
    cluster.run();
    assert_eq!(cluster.running(&service).len(), 3000);
    for name in names {
        let on_node = cluster.store.tasks_of_node(&id(name)).count();
        assert_eq!(on_node, 60, "{name}");
    }
}

//! Tests of managers that join, move, are demoted and fail, with the real binary: which requests
//! are refused and why, and that failed requests leave no traces.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use swarm_model::{
    error::{Code, ControlError, Reason},
    requests::{ClusterChange, ServiceSelection},
    types::{ClusterSpec, Node, NodeDescription, Reachability, Role},
};
use swarm_proto::{
    client::{ControlClient, DispatcherClient, Hello, ManagerEvent},
    tls,
};

use crate::host::{
    self, Host,
    fixtures::{service, three},
    within,
};

const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.";
const QUORUM: &str = "can't remove member from the raft: this would result in a loss of quorum";

/// Leadership and reachability of the managers, by address.
fn managers(nodes: &[Node]) -> BTreeMap<SocketAddr, (bool, Reachability)> {
    let managers = nodes.iter().filter_map(|node| node.manager.as_ref());
    managers
        .map(|manager| (manager.addr, (manager.leader, manager.reachability)))
        .collect()
}

/// Requests the nodes repeatedly until they are as expected.
async fn until(
    what: &str,
    control: &ControlClient,
    good: impl Fn(&BTreeMap<SocketAddr, (bool, Reachability)>) -> bool,
) {
    host::until(what, async || {
        let nodes = control.nodes().await;
        nodes.is_ok_and(|nodes| good(&managers(&nodes)))
    })
    .await;
}

/// Runs `node promote` or `node demote`. Repeats it if the node was written in between.
async fn set_role(
    control: &ControlClient,
    addr: SocketAddr,
    role: Role,
) -> Result<(), ControlError> {
    loop {
        let nodes = control.nodes().await?;
        let found = nodes.into_iter().find(|node| {
            let manager = node.manager.as_ref();
            manager.is_some_and(|manager| manager.addr == addr)
        });
        let node = found.unwrap();
        let mut spec = node.spec;
        spec.role = role;
        match control
            .update_node(&node.id, node.meta.version, &spec)
            .await
        {
            Err(error) if error.message == "update out of sequence" => {}
            outcome => return outcome.map(drop),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demotion_that_loses_the_quorum_is_refused_but_a_dead_manager_can_be_demoted() {
    let [first, second, third] = three().await;
    let control = first.control();
    let third = third.killed().await;
    // A follower shows the same.
    for asked in [&control, &second.control()] {
        until("the dead manager to be unreachable", asked, |managers| {
            managers[&third.addr].1 == Reachability::Unreachable
                && managers[&first.addr].1 == Reachability::Reachable
                && managers[&second.addr].1 == Reachability::Reachable
        })
        .await;
    }
    let refused = set_role(&control, second.addr, Role::Worker).await;
    let refused = refused.unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (Code::FailedPrecondition, QUORUM)
    );
    set_role(&second.control(), third.addr, Role::Worker)
        .await
        .unwrap();
    until("two managers", &control, |managers| managers.len() == 2).await;

    // The demoted manager restarts. It does not disturb the others, and it gets no responses.
    let third = third.restart().await;
    let alone = within("a response", third.control().nodes())
        .await
        .unwrap_err();
    assert_eq!(alone.message, NO_LEADER);
    assert_eq!(alone.reason, Some(Reason::NoLeader));
    for name in ["one", "two", "three"] {
        control.create_service(&service(name, 0)).await.unwrap();
    }
    until("both managers to be well", &control, |managers| {
        managers.len() == 2
            && managers
                .values()
                .all(|(_, seen)| *seen == Reachability::Reachable)
    })
    .await;

    // With two managers left, the leader can be demoted. It hands over first.
    set_role(&control, first.addr, Role::Worker).await.unwrap();
    let control = second.control();
    until("the other one to lead alone", &control, |managers| {
        managers.len() == 1 && managers[&second.addr] == (true, Reachability::Reachable)
    })
    .await;
    let last = set_role(&control, second.addr, Role::Worker)
        .await
        .unwrap_err();
    assert_eq!(
        last.message,
        "attempting to demote the last manager of the swarm"
    );
    control.create_service(&service("four", 0)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minority_refuses_reads_and_writes_quickly_and_rejoins() {
    let [first, second, third] = three().await;
    second
        .control()
        .create_service(&service("before", 0))
        .await
        .unwrap();
    let (first, second) = (first.killed().await, second.killed().await);
    let control = third.control();
    for attempt in 0..2 {
        let read = control.nodes().await.unwrap_err();
        assert_eq!(read.message, NO_LEADER, "attempt {attempt}");
        let write = control
            .create_service(&service("never", 0))
            .await
            .unwrap_err();
        assert_eq!(write.message, NO_LEADER, "attempt {attempt}");
    }
    let first = first.restart().await;
    let name = |service: &swarm_model::types::Service| service.spec.annotations.name.clone();
    let back = within("a response", async {
        loop {
            if let Ok(services) = control.services(ServiceSelection::ALL).await {
                return services;
            }
        }
    })
    .await;
    assert_eq!(back.iter().map(name).collect::<Vec<_>>(), ["before"]);
    let second = second.restart().await;
    until("three managers again", &second.control(), |managers| {
        managers
            .values()
            .all(|(_, reach)| *reach == Reachability::Reachable)
    })
    .await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_concurrent_inits_one_succeeds() {
    let host = Host::start().await;
    let csr = host.write_key();
    let (one, two) = tokio::join!(
        host.init_with(&csr, ClusterSpec::default()),
        host.init_with(&csr, ClusterSpec::default())
    );
    let refused = match (one, two) {
        (Ok(_), Err(refused)) | (Err(refused), Ok(_)) => refused,
        other => panic!("exactly one must succeed: {other:?}"),
    };
    assert!(
        refused
            .message
            .starts_with("This node is already part of a swarm."),
        "{refused}"
    );
    assert_eq!(host.control().nodes().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_manager_is_refused_and_not_listed() {
    let first = Host::start().await;
    first.init().await;
    let control = first.control();
    let second = Host::start().await;
    let wrong = SocketAddr::new(second.addr.ip(), 2399);
    let refused = second.try_join_managers(&control, &first, wrong).await;
    let refused = refused.unwrap_err();
    let text = "could not connect to prospective new cluster member using its advertised address";
    assert!(refused.message.starts_with(text), "{refused}");
    assert_eq!(refused.code, Code::FailedPrecondition);
    assert_eq!(control.nodes().await.unwrap().len(), 1, "no node joined");
    control
        .create_service(&service("goes-on", 0))
        .await
        .unwrap();

    // If the joining manager cannot listen on its own address, its join fails and the node is
    // removed from the list, too.
    let taken = std::net::TcpListener::bind(second.addr).unwrap();
    let refused = second
        .try_join_managers(&control, &first, second.addr)
        .await;
    assert_eq!(refused.unwrap_err().reason, Some(Reason::CannotListen));
    assert_eq!(control.nodes().await.unwrap().len(), 1, "no node joined");
    drop(taken);

    // Then the join succeeds. A second one is refused because the node is part of a swarm.
    second.join_managers(&control, &first).await;
    let again = second
        .try_join_managers(&control, &first, second.addr)
        .await;
    let again = again.unwrap_err();
    assert!(
        again
            .message
            .starts_with("This node is already part of a swarm."),
        "{again}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn managers_can_join_at_the_same_time() {
    let first = Host::start().await;
    first.init().await;
    let control = first.control();
    let (second, third) = (Host::start().await, Host::start().await);
    tokio::join!(
        second.join_managers(&control, &first),
        third.join_managers(&control, &first)
    );
    until("three managers", &third.control(), |managers| {
        managers.len() == 3
            && managers
                .values()
                .all(|(_, reach)| *reach == Reachability::Reachable)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_restarts_at_a_new_address_is_reached_there() {
    let [first, second, third] = three().await;
    let control = first.control();
    let elsewhere = |host: &Host| {
        let IpAddr::V4(ip) = host.addr.ip() else {
            panic!("hosts of tests have IPv4 addresses")
        };
        let [a, b, c, d] = ip.octets();
        SocketAddr::new(IpAddr::V4(Ipv4Addr::new(a, b + 60, c, d)), 2388)
    };
    // Moves a follower.
    let moved = elsewhere(&third);
    let third = third.move_to(moved).await;
    until("the follower at its new address", &control, |managers| {
        managers.len() == 3 && managers.get(&moved) == Some(&(false, Reachability::Reachable))
    })
    .await;
    // The moved follower's vote is needed once the second manager is killed.
    let second = second.killed().await;
    control
        .create_service(&service("needs-the-moved-one", 0))
        .await
        .unwrap();
    let second = second.restart().await;
    // Moves the leader.
    let moved = elsewhere(&first);
    let first = first.move_to(moved).await;
    until(
        "the former leader at its new address",
        &second.control(),
        |managers| {
            managers.len() == 3
                && managers
                    .get(&moved)
                    .is_some_and(|(_, reach)| *reach == Reachability::Reachable)
        },
    )
    .await;
    let services = first
        .control()
        .services(ServiceSelection::ALL)
        .await
        .unwrap();
    assert_eq!(services.len(), 1);
    third.stop().await;
}

/// All managers that the restarted one knows are gone, and the new ones have no majority without
/// it.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_finds_the_members_that_joined_while_it_was_offline() {
    let [first, second, away] = three().await;
    let away = away.killed().await;
    let (fourth, fifth) = (Host::start().await, Host::start().await);
    for host in [&fourth, &fifth] {
        host.join_managers(&first.control(), &first).await;
    }
    let control = fourth.control();
    for old in [&second, &first] {
        until("the new managers to reply", &control, |managers| {
            let is_reachable = |host: &Host| {
                managers
                    .get(&host.addr)
                    .is_some_and(|(_, reach)| *reach == Reachability::Reachable)
            };
            is_reachable(&fourth) && is_reachable(&fifth)
        })
        .await;
        set_role(&control, old.addr, Role::Worker).await.unwrap();
        until("the old manager to be removed", &control, |managers| {
            !managers.contains_key(&old.addr)
        })
        .await;
    }
    for gone in [first, second] {
        gone.kill().await;
    }
    let away = away.restart().await;
    let (leads, dies) = {
        let nodes = within("the nodes", control.nodes()).await.unwrap();
        if managers(&nodes)[&fourth.addr].0 {
            (fourth, fifth)
        } else {
            (fifth, fourth)
        }
    };
    host::until("the returned manager to follow", async || {
        let status = away.local().status().await.unwrap();
        status.leader_addr == Some(leads.addr)
    })
    .await;
    dies.kill().await;
    let needs_both = leads.control();
    let spec = service("needs-both", 0);
    let made = Box::pin(needs_both.create_service(&spec));
    within("a write", made).await.unwrap();
    assert_eq!(
        away.control()
            .services(ServiceSelection::ALL)
            .await
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_settings_take_effect_without_a_restart() {
    let host = Host::start().await;
    host.init().await;
    let control = host.control();
    let identity = host.join_as(&control, Role::Worker).await;
    let channel = tls::any_manager(host.addr.to_string(), &identity).unwrap();
    let hello = Hello {
        description: NodeDescription {
            feature_level: swarm_model::feature_level::CURRENT,
            ..NodeDescription::default()
        },
        data_path_addr: None,
        resume: None,
    };
    let opened = DispatcherClient::new(channel).open(hello).await;
    let (welcome, _sender, mut receiver) = opened.unwrap();
    assert_eq!(welcome.heartbeat_interval, Duration::from_millis(500));

    let cluster = control.cluster().await.unwrap();
    let mut change = ClusterChange::based_on(&cluster);
    change.spec.heartbeat_period = Duration::from_mins(1);
    change.spec.snapshot_interval = 20;
    control.update_cluster(&change).await.unwrap();
    let period = within("the new period", async {
        loop {
            match receiver.next().await.unwrap() {
                Some(ManagerEvent::HeartbeatChanged(period)) => return period,
                Some(_) => {}
                None => panic!("the session ended"),
            }
        }
    })
    .await;
    assert_eq!(period, Duration::from_secs(6));
    for number in 0..40 {
        let spec = service(&format!("s{number}"), 0);
        control.create_service(&spec).await.unwrap();
    }
    let log = host.stop().await;
    assert!(log.matches("making a snapshot").count() >= 2, "{log}");
}

//! Tests of leader changes with the real binary. A suspended leader is replaced and continues as a
//! follower. A leader that is stopped hands over first. Many reports of agents need only a few
//! writes.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use futures::future::try_join_all;
use swarm_model::{
    assignments::{Assignments, tasks},
    error::ControlError,
    requests::{ServiceSelection, TaskScope},
    types::{NodeDescription, Role, Service, TaskState, TaskStatus},
};
use swarm_proto::{
    client::{AgentEvent, ControlClient, DispatcherClient, Hello, ManagerEvent},
    tls,
};

use crate::host::{
    Host,
    fixtures::{service, slow_heartbeats, three},
    within,
};

/// Creates a service and repeats the request until it is confirmed, as a user does when the result
/// is unknown.
async fn written(control: &ControlClient, name: &str) -> Service {
    within(name, async {
        loop {
            match control.create_service(&service(name, 0)).await {
                Ok(made) => return made,
                Err(error) => {
                    if let Ok(made) = control.service(name).await {
                        return made; // the request took effect despite the error
                    }
                    assert_eq!(error.code, swarm_model::error::Code::Unavailable, "{error}");
                }
            }
        }
    })
    .await
}

async fn names(control: &ControlClient) -> Result<BTreeSet<String>, ControlError> {
    let services = control.services(ServiceSelection::ALL).await?;
    let names = services.into_iter().map(|one| one.spec.annotations.name);
    Ok(names.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_leader_is_replaced_and_continues_as_a_follower() {
    let [first, second, third] = three().await;
    written(&first.control(), "before").await;
    first.signal("STOP").await;
    // The suspended leader responds to these requests when it continues. The responses must not be
    // outdated.
    let asked = tokio::spawn({
        let control = first.control();
        async move { names(&control).await }
    });
    let stale_write = tokio::spawn({
        let control = first.control();
        async move { control.create_service(&service("asleep", 0)).await }
    });
    written(&second.control(), "during").await;
    first.signal("CONT").await;
    let all: BTreeSet<String> = ["before", "during"].map(str::to_owned).into();
    match within("a response of the resumed leader", asked)
        .await
        .unwrap()
    {
        Ok(seen) => assert!(seen.is_superset(&all), "a stale read: {seen:?}"),
        Err(refused) => assert!(!refused.message.is_empty()),
    }
    // A confirmed write must exist, whichever manager confirmed it.
    let confirmed = within("a response", stale_write).await.unwrap().is_ok();
    let seen = within("services", names(&third.control())).await.unwrap();
    assert!(!confirmed || seen.contains("asleep"), "{seen:?}");
    // It is a normal member again.
    written(&first.control(), "after").await;
    let seen = within("services", names(&third.control())).await.unwrap();
    assert!(seen.contains("after") && seen.is_superset(&all), "{seen:?}");
    for host in [first, second, third] {
        host.stop().await;
    }
}

/// Creates services one after the other until `done`, but at least ten. Returns their number, or
/// the first error.
async fn write_until(
    done: &AtomicBool,
    control: ControlClient,
    writer: usize,
) -> Result<usize, ControlError> {
    let mut writes = 0;
    while !done.load(Ordering::Relaxed) || writes < 10 {
        let spec = service(&format!("w{writer}-{writes}"), 0);
        within("a write", control.create_service(&spec)).await?;
        writes += 1;
    }
    Ok(writes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_leader_hands_over_before_it_ends() {
    const WRITERS: usize = 8;
    let [first, second, third] = three().await;
    written(&first.control(), "before").await;
    let stopping = tokio::spawn(first.stop());
    // Every write through another manager succeeds at the first attempt, so no user gets the error
    // that the result is unknown.
    let done = AtomicBool::new(false);
    let (log, written) = tokio::join!(
        async {
            let log = stopping.await.unwrap();
            done.store(true, Ordering::Relaxed);
            log
        },
        try_join_all((0..WRITERS).map(|writer| write_until(&done, second.control(), writer))),
    );
    assert!(log.contains("leadership handed over"), "{log}");
    let written: usize = written.unwrap().into_iter().sum();
    let seen = within("services", names(&third.control())).await.unwrap();
    assert_eq!(seen.len(), written + 1);

    // With two managers left, the new leader needs the vote of the one that is stopping.
    let (leader, other) = leader_of(second, third).await;
    let stopping = tokio::spawn(leader.stop());
    let log = within("the end of the leader", stopping).await.unwrap();
    assert!(log.contains("leadership handed over"), "{log}");
    other.kill().await;
}

/// Of two managers, returns the leader first and the other one second.
async fn leader_of(one: Host, other: Host) -> (Host, Host) {
    let nodes = within("nodes", one.control().nodes()).await.unwrap();
    let managers = nodes.iter().filter_map(|node| node.manager.as_ref());
    let leads = managers
        .into_iter()
        .find(|manager| manager.leader)
        .unwrap_or_else(|| panic!("no leader: {nodes:?}"));
    if leads.addr == one.addr {
        (one, other)
    } else {
        (other, one)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_reports_of_an_agent_need_few_writes() {
    const TASKS: u64 = 150;
    let host = Host::start().await;
    host.try_init(slow_heartbeats()).await.unwrap();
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
    let opened = within("session", DispatcherClient::new(channel).open(hello)).await;
    let (_welcome, sender, mut receiver) = opened.unwrap();
    let made = control
        .create_service(&service("many", TASKS))
        .await
        .unwrap();
    let mut held = Assignments::new();
    within("all tasks", async {
        while tasks(&held).count() < usize::try_from(TASKS).unwrap() {
            if let Some(ManagerEvent::Assignments(delta)) = receiver.next().await.unwrap() {
                swarm_model::assignments::apply(&mut held, delta);
            }
        }
    })
    .await;
    for task in tasks(&held) {
        let status = TaskStatus {
            state: TaskState::Running,
            timestamp: task.status.timestamp,
            ..TaskStatus::default()
        };
        let report = AgentEvent::TaskStatuses([(task.id.clone(), status)].into());
        sender.send(&report).await.unwrap();
    }
    let versions = within("running tasks", async {
        loop {
            let tasks = control
                .tasks(TaskScope::Service(made.id.clone()))
                .await
                .unwrap();
            if tasks
                .iter()
                .all(|task| task.status.state == TaskState::Running)
            {
                let versions = tasks.iter().map(|task| task.meta.version);
                return versions.collect::<BTreeSet<_>>();
            }
        }
    })
    .await;
    // The version of an object is the index of the Raft entry that wrote it.
    assert!(
        versions.len() < 30,
        "{} entries for {TASKS} reports",
        versions.len()
    );
    host.stop().await;
}

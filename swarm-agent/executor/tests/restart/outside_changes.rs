//! Lists and inspections come from memory, and still show what the executor has not done itself.

use containerd_client::services::v1::containers_client::ContainersClient;
use containerd_client::services::v1::tasks_client::TasksClient;
use containerd_client::services::v1::{DeleteContainerRequest, PauseTaskRequest};
use containerd_client::with_namespace;
use swarm_agent_executor::Container;
use tonic::Request;

use super::*;

/// An executor that has listed a created and a running container, and the process of that.
async fn listed(world: &World) -> (ContainerdExecutor, Pid) {
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    for name in ["created", "running"] {
        executor.create(&id(name), &setup).await.unwrap();
    }
    let pid = executor.start(&id("running")).await.unwrap();
    wait_for_line(&executor, &id("running"), "ready").await;
    assert_eq!(executor.list().await.unwrap().len(), 2);
    (executor, Pid::from_raw(pid.cast_signed()))
}

/// containerd sends the event of a change after its reply.
async fn until_listed(executor: &ContainerdExecutor, is_wanted: fn(&[Container]) -> bool) {
    within(async { while !is_wanted(&executor.list().await.unwrap()) {} }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_changes_of_another_client_of_containerd_are_listed() {
    let world = World::new().await;
    let (executor, _) = listed(&world).await;
    let namespace = world.config().namespace;
    let channel = containerd_client::connect(world.socket()).await.unwrap();

    let container_id = "running".to_owned();
    let pause = with_namespace!(PauseTaskRequest { container_id }, namespace);
    let mut tasks = TasksClient::new(channel.clone());
    tasks.pause(pause).await.unwrap();
    until_listed(&executor, |all| all[1].paused).await;
    executor.resume(&id("running")).await.unwrap();
    assert!(!executor.inspect(&id("running")).await.unwrap().paused);

    let delete = DeleteContainerRequest {
        id: "created".to_owned(),
    };
    let mut containers = ContainersClient::new(channel);
    let deleted = containers.delete(with_namespace!(delete, namespace));
    deleted.await.unwrap();
    until_listed(&executor, |all| all.len() == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exit_while_containerd_is_away_is_listed_after_its_return() {
    let mut world = World::new().await;
    let (executor, pid) = listed(&world).await;
    let mut events = executor.events();

    world.stop_containerd();
    let error = executor.inspect(&id("running")).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    kill(pid, Signal::SIGKILL).unwrap();
    world.start_containerd();

    while within(events.next()).await.unwrap() != Event::Resynced {}
    until_listed(&executor, |all| {
        !matches!(all[1].status, Status::Running { .. })
    })
    .await;
}

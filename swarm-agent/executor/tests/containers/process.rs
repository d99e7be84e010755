//! The groups of a container's process, and the signal that stops it.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_process_has_its_groups_and_is_stopped_by_its_signal() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.user = "7:8".into();
    setup.spec.groups = vec!["extra".into(), "777".into()];
    setup.spec.stop_signal = "SIGUSR1".into();
    setup.spec.args = shell(
        "trap 'exit 10' USR1; trap 'exit 15' TERM; id -G; echo ready; while :; do sleep 100 & wait $!; done",
    );
    let container = id("signalled");
    executor.create(&container, &setup).await.unwrap();
    executor.start(&container).await.unwrap();
    wait_for_line(&executor, &container, "ready").await;
    let stopped = executor.stop(&container, Some(crate::support::DEADLINE));
    assert_eq!(within(stopped).await.unwrap().code, 10);
    let printed = output(&executor, &container).await;
    assert_eq!(printed["stdout"], "8 55 777\nready\n");
}

//! Health checks in real containers.

use std::time::Duration;

use swarm_agent_executor::ContainerId;
use swarm_model::health_check::{Health, HealthStatus};
use swarm_model::types::Healthcheck;
use tokio::sync::watch;

use super::*;

/// The health once it is as wanted.
async fn found(
    health: &mut watch::Receiver<Health>,
    wanted: impl FnMut(&Health) -> bool,
) -> Health {
    within(health.wait_for(wanted)).await.unwrap().clone()
}

async fn shell_in(executor: &dyn Executor, id: &ContainerId, script: &str) -> String {
    let command = ExecSpec {
        command: shell(script),
        ..ExecSpec::default()
    };
    let output = within(executor.exec(id, &command)).await.unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_images_health_check_decides_whether_a_container_is_healthy() {
    let world = World::new().await;
    // Failures count only after a minute, or once the container has been healthy.
    let check = json!({
        "Test": ["CMD-SHELL", "test -e /tmp/ok && echo fine"], "Interval": 20_000_000, "Retries": 3,
        "StartPeriod": 60_000_000_000_u64, "StartInterval": 20_000_000
    });
    let config = json!({ "Cmd": ["/bin/sh", "-c", crate::support::SERVER], "Healthcheck": check });
    world.push("app:checked", &config).await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:checked").await;
    let id = id("checked");
    executor.create(&id, &setup).await.unwrap();
    assert!(executor.health(&id).is_none(), "it does not run yet");
    executor.start(&id).await.unwrap();
    let mut health = executor.health(&id).unwrap();
    let starting = found(&mut health, |health| health.log.len() == 5).await;
    assert_eq!(
        (starting.status, starting.failing_streak),
        (HealthStatus::Starting, 0)
    );
    assert_eq!(starting.log[0].exit_code, 1);
    let counts = executor.probe_counts();
    assert!(counts.all >= 5 && counts.errors == 0, "{counts:?}");

    shell_in(&executor, &id, "touch /tmp/ok").await;
    let healthy = found(&mut health, |found| found.status == HealthStatus::Healthy).await;
    assert_eq!(healthy.log.last().unwrap().output, "fine\n");

    // The next agent goes on checking, and knows of no failure.
    drop(executor);
    let executor = world.connect().await;
    let mut health = executor.health(&id).unwrap();
    assert_eq!(health.borrow().status, HealthStatus::Healthy);
    shell_in(&executor, &id, "rm /tmp/ok").await;
    let unhealthy = |found: &Health| found.status == HealthStatus::Unhealthy;
    let ended = found(&mut health, unhealthy).await;
    assert_eq!(ended.failing_streak, 3);
    let shown = executor.inspect(&id).await.unwrap();
    assert!(unhealthy(&shown.health.unwrap()));

    executor.stop(&id, None).await.unwrap();
    executor.delete(&id, false).await.unwrap();
    assert!(executor.health(&id).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_that_hangs_is_killed_with_all_it_started() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    // This first process reaps no orphan.
    setup.spec.args = shell("exec sleep 999");
    setup.spec.stop_signal = "SIGKILL".into();
    setup.spec.healthcheck = Some(Healthcheck {
        test: vec!["CMD-SHELL".into(), "echo half; sleep 77 | cat; true".into()],
        interval: Duration::from_millis(10),
        timeout: Duration::from_millis(300),
        retries: 4,
        ..Healthcheck::default()
    });
    let id = id("hangs");
    executor.create(&id, &setup).await.unwrap();
    executor.start(&id).await.unwrap();
    let mut health = executor.health(&id).unwrap();
    let ended = found(&mut health, |found| found.status == HealthStatus::Unhealthy);
    let ended = ended.await;
    for probe in &ended.log {
        let text = "Health check exceeded timeout (300ms): half\n";
        assert_eq!((probe.exit_code, probe.output.as_str()), (-1, text));
    }
    let left = shell_in(&executor, &id, "ps | grep '[s]leep 77' | wc -l").await;
    // One probe may be in progress: its shell, and what that has started.
    assert!(left.trim().parse::<u32>().unwrap() <= 3, "{left}");
    let orphans = shell_in(&executor, &id, "ps -o ppid | grep -w 1 | wc -l").await;
    assert_eq!(orphans.trim(), "0");

    // An executor that is dropped while it starts a probe delays the container's removal by 30 s.
    executor.stop(&id, None).await.unwrap();
    executor.delete(&id, false).await.unwrap();
}

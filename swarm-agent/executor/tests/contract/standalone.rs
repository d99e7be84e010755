//! What only standalone containers do: start again, pause, and have clients attached.

use swarm_agent_executor::{AttachSpec, Attachment};

use super::*;

pub(super) async fn suite(executor: &dyn Executor, images: &Images) {
    a_container_starts_again_and_its_log_continues(executor, images).await;
    a_failed_start_can_be_repeated(executor, images).await;
    a_paused_container_can_be_stopped_and_removed(executor, images).await;
}

fn setup(images: &Images, tag: &str) -> ContainerSetup {
    crate::support::standalone(&images.setup(tag))
}

async fn attach(executor: &dyn Executor, id: &ContainerId, logs: bool, stream: bool) -> Attachment {
    let spec = AttachSpec {
        logs,
        stream,
        stdin: false,
    };
    executor.attach(id, spec).await.unwrap()
}

async fn a_container_starts_again_and_its_log_continues(executor: &dyn Executor, images: &Images) {
    let id = id("again");
    executor.create(&id, &setup(images, "exit7")).await.unwrap();
    let mut last = None;
    for run in 1..=3 {
        executor.set_name_files(&id, "", "").await.unwrap();
        let live = attach(executor, &id, false, true).await;
        let with_log = attach(executor, &id, true, true).await;
        executor.start(&id).await.unwrap();
        let exit = within(executor.wait(&id)).await.unwrap();
        assert_eq!(exit.code, 7);
        assert!(
            last.replace(exit.at) < Some(exit.at),
            "the exit of this run"
        );
        assert_eq!(
            crate::support::received(live.output).await,
            [b"out\n", b"err\n"]
        );
        let all = ["out\n", "err\n"].map(|line| line.repeat(run).into_bytes());
        assert_eq!(crate::support::received(with_log.output).await, all);
        let only_log = attach(executor, &id, true, false).await;
        assert_eq!(crate::support::received(only_log.output).await, all);
    }
    let waiting = attach(executor, &id, false, true).await;
    executor.delete(&id, false).await.unwrap();
    assert_eq!(crate::support::received(waiting.output).await, [b"", b""]);
}

async fn a_failed_start_can_be_repeated(executor: &dyn Executor, images: &Images) {
    let id = id("fails-twice");
    let mut setup = setup(images, "broken");
    setup.spec.open_stdin = true;
    executor.create(&id, &setup).await.unwrap();
    for _ in 0..2 {
        let waiting = attach(executor, &id, false, true).await;
        let error = executor.start(&id).await.unwrap_err();
        assert_eq!(error.exit_code(), Some(127), "{error}");
        assert!(
            error.to_string().contains("no such file or directory"),
            "{error}"
        );
        assert_eq!(crate::support::received(waiting.output).await, [b"", b""]);
        assert_eq!(within(executor.wait(&id)).await.unwrap().code, 127);
    }
    executor.delete(&id, false).await.unwrap();
}

async fn a_paused_container_can_be_stopped_and_removed(executor: &dyn Executor, images: &Images) {
    let id = running(executor, "pauses", &setup(images, "server")).await;
    let mut events = executor.events();
    let is_paused = async || executor.inspect(&id).await.unwrap().paused;
    assert!(matches!(
        executor.resume(&id).await,
        Err(Error::NotPaused { .. })
    ));
    executor.pause(&id).await.unwrap();
    assert!(is_paused().await);
    assert!(matches!(
        executor.pause(&id).await,
        Err(Error::AlreadyPaused { .. })
    ));
    let command = ExecSpec {
        command: vec!["true".to_owned()],
        ..ExecSpec::default()
    };
    assert!(matches!(
        executor.exec(&id, &command).await,
        Err(Error::Paused { .. })
    ));
    executor.resume(&id).await.unwrap();
    assert!(!is_paused().await);
    for expected in [
        Event::Paused { id: id.clone() },
        Event::Resumed { id: id.clone() },
    ] {
        assert_eq!(next_event(&mut events).await, expected);
    }
    executor.pause(&id).await.unwrap();
    let exit = within(executor.stop(&id, Some(crate::support::DEADLINE))).await;
    assert_eq!(exit.unwrap().code, 3, "it has handled its stop signal");
    assert!(!is_paused().await);
    assert!(matches!(
        executor.pause(&id).await,
        Err(Error::NotRunning { .. })
    ));
    assert!(matches!(
        executor.resize(&id, [1, 1]).await,
        Err(Error::NotRunning { .. })
    ));
    executor.start(&id).await.unwrap();
    executor.pause(&id).await.unwrap();
    assert!(matches!(
        executor.delete(&id, false).await,
        Err(Error::StillRunning { .. })
    ));
    within(executor.delete(&id, true)).await.unwrap();
}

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
    let stopped = executor.stop(&container, Some(DEADLINE));
    assert_eq!(within(stopped).await.unwrap().code, 10);
    let printed = output(&executor, &container).await;
    assert_eq!(printed["stdout"], "8 55 777\nready\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_start_finds_the_groups_and_the_bind_sources_as_they_are_then() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = standalone(&world.setup(&executor, "app:server").await);
    let sources = ["file", "directory"].map(|name| world.directory.path().join(name));
    let mounts = sources.iter().zip(["/file", "/directory"]);
    let mounts = mounts.map(|(source, target)| bind(source, target, false));
    setup.spec.mounts = mounts.collect();
    for mount in &mut setup.spec.mounts {
        if let MountKind::Bind(bind) = &mut mount.kind {
            bind.create_source = true;
        }
    }
    setup.spec.args = shell("cat /file; id -G; echo late:x:66:root >>/etc/group");
    let container = id("late");
    executor.create(&container, &setup).await.unwrap();
    std::fs::write(&sources[0], "groups: ").unwrap();
    for _ in 0..2 {
        executor.start(&container).await.unwrap();
        within(executor.wait(&container)).await.unwrap();
    }
    assert!(sources[1].is_dir());
    let printed = output(&executor, &container).await;
    assert_eq!(printed["stdout"], "groups: 0\ngroups: 0 66\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_of_another_user_has_the_added_groups_of_its_container() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.groups = vec!["777".into()];
    let container = id("grouped");
    executor.create(&container, &setup).await.unwrap();
    executor.start(&container).await.unwrap();
    wait_for_line(&executor, &container, "ready").await;
    for (user, expected) in [("web", "44 55 777"), ("7:8", "8 777")] {
        let command = ExecSpec {
            command: ["/bin/sh", "-c", "grep Groups /proc/self/status"]
                .map(str::to_owned)
                .into(),
            user: Some(user.into()),
            ..ExecSpec::default()
        };
        let printed = within(executor.exec(&container, &command)).await.unwrap();
        let printed = String::from_utf8(printed.stdout).unwrap();
        assert_eq!(printed.trim_end(), format!("Groups:\t{expected}"));
    }
    executor.delete(&container, true).await.unwrap();
}

//! What a container gets from its node: default limits, mount propagation, runtime and snapshotter.

use std::os::unix::fs::PermissionsExt;

use swarm_agent_executor::Error;

use crate::support::Mounted;
use swarm_agent_executor::ImageStore;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_container_has_the_nodes_ulimits_and_not_the_oom_score_of_containerd() {
    let world = World::new().await;
    let pid = world.containerd.as_ref().unwrap().pid().to_string();
    // Lowering it takes a capability that the machine may lack. It is inherited all the same.
    std::fs::write(format!("/proc/{pid}/oom_score_adj"), "300").unwrap();
    let mut lower = std::process::Command::new("prlimit");
    assert!(
        lower
            .args(["--pid", &pid, "--nofile=1024:4096"])
            .status()
            .unwrap()
            .success()
    );
    let limit = |name: &str, value| Ulimit {
        name: name.to_owned(),
        soft: value,
        hard: value,
    };
    let config = ContainerdConfig {
        default_ulimits: vec![limit("nproc", 700), limit("msgqueue", 1)],
        ..world.config()
    };
    let executor = ContainerdExecutor::connect(config).await.unwrap();
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.ulimits = vec![limit("msgqueue", 2)];
    let script = "awk '/open files|Max processes|msgqueue/ { print $(NF-2) }' /proc/self/limits; \
                  cat /proc/self/oom_score_adj";
    setup.spec.args = shell(&format!("{script}; echo ready; exec sleep 100"));
    let task = id("task");
    executor.create(&task, &setup).await.unwrap();
    executor.start(&task).await.unwrap();
    wait_for_line(&executor, &task, "ready").await;
    let expected = String::from("700\n4096\n2\n0\n");
    assert_eq!(
        output(&executor, &task).await["stdout"],
        format!("{expected}ready\n")
    );
    let command = ExecSpec {
        command: shell(script),
        ..ExecSpec::default()
    };
    let printed = executor.exec(&task, &command).await.unwrap().stdout;
    assert_eq!(String::from_utf8(printed).unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_propagate_as_the_service_asks() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    let source = world.directory.path().join("source");
    let _source = Mounted::tmpfs(&source, "size=1m");
    let none: Option<&str> = None;
    let make = |flags| mount(none, &source, none, flags, none).unwrap();
    let bind = |propagation: &str| Mount {
        target: "/shared".to_owned(),
        read_only: false,
        kind: MountKind::Bind(BindMount {
            source: source.display().to_string(),
            propagation: propagation.to_owned(),
            ..BindMount::default()
        }),
    };
    setup.spec.mounts = vec![bind("rshared")];
    make(MsFlags::MS_PRIVATE);
    let refused = executor.create(&id("refused"), &setup).await.unwrap_err();
    assert!(
        refused.to_string().ends_with("it is not a shared mount"),
        "{refused}"
    );

    make(MsFlags::MS_SHARED);
    setup.spec.capability_add = vec!["SYS_ADMIN".to_owned()];
    setup.spec.privileges.apparmor_disabled = true;
    let script = "mkdir /shared/a; mount -t tmpfs a /shared/a; echo out > /shared/a/file";
    assert_eq!(run_script(&executor, "shares", &setup, script).await.0, 0);
    assert_eq!(read(source.join("a/file")), "out\n");

    setup.spec.mounts = vec![bind("rslave")];
    let slave = id("slave");
    executor.create(&slave, &setup).await.unwrap();
    executor.start(&slave).await.unwrap();
    let _later = Mounted::tmpfs(&source.join("b"), "size=1m");
    std::fs::write(source.join("b/file"), "in").unwrap();
    let command = ExecSpec {
        command: shell("cat /shared/b/file"),
        ..ExecSpec::default()
    };
    assert_eq!(executor.exec(&slave, &command).await.unwrap().stdout, b"in");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_runtime_and_snapshotter_apply_to_new_containers_and_old_ones_keep_theirs() {
    let world = World::new().await;
    let first = world.connect().await;
    let setup = world.setup(&first, "app:exit7").await;
    first.create(&id("old"), &setup).await.unwrap();
    drop(first);
    let runtime = world.directory.path().join("runtime");
    std::fs::write(
        &runtime,
        "#!/bin/sh\necho \"$@\" >> \"$0.calls\"\nexec runc \"$@\"\n",
    )
    .unwrap();
    std::fs::set_permissions(&runtime, std::fs::Permissions::from_mode(0o755)).unwrap();
    let config = |snapshotter: &str| ContainerdConfig {
        snapshotter: snapshotter.to_owned(),
        runtime: runtime.display().to_string(),
        runtimes: [("named".to_owned(), runtime.display().to_string())].into(),
        ..world.config()
    };
    let refused = ContainerdExecutor::connect(config("nosuch"))
        .await
        .unwrap_err();
    let names_native = |usable: &[String]| usable.iter().any(|name| name == "native");
    assert!(
        matches!(&refused, Error::Snapshotter { usable, .. } if names_native(usable)),
        "{refused}"
    );

    let executor = ContainerdExecutor::connect(config("native")).await.unwrap();
    world.setup(&executor, "app:exit7").await;
    // This runs containerd's garbage collection, which the unpacked layers have to survive.
    world.setup(&executor, "app:broken").await;
    executor
        .remove_image(&world.image("app:broken"))
        .await
        .unwrap();
    executor.create(&id("new"), &setup).await.unwrap();
    let mut chooser = standalone(&setup);
    chooser.standalone.as_mut().unwrap().runtime = "named".to_owned();
    executor.create(&id("chooser"), &chooser).await.unwrap();
    for name in ["old", "new", "chooser"] {
        executor.start(&id(name)).await.unwrap();
        assert_eq!(within(executor.wait(&id(name))).await.unwrap().code, 7);
    }
    let calls = read(runtime.with_extension("calls"));
    assert!(
        calls.contains("start new") && !calls.contains("start old"),
        "{calls}"
    );
    assert!(calls.contains("start chooser"), "{calls}");
    let chosen = executor.inspect(&id("chooser")).await.unwrap().isolation;
    assert_eq!(chosen.runtime, "named");
    executor.delete(&id("chooser"), false).await.unwrap();
    let isolation = executor.inspect(&id("new")).await.unwrap().isolation;
    assert_eq!(isolation.runtime, runtime.display().to_string());
    assert_eq!(executor.disk_usage().await.unwrap().containers.len(), 2);
    for name in ["old", "new"] {
        executor.delete(&id(name), false).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_start_needs_no_image_and_fails_only_with_a_broken_runtime() {
    let world = World::new().await;
    for (runtime, is_refused) in [("false", true), ("runc", false)] {
        let config = ContainerdConfig {
            runtime: runtime.to_owned(),
            ..world.config()
        };
        let executor = ContainerdExecutor::connect(config).await.unwrap();
        let (one, other) = tokio::join!(executor.trial_start(), executor.trial_start());
        for refusal in [one.unwrap(), other.unwrap()] {
            assert_eq!(refusal.is_some(), is_refused, "{refusal:?}");
        }
        assert_eq!(executor.list().await.unwrap(), []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_run_and_state_directories_are_closed_to_the_users_of_the_host() {
    let world = World::new().await;
    let config = world.config();
    let directories = [&config.run_dir, &config.state_dir];
    for directory in directories {
        std::fs::create_dir_all(directory).unwrap();
        std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let _executor = world.connect().await;
    let modes = directories.map(|it| it.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o700; 2]);
}

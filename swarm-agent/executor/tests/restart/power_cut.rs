//! What a power cut or a full disk does to the executor's files never stops the next agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use containerd_client::services::v1::containers_client::ContainersClient;
use containerd_client::services::v1::{GetContainerRequest, UpdateContainerRequest};
use containerd_client::with_namespace;
use parking_lot::Mutex;
use swarm_model::types::{Labels, VolumeMount};
use swarm_testkit::lab::Disk;
use tonic::Request;

use super::*;
use crate::support::{Mounted, run_script, standalone};

#[derive(Clone, Copy, Debug)]
enum Damage {
    Missing,
    Empty,
    CutShort,
}

impl Damage {
    const ALL: [Self; 3] = [Self::Missing, Self::Empty, Self::CutShort];

    fn apply(self, path: &Path) {
        let whole = fs::read(path).unwrap();
        match self {
            Self::Missing => fs::remove_file(path),
            Self::Empty => fs::write(path, ""),
            Self::CutShort => fs::write(path, &whole[..whole.len() / 2]),
        }
        .unwrap();
    }
}

/// The warnings of this thread.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Warnings {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A new agent, and what it has warned of at its start.
async fn restart(world: &World) -> (ContainerdExecutor, String) {
    let warnings = Warnings::default();
    let writer = warnings.clone();
    let logger = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    let logger = logger.with_writer(move || writer.clone()).finish();
    // With only one subscriber, threads without any would switch its call sites off.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _logging = tracing::subscriber::set_default(logger);
    let executor = world.connect().await;
    let text = String::from_utf8(warnings.0.lock().clone()).unwrap();
    (executor, text)
}

fn file(world: &World, container: &str, name: &str) -> PathBuf {
    let containers = world.config().state_dir.join("containers");
    containers.join(container).join(name)
}

async fn serve(executor: &ContainerdExecutor, name: &str, setup: &ContainerSetup) -> u32 {
    executor.create(&id(name), setup).await.unwrap();
    let pid = executor.start(&id(name)).await.unwrap();
    wait_for_line(executor, &id(name), "ready").await;
    pid
}

async fn assert_runs(executor: &ContainerdExecutor, name: &str, expected: u32) {
    let status = executor.inspect(&id(name)).await.unwrap().status;
    let is_same = matches!(status, Status::Running { pid, .. } if pid == expected);
    assert!(is_same && runs(expected), "{status:?}");
}

fn with_volume(setup: &ContainerSetup, name: &str, options: &Labels) -> ContainerSetup {
    let mut setup = setup.clone();
    setup.spec.mounts = vec![Mount {
        target: "/volume".to_owned(),
        read_only: false,
        kind: MountKind::Volume(VolumeMount {
            source: name.to_owned(),
            options: options.clone(),
            ..VolumeMount::default()
        }),
    }];
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_history_a_container_is_adopted_or_has_ended_with_an_unknown_code() {
    let world = World::new().await;
    let mut executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let pid = serve(&executor, "running", &setup).await;
    run_script(&executor, "ended", &setup, "echo bye").await;
    for damage in Damage::ALL {
        drop(executor);
        let files = ["running", "ended"].map(|name| file(&world, name, "state.json"));
        for path in &files {
            damage.apply(path);
        }
        let warnings;
        (executor, warnings) = restart(&world).await;
        for path in &files {
            assert!(
                warnings.contains(path.to_str().unwrap()),
                "{damage:?}: {warnings}"
            );
        }
        assert_runs(&executor, "running", pid).await;
        let status = executor.list().await.unwrap().remove(0).status;
        assert!(
            matches!(status, Status::Lost { .. }),
            "{damage:?}: {status:?}"
        );
        let waited = within(executor.wait(&id("ended"))).await;
        assert!(
            matches!(waited, Err(Error::ExitUnknown { .. })),
            "{waited:?}"
        );
        let again = executor.start(&id("ended")).await;
        assert!(matches!(again, Err(Error::Ended { .. })), "{again:?}");
        assert_eq!(output(&executor, &id("ended")).await["stdout"], "bye\n");
    }
    drop(executor);
    for name in ["running", "ended"] {
        fs::remove_dir_all(file(&world, name, "")).unwrap();
    }
    let executor = world.connect().await;
    assert_runs(&executor, "running", pid).await;
    let stopped = within(executor.stop(&id("running"), None)).await;
    assert_eq!(stopped.unwrap().code, 3);
    let status = executor.inspect(&id("ended")).await.unwrap().status;
    assert!(matches!(status, Status::Lost { .. }), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_logs_and_mounted_files_harm_neither_old_nor_new_containers() {
    const WRITTEN: [&str; 4] = ["hostname", "hosts", "resolv.conf", "log-shim.json"];
    let world = World::new().await;
    let mut executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    (setup.spec.init, setup.spec.hostname) = (Some(true), "web".to_owned());
    (setup.hosts, setup.resolv_conf) = ("hosts\n".to_owned(), "resolver\n".to_owned());
    let script = "cat /etc/hostname /etc/hosts /etc/resolv.conf";
    setup.spec.args = shell(script);
    let whole = "web\nhosts\nresolver\n";
    let mut ended = "first".to_owned();
    run_script(&executor, &ended, &setup, script).await;
    for damage in Damage::ALL {
        let new = format!("{damage:?}");
        executor.create(&id(&new), &setup).await.unwrap();
        drop(executor);
        damage.apply(&world.config().state_dir.join("swarm-init"));
        // As an interrupted start leaves them.
        for name in WRITTEN.into_iter().filter(|name| *name != "log-shim.json") {
            fs::copy(file(&world, &ended, name), file(&world, &new, name)).unwrap();
            damage.apply(&file(&world, &new, name));
        }
        for name in WRITTEN.into_iter().chain([&*format!("{ended}-json.log")]) {
            damage.apply(&file(&world, &ended, name));
        }
        executor = world.connect().await;
        assert_eq!(within(executor.wait(&id(&ended))).await.unwrap().code, 0);
        let left = output(&executor, &id(&ended)).await.remove("stdout");
        let expected = matches!(damage, Damage::CutShort).then_some("web\n");
        assert_eq!(left.as_deref(), expected, "{damage:?}");
        executor.delete(&id(&ended), false).await.unwrap();
        executor.start(&id(&new)).await.unwrap();
        assert_eq!(within(executor.wait(&id(&new))).await.unwrap().code, 0);
        assert_eq!(output(&executor, &id(&new)).await["stdout"], whole);
        ended = new;
    }
}

/// Truncates the executor's record in containerd's object to so many bytes.
async fn cut_record(world: &World, name: &str, bytes: usize) {
    let namespace = world.config().namespace;
    let channel = containerd_client::connect(world.socket()).await.unwrap();
    let mut client = ContainersClient::new(channel);
    let get = GetContainerRequest {
        id: name.to_owned(),
    };
    let found = client.get(with_namespace!(get, namespace)).await.unwrap();
    let mut container = found.into_inner().container.unwrap();
    let record = container.extensions.get_mut("swarm.container").unwrap();
    record.value.truncate(bytes);
    let update = UpdateContainerRequest {
        container: Some(container),
        update_mask: None,
    };
    client
        .update(with_namespace!(update, namespace))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_with_a_damaged_record_keeps_running_and_keeps_its_volume() {
    let world = World::new().await;
    let mut executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let mut setup = with_volume(&setup, "data", &Labels::new());
    setup.spec.labels = [("task".to_owned(), "t1".to_owned())].into();
    let pid = serve(&executor, "running", &setup).await;
    for bytes in [100, 0] {
        drop(executor);
        cut_record(&world, "running", bytes).await;
        let warnings;
        (executor, warnings) = restart(&world).await;
        assert!(warnings.contains("container's record"), "{warnings}");
        assert_runs(&executor, "running", pid).await;
        assert_eq!(executor.list().await.unwrap()[0].spec, setup.spec);
        let removed = executor.remove_volume("data").await;
        assert!(
            matches!(removed, Err(Error::VolumeInUse { .. })),
            "{removed:?}"
        );
    }
    let stopped = within(executor.stop(&id("running"), None)).await;
    assert_eq!(stopped.unwrap().code, 3);
    executor.delete(&id("running"), false).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_without_its_record_keeps_its_data() {
    let world = World::new().await;
    let mut executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let setup = with_volume(&setup, "data", &Labels::new());
    run_script(&executor, "writes", &setup, "echo kept > /volume/file").await;
    let record = world.config().state_dir.join("volumes/data/volume.json");
    for damage in Damage::ALL {
        drop(executor);
        damage.apply(&record);
        let warnings;
        (executor, warnings) = restart(&world).await;
        assert!(warnings.contains(record.to_str().unwrap()), "{warnings}");
        assert_eq!(executor.volumes().await.unwrap()[0].name, "data");
        let seen = run_script(&executor, &format!("{damage:?}"), &setup, "cat /volume/*").await;
        assert_eq!(seen, (0, "kept\n".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_task_writes_into_the_mount_point_of_a_volume_with_options() {
    let world = World::new().await;
    let mut executor = world.connect().await;
    let share = world.directory.path().join("share");
    fs::create_dir(&share).unwrap();
    let options = [
        ("type", "none"),
        ("o", "bind"),
        ("device", share.to_str().unwrap()),
    ];
    let options: Labels = options
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    let none = Labels::new();
    let volume = executor
        .create_volume("nfs", &none, &options)
        .await
        .unwrap();
    let mut setup = with_volume(&world.setup(&executor, "app:server").await, "nfs", &none);
    setup.spec.args = shell("echo written > /volume/file");
    let [record, copy] =
        ["volume.json", "options.json"].map(|name| volume.mountpoint.with_file_name(name));
    for damaged in [&record, &copy] {
        for damage in Damage::ALL {
            drop(executor);
            damage.apply(damaged);
            executor = world.connect().await;
            assert_eq!(
                executor.volumes().await.unwrap(),
                std::slice::from_ref(&volume)
            );
        }
    }
    drop(executor);
    Damage::Empty.apply(&record);
    Damage::Empty.apply(&copy);
    let executor = world.connect().await;
    let refused = executor.create(&id("task"), &setup).await;
    assert!(
        matches!(refused, Err(Error::VolumeOptionsLost { .. })),
        "{refused:?}"
    );
    executor
        .create_volume("nfs", &none, &options)
        .await
        .unwrap();
    executor.create(&id("task"), &setup).await.unwrap();
    executor.start(&id("task")).await.unwrap();
    within(executor.wait(&id("task"))).await.unwrap();
    executor.delete(&id("task"), false).await.unwrap();
    assert_eq!(read(share.join("file")), "written\n");
    assert_eq!(fs::read_dir(&volume.mountpoint).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_full_disk_the_agent_starts_and_containers_are_stopped_and_removed() {
    let world = World::new().await;
    let state = world.config().state_dir;
    let _disk = Mounted::tmpfs(&state, "size=8m");
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    let pid = serve(&executor, "running", &setup).await;
    setup.spec.init = Some(true);
    executor.create(&id("new"), &setup).await.unwrap();
    drop(executor);
    fs::remove_file(state.join("swarm-init")).unwrap();
    fs::write(state.join("ballast"), vec![1; 8 << 20]).unwrap_err();

    let executor = world.connect().await;
    assert_runs(&executor, "running", pid).await;
    let refused = executor.start(&id("new")).await.unwrap_err();
    assert_eq!(refused.exit_code(), Some(128));
    assert!(refused.to_string().contains("No space left"), "{refused}");
    let follow = LogQuery {
        follow: true,
        ..LogQuery::default()
    };
    let lines = executor.logs(&id("running"), &follow).await.unwrap();
    let stopped = within(executor.stop(&id("running"), None)).await;
    assert_eq!(stopped.unwrap().code, 3);
    assert_eq!(within(lines.count()).await, 1);
    assert_eq!(within(executor.wait(&id("running"))).await.unwrap().code, 3);
    for name in ["running", "new"] {
        executor.delete(&id(name), false).await.unwrap();
    }
    fs::remove_file(state.join("ballast")).unwrap();
    assert_eq!(run_script(&executor, "later", &setup, "true").await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_containerds_disk_loses_no_log_and_no_volume() {
    let mut world = World::new().await;
    let executor = world.connect().await;
    let setup = standalone(&world.setup(&executor, "app:server").await);
    let setup = with_volume(&setup, "", &Labels::new());
    run_script(&executor, "ended", &setup, "echo line").await;
    executor.create(&id("created"), &setup).await.unwrap();
    let before = executor.list().await.unwrap();
    drop(executor);
    let [root, away] = ["root", "away"].map(|name| world.directory.path().join(name));
    world.stop_containerd();
    fs::rename(&root, &away).unwrap();
    world.start_containerd();

    let (executor, warnings) = restart(&world).await;
    assert_eq!(executor.list().await.unwrap(), []);
    assert!(warnings.contains("containers/ended"), "{warnings}");
    assert!(executor.has_directory(&id("created")));
    for volume in executor.volumes().await.unwrap() {
        let removed = executor.remove_volume(&volume.name).await;
        assert!(
            matches!(removed, Err(Error::VolumeInUse { .. })),
            "{removed:?}"
        );
    }
    drop(executor);
    world.stop_containerd();
    fs::remove_dir_all(&root).unwrap();
    fs::rename(&away, &root).unwrap();
    world.start_containerd();

    let executor = world.connect().await;
    assert_eq!(executor.list().await.unwrap(), before);
    executor.start(&id("ended")).await.unwrap();
    within(executor.wait(&id("ended"))).await.unwrap();
    assert_eq!(
        output(&executor, &id("ended")).await["stdout"],
        "line\nline\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn small_and_large_layers_are_on_the_disk_when_their_pull_ends() {
    for files in [20, 2100] {
        let mut world = World::new().await;
        let config = serde_json::json!({ "Cmd": ["/bin/sh"] });
        let pushed = world.push_changed("files:1", &config, |root| {
            for number in 0..files {
                fs::write(root.join(format!("data/sub/{number}.txt")), "x").unwrap();
            }
            std::os::unix::fs::symlink("sub/0.txt", root.join("data/link")).unwrap();
        });
        pushed.await;

        let root = world.directory.path().join("root");
        world.stop_containerd();
        let disk = Disk::with_inodes(&root, 64, 4096).unwrap();
        let mounted = Mounted::at(&root);
        world.start_containerd();
        let setup = world.setup(&world.connect().await, "files:1").await;

        // The loop device's file has only what has left the file system's cache.
        let [image, at_the_cut] = ["ext4", "cut"].map(|it| root.with_extension(it));
        fs::copy(&image, &at_the_cut).unwrap();
        world.stop_containerd();
        drop(mounted);
        fs::rename(&at_the_cut, &image).unwrap();
        disk.mount().unwrap();
        let _mounted = Mounted::at(&root);
        world.start_containerd();

        let executor = world.connect().await;
        let script = "cat /data/link /data/sub/*.txt | wc -c";
        let read = run_script(&executor, "reader", &setup, script).await;
        assert_eq!(read, (0, format!("{}\n", files + 1)));
        executor.delete(&id("reader"), false).await.unwrap();
    }
}

//! Volumes that exist before their container, that are mounted for its run, or that outlive it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use swarm_agent_executor::ContainerId;

use super::transfer::{archive, unpack};
use super::*;
use crate::support::standalone;

/// A volume at `/data`. A bind mount stands for an NFS share: both are mounted by the same call.
fn share(name: &str, device: &Path, subpath: &str) -> Mount {
    let options = [
        ("type", "none"),
        ("o", "bind"),
        ("device", device.to_str().unwrap()),
    ];
    Mount {
        kind: MountKind::Volume(VolumeMount {
            source: name.to_owned(),
            options: options
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
            subpath: subpath.to_owned(),
            ..VolumeMount::default()
        }),
        ..volume(name, "/data")
    }
}

/// How often the agent has mounted a directory `share` of this test, or a part of it.
fn mounts(world: &World) -> usize {
    let top = world.directory.path().file_name().unwrap().display();
    let table = read("/proc/self/mountinfo");
    table.matches(&format!("{top}/share")).count()
}

async fn stop(executor: &dyn Executor, id: &ContainerId) {
    let stopped = within(executor.stop(id, Some(Duration::ZERO))).await;
    stopped.unwrap();
}

async fn print(executor: &dyn Executor, id: &ContainerId, script: &str) -> String {
    let command = ExecSpec {
        command: shell(script),
        ..ExecSpec::default()
    };
    String::from_utf8(within(executor.exec(id, &command)).await.unwrap().stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unnamed_volume_of_a_task_mounts_its_device_which_outlives_the_task() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    let device = world.directory.path().join("share");
    fs::create_dir(&device).unwrap();
    for (subpath, seen, file) in [("", "sub\n", "rows"), ("sub", "seed\n", "sub/rows")] {
        setup.spec.mounts = vec![share("", &device, subpath)];
        let ran = run_script(&executor, "task", &setup, "ls /data; echo 1 > /data/rows").await;
        assert_eq!((ran, mounts(&world)), ((0, seen.to_owned()), 0));
        executor.delete(&id("task"), false).await.unwrap();
        assert_eq!(read(device.join(file)), "1\n");
    }
    assert_eq!(executor.volumes().await.unwrap(), []);
    setup.spec.mounts = vec![share("", &device.join("nosuch"), "")];
    executor.create(&id("task"), &setup).await.unwrap();
    let refused = executor.start(&id("task")).await.unwrap_err().to_string();
    assert!(
        refused.contains("failed to mount local volume"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_with_options_is_mounted_from_the_first_start_to_the_last_stop() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = standalone(&world.setup(&executor, "app:server").await);
    let device = world.directory.path().join("share");
    let (whole, part) = (id("whole"), id("part"));
    for (id, subpath) in [(&whole, ""), (&part, "sub")] {
        setup.spec.mounts = vec![share("db", &device, subpath)];
        executor.create(id, &setup).await.unwrap();
    }
    executor.start(&whole).await.unwrap_err();
    fs::create_dir(&device).unwrap();
    for id in [&whole, &part] {
        executor.start(id).await.unwrap();
    }
    assert_eq!(read(device.join("sub/seed")), "from the image\n");
    stop(&executor, &part).await;
    assert_eq!(mounts(&world), 1, "another container runs with it");
    stop(&executor, &whole).await;
    assert_eq!(mounts(&world), 0);
    let copy = archive(&[("copied", "")]);
    unpack(&executor, &part, "/data", copy).await.unwrap();
    assert_eq!(
        (device.join("sub/copied").exists(), mounts(&world)),
        (true, 0)
    );

    fs::rename(&device, device.with_file_name("old")).unwrap();
    fs::create_dir_all(device.join("sub/restored")).unwrap();
    for (id, seen) in [(&part, "restored\n"), (&whole, "sub\n")] {
        executor.start(id).await.unwrap();
        assert_eq!(print(&executor, id, "ls /data").await, seen);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_does_not_unmount_the_volume_of_a_container_that_is_starting() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = standalone(&world.setup(&executor, "app:server").await);
    let device = world.directory.path().join("share");
    fs::create_dir_all(device.join("rows")).unwrap();
    setup.spec.mounts = vec![share("db", &device, "")];
    let mut ids = [id("a"), id("b")];
    for id in &ids {
        executor.create(id, &setup).await.unwrap();
    }
    executor.start(&ids[0]).await.unwrap();
    for _ in 0..6 {
        let ((), started) = tokio::join!(stop(&executor, &ids[0]), executor.start(&ids[1]));
        started.unwrap();
        assert_eq!(print(&executor, &ids[1], "ls /data").await, "rows\n");
        ids.reverse();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_anonymous_volumes_of_a_task_go_with_it_unless_they_are_kept() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.mounts = vec![volume("", "/rows"), volume("", "/empty")];
    for name in ["reaped", "kept"] {
        run_script(
            &executor,
            name,
            &setup,
            &format!("echo {name} > /rows/file"),
        )
        .await;
    }
    executor.keep_anonymous_volumes(&id("kept")).await.unwrap();
    // As release 0.3.0 has left a task whose unnamed volume has options.
    setup.spec.mounts = vec![share("", Path::new("/nosuch"), "")];
    executor.create(&id("old"), &setup).await.unwrap();
    let local = world.config().state_dir.join("containers/old/volumes/0");
    fs::create_dir_all(&local).unwrap();
    fs::write(local.join("file"), "old\n").unwrap();
    for name in ["reaped", "kept", "old"] {
        executor.delete(&id(name), false).await.unwrap();
    }
    let volumes = executor.volumes().await.unwrap();
    let contents = volumes.iter().map(|it| read(it.mountpoint.join("file")));
    assert_eq!(contents.collect::<Vec<_>>(), ["kept\n", "old\n"]);
    assert_eq!(volumes[1].name, "recovered-old-0");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_empty_volume_is_filled_unless_nocopy_is_set() {
    let world = World::new().await;
    let executor = world.connect().await;
    let config = json!({ "Cmd": ["/bin/sh"] });
    let owned = world.push_changed("owned:1", &config, |root| {
        std::os::unix::fs::chown(root.join("data"), Some(472), Some(7)).unwrap();
    });
    owned.await;
    let none = Labels::new();
    executor.create_volume("made", &none, &none).await.unwrap();
    let mut setup = world.setup(&executor, "owned:1").await;
    setup.spec.mounts = vec![volume("made", "/data")];
    let mut uncopied = setup.clone();
    if let MountKind::Volume(wanted) = &mut uncopied.spec.mounts[0].kind {
        wanted.no_copy = true;
    }
    let script = "stat -c %u:%g /data; ls -A /data";
    let printed = run_script(&executor, "nocopy", &uncopied, script).await.1;
    assert_eq!(printed, "0:0\n");
    let run = async |name| run_script(&executor, name, &setup, script).await.1;
    let (first, second) = tokio::join!(run("first"), run("second"));
    assert_eq!([first, second], ["472:7\nsub\n"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_volume_options_apply_once_the_volume_is_unused_and_are_reported_until_then() {
    let world = World::new().await;
    let executor = world.connect().await;
    let plain = world.setup(&executor, "app:server").await;
    let sized = |size: &str| {
        let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", size)];
        let mut setup = plain.clone();
        setup.spec.mounts = vec![volume("memory", "/scratch")];
        if let MountKind::Volume(wanted) = &mut setup.spec.mounts[0].kind {
            wanted.options = options
                .map(|(name, value)| (name.into(), value.into()))
                .into();
        }
        setup
    };
    let (old, mut new) = (id("old"), sized("size=8m"));
    executor.create(&old, &sized("size=1m")).await.unwrap();
    executor.start(&old).await.unwrap();
    let script = "grep -o 'size=[0-9]*k' /proc/mounts | grep -x -e size=1024k -e size=8192k";
    let beside = run_script(&executor, "beside", &new, script).await.1;
    let warnings = executor.warnings(&id("beside"));

    // The order of an update: the new container is created while the old one runs.
    new.spec.args = shell(script);
    executor.create(&id("new"), &new).await.unwrap();
    executor.stop(&old, Some(Duration::ZERO)).await.unwrap();
    executor.start(&id("new")).await.unwrap();
    wait_for_line(&executor, &id("new"), "size=8192k").await;
    assert_eq!(executor.warnings(&id("new")), [""; 0]);
    for name in ["old", "beside", "new"] {
        executor.delete(&id(name), true).await.unwrap();
    }
    assert_eq!(beside, "size=1024k\n");
    let expected = "volume memory keeps its old options: another container uses it;";
    assert!(warnings[0].starts_with(expected), "{warnings:?}");
}

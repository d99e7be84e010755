//! Volumes that exist before their container.

use super::*;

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
    executor
        .stop(&old, Some(std::time::Duration::ZERO))
        .await
        .unwrap();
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

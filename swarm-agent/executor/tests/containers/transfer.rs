//! Files that are copied out of containers and into them.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;

use bytes::Bytes;
use swarm_agent_executor::{
    ChangeKind, ContainerId, Executor, ImageStore, NewImage, UnpackOptions,
};
use swarm_model::types::ContainerSpec;
use tokio::sync::mpsc;

use super::{bind, volume, with};
use crate::support::{World, id, read, run_script, setup_of, shell, wait_for_line, within};

pub(super) async fn archive_of(
    executor: &dyn Executor,
    id: &ContainerId,
    path: &str,
) -> io::Result<BTreeMap<String, String>> {
    entries(executor.files(id).await.unwrap().read(path, "it")).await
}

/// What an archive has: for each name its content, or where the link leads.
pub(super) async fn entries(
    mut chunks: mpsc::Receiver<io::Result<Bytes>>,
) -> io::Result<BTreeMap<String, String>> {
    let mut bytes = Vec::new();
    while let Some(chunk) = within(chunks.recv()).await {
        bytes.extend_from_slice(&chunk?);
    }
    let mut found = BTreeMap::new();
    for entry in tar::Archive::new(bytes.as_slice()).entries()? {
        let mut entry = entry?;
        let name = entry.path()?.display().to_string();
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        let mut content = String::from_utf8_lossy(&content).into_owned();
        if let Some(target) = entry.link_name()? {
            content = format!("-> {}", target.display());
        }
        found.insert(name, content);
    }
    Ok(found)
}

pub(super) fn archive(entries: &[(&str, &str)]) -> Bytes {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o640);
        header.set_uid(33);
        header.set_gid(44);
        if let Some(target) = content.strip_prefix("-> ") {
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            builder.append_link(&mut header, name, target).unwrap();
        } else {
            header.set_size(content.len() as u64);
            let content = content.as_bytes();
            builder.append_data(&mut header, name, content).unwrap();
        }
    }
    builder.into_inner().unwrap().into()
}

pub(super) async fn unpack(
    executor: &dyn Executor,
    id: &ContainerId,
    directory: &str,
    archive: Bytes,
) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel(1);
    sender.send(archive).await.unwrap();
    drop(sender);
    let files = executor.files(id).await.unwrap();
    within(files.write(directory, receiver, UnpackOptions::default())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_copied_out_of_a_container_and_into_it() {
    let world = World::new().await;
    let executor = world.connect().await;
    let base = world.setup(&executor, "app:server").await;
    let script = "rm /etc/passwd; mkdir -p /srv/sub; echo one > /srv/a; echo two > /srv/sub/b; ln -s /srv/a /srv/link; \
         mkfifo /srv/pipe; (while :; do echo growing >> /srv/log; done) & \
         while ! [ -s /srv/log ]; do :; done; echo ready; while ! [ -s /srv/new ]; do sleep 0.1; done; cat /srv/new";
    let spec = ContainerSpec {
        args: shell(script),
        mounts: vec![volume("kept", "/data")],
        ..base.spec.clone()
    };
    let (id, setup) = (id("copies"), with(&base, spec));
    executor.create(&id, &setup).await.unwrap();
    executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    let found = archive_of(&executor, &id, "/srv").await.unwrap();
    let names: Vec<&str> = found.keys().map(String::as_str).collect();
    let expected = [
        "it/", "it/a", "it/link", "it/log", "it/pipe", "it/sub/", "it/sub/b",
    ];
    assert_eq!(names, expected);
    assert_eq!(
        (&*found["it/sub/b"], &*found["it/link"]),
        ("two\n", "-> /srv/a")
    );
    let facts = executor.files(&id).await.unwrap().stat("srv/link").await;
    assert_eq!(facts.unwrap().target.unwrap().to_str(), Some("/srv/a"));
    // A volume of a running container is there, and the directories of the runtime are empty.
    unpack(&executor, &id, "/data", archive(&[("x", "in the volume")]))
        .await
        .unwrap();
    let all = archive_of(&executor, &id, "/").await.unwrap();
    assert_eq!(all["it/data/x"], "in the volume");
    assert!(
        all.contains_key("it/proc/") && !all.contains_key("it/proc/1"),
        "{:?}",
        all.keys()
    );
    let none = archive_of(&executor, &id, "/nosuch").await.unwrap_err();
    assert_eq!(none.kind(), io::ErrorKind::NotFound);
    unpack(
        &executor,
        &id,
        "/srv",
        archive(&[("new", "from outside\n")]),
    )
    .await
    .unwrap();
    wait_for_line(&executor, &id, "from outside").await;
    within(executor.wait(&id)).await.unwrap();
    let changes = executor.changes(&id).await.unwrap().into_iter();
    let changes: Vec<_> = changes
        .map(|it| (it.path.display().to_string(), it.kind))
        .collect();
    assert!(
        changes.contains(&("/srv/a".to_owned(), ChangeKind::Added)),
        "{changes:?}"
    );
    assert!(
        changes.contains(&("/etc/passwd".to_owned(), ChangeKind::Deleted)),
        "{changes:?}"
    );
    assert!(
        changes.contains(&("/etc".to_owned(), ChangeKind::Modified)),
        "{changes:?}"
    );
    // What an ended container has left can still be read, and its volumes are there.
    let new = archive_of(&executor, &id, "/srv/new").await.unwrap();
    assert_eq!(new["it"], "from outside\n");
    let late = archive(&[("late", "after the end")]);
    unpack(&executor, &id, "/data", late).await.unwrap();
    let volume = archive_of(&executor, &id, "/data").await.unwrap();
    assert_eq!(
        [&volume["it/x"], &volume["it/late"]],
        ["in the volume", "after the end"]
    );
    executor.delete(&id, true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn links_in_a_container_do_not_lead_a_copy_to_the_host() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let outside = world.directory.path().join("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("secret"), "of the host").unwrap();
    let id = id("links");
    executor.create(&id, &setup).await.unwrap();
    executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    let link = format!("-> {}", outside.display());
    let up = format!("-> ../../../../../../..{}", outside.display());
    unpack(
        &executor,
        &id,
        "/tmp",
        archive(&[("to", &link), ("up", &up)]),
    )
    .await
    .unwrap();
    for directory in ["/tmp/to", "/tmp/up"] {
        let missing = archive_of(&executor, &id, &format!("{directory}/secret")).await;
        assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotFound);
        let written = unpack(&executor, &id, directory, archive(&[("secret", "changed")])).await;
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
    // The same by a link inside the archive.
    let nested = archive(&[("in", &link), ("in/secret", "changed")]);
    unpack(&executor, &id, "/tmp", nested).await.unwrap_err();
    assert_eq!(read(outside.join("secret")), "of the host");
    let own = archive(&[("mine", "")]);
    unpack(&executor, &id, "/tmp", own).await.unwrap();
    let facts = executor
        .files(&id)
        .await
        .unwrap()
        .stat("/tmp/mine")
        .await
        .unwrap();
    let metadata = facts.metadata;
    assert_eq!(
        (metadata.uid(), metadata.gid(), metadata.mode() & 0o777),
        (33, 44, 0o640)
    );
    executor.delete(&id, true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_replaces_no_mount_point_and_empties_no_mounted_directory() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    let host = world.directory.path().join("host");
    std::fs::create_dir(&host).unwrap();
    let file = host.join("conf");
    std::fs::write(&file, "old").unwrap();
    setup.spec.mounts = vec![
        bind(&file, "/rw", false),
        bind(&file, "/ro", true),
        bind(&host, "/srv/host", false),
    ];
    let id = id("mounted");
    executor.create(&id, &setup).await.unwrap();
    executor.start(&id).await.unwrap();
    for is_running in [true, false] {
        for name in ["rw", "ro", "etc/hosts", "srv/host", "srv", "proc"] {
            let refused = unpack(&executor, &id, "/", archive(&[(name, "new")])).await;
            let kind = refused.unwrap_err().kind();
            assert_eq!(kind, io::ErrorKind::ResourceBusy, "{name} {is_running}");
        }
        for path in ["/rw", "/ro", "/srv/host/conf"] {
            assert_eq!(archive_of(&executor, &id, path).await.unwrap()["it"], "old");
        }
        let stopping = executor.stop(&id, Some(std::time::Duration::ZERO));
        within(stopping).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_has_dockerenv_and_mtab_which_are_in_no_diff_and_no_commit() {
    let world = World::new().await;
    let script = "stat -c '%a %s' /.dockerenv; readlink /etc/mtab; stat -c %u:%g /etc";
    let config = serde_json::json!({ "Cmd": ["/bin/sh"] });
    let pushed = world.push_changed("etc:1", &config, |root| {
        std::os::unix::fs::chown(root.join("etc"), Some(7), Some(8)).unwrap();
    });
    pushed.await;
    for snapshotter in ["native", "overlayfs"] {
        let config = swarm_agent_executor::ContainerdConfig {
            snapshotter: snapshotter.to_owned(),
            ..world.config()
        };
        let executor = swarm_agent_executor::ContainerdExecutor::connect(config);
        let executor = executor.await.unwrap();
        let mut setup = world.setup(&executor, "etc:1").await;
        setup.spec.read_only = true;
        let ran = run_script(&executor, snapshotter, &setup, script).await;
        assert_eq!(ran.1, "755 0\n/proc/mounts\n7:8\n", "{snapshotter}");
        let (id, new) = (id(snapshotter), NewImage::default());
        let operations = executor.operations().unwrap();
        let image = operations.commit(&id, &new, false).await.unwrap();
        let (digest, _) = image.layers.last().unwrap();
        let chunks = executor.read_blob(digest, 0).await.unwrap();
        let layer: Vec<Bytes> = futures::TryStreamExt::try_collect(chunks).await.unwrap();
        let layer = layer.concat();
        let mut layer = tar::Archive::new(flate2::read::GzDecoder::new(&layer[..]));
        for entry in layer.entries().unwrap() {
            let name = entry.unwrap().path().unwrap().display().to_string();
            assert!(
                !name.contains("dockerenv") && !name.contains("mtab"),
                "{name}"
            );
        }
        let again = run_script(&executor, "again", &setup_of(&image.config_digest), script).await;
        assert_eq!(again, ran);
        executor
            .delete(&crate::support::id("again"), false)
            .await
            .unwrap();
        if snapshotter == "overlayfs" {
            assert_eq!(executor.changes(&id).await.unwrap(), []);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_is_decompressed_by_the_hosts_tool_and_not_the_containers() {
    let world = World::new().await;
    let executor = world.connect().await;
    let (id, setup) = (id("tools"), world.setup(&executor, "app:server").await);
    executor.create(&id, &setup).await.unwrap();
    let broken = archive(&[("bin/xz", ""), ("usr/bin/xz", "")]);
    unpack(&executor, &id, "/", broken).await.unwrap();
    let plain = world.directory.path().join("plain.tar");
    std::fs::write(&plain, archive(&[("new", "content")])).unwrap();
    let mut xz = std::process::Command::new("xz");
    let compressed = xz.arg("-c").arg(plain).output().unwrap().stdout;
    unpack(&executor, &id, "/tmp", compressed.into())
        .await
        .unwrap();
    let found = archive_of(&executor, &id, "/tmp/new").await.unwrap();
    assert_eq!(found["it"], "content");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_in_an_image_does_not_fill_a_volume_from_the_host() {
    let world = World::new().await;
    let executor = world.connect().await;
    let outside = world.directory.path().join("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("of-the-host"), "").unwrap();
    let change = |root: &std::path::Path| {
        let inside = root.join(outside.strip_prefix("/").unwrap());
        std::fs::create_dir_all(&inside).unwrap();
        std::fs::write(inside.join("of-the-image"), "").unwrap();
        std::os::unix::fs::symlink(&outside, root.join("linked")).unwrap();
    };
    world
        .push_changed("app:linked", &serde_json::json!({}), change)
        .await;
    let mut setup = world.setup(&executor, "app:linked").await;
    setup.spec.mounts = vec![volume("filled", "/linked")];
    let listed = run_script(&executor, "filled", &setup, "ls /linked/").await;
    assert_eq!(listed, (0, "of-the-image\n".to_owned()));
}

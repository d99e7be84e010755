//! Names that come and go, images from another node, and what the garbage collector leaves.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use futures::TryStreamExt as _;
use swarm_agent_executor::{BlobSource, BlobStream, NewImage, Status};

use super::shapes::{on, put_image, put_index};
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_pulled_images_are_collected_and_a_moved_name_leaves_its_image() {
    let world = World::new().await;
    let images = ImageRetention {
        unused_for: Duration::ZERO,
        disk_percent: 0,
    };
    let config = ContainerdConfig {
        images,
        ..world.config()
    };
    let executor = ContainerdExecutor::connect(config.clone()).await.unwrap();
    let first = pulled(&executor, &world.image("app:exit7")).await;
    let second = pulled(&executor, &world.image("app:server")).await;
    // As release 0.2.0 has left them.
    ctr(
        &world,
        &format!("images label {} swarm.origin=", first.reference),
    );
    ctr(
        &world,
        &format!("namespaces label {} swarm.image-origins=", config.namespace),
    );
    drop(executor);
    let executor = ContainerdExecutor::connect(config).await.unwrap();
    let operations = executor.operations().unwrap();
    for image in [&first, &second] {
        operations
            .tag(&image.config_digest[7..19], &name("mine"))
            .await
            .unwrap();
    }
    let removed = executor.remove_unused_images().await.unwrap();
    assert_eq!(removed.len(), 2, "{removed:?}");
    assert_eq!(
        names(&executor).await,
        ["docker.io/library/mine:latest", ""]
    );
    for (number, reference) in [&first.config_digest, &first.manifest_digest]
        .iter()
        .enumerate()
    {
        let ran = run_script(
            &executor,
            &format!("c{number}"),
            &setup_of(reference),
            "echo ok",
        )
        .await;
        assert_eq!(ran, (0, "ok\n".into()));
    }
    executor.remove_image(&first.config_digest).await.unwrap();
    assert_eq!(names(&executor).await, ["docker.io/library/mine:latest"]);
    let committed = operations
        .commit(&id("c0"), &NewImage::default(), true)
        .await
        .unwrap();
    assert_eq!(
        committed.parent, first.config_digest,
        "a container keeps its image's blobs"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_has_the_files_of_a_running_container_and_resumes_it() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.args = crate::support::shell("echo new >/new; rm /etc/group; echo ready; sleep 100");
    let writer = id("writer");
    executor.create(&writer, &setup).await.unwrap();
    executor.start(&writer).await.unwrap();
    crate::support::wait_for_line(&executor, &writer, "ready").await;
    let new = NewImage {
        name: Some(name("made")),
        settings: json!({"Env": ["A=b"]}),
        ..NewImage::default()
    };
    let operations = executor.operations().unwrap();
    within(operations.commit(&writer, &new, true))
        .await
        .unwrap();
    let runs = async |executor: &dyn Executor| {
        let container = executor.inspect(&writer).await.unwrap();
        matches!(container.status, Status::Running { .. }) && !container.paused
    };
    assert!(runs(&executor).await);
    let script = "cat /new; echo $A; test ! -e /etc/group";
    let ran = run_script(&executor, "reader", &setup_of("made"), script).await;
    assert_eq!(ran, (0, "new\nb\n".into()));
    executor.pause(&writer).await.unwrap();
    within(operations.commit(&writer, &new, true))
        .await
        .unwrap();
    assert!(!runs(&executor).await, "the user's pause stays");
    // As an agent leaves it that is killed during a commit.
    std::fs::write(world.config().run_dir.join("commits/writer"), "").unwrap();
    drop((operations, executor));
    assert!(runs(&world.connect().await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_of_another_platform_is_pulled_but_never_given_to_a_task() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let ours = put_image(&world, "ours", |_, _| {}).await;
    let other = put_image(&world, "other", |_, it| it["architecture"] = "s390x".into()).await;
    put_index(
        &world,
        "multi",
        &[on(&other, "s390x", ""), on(&ours, "amd64", "")],
    )
    .await;
    let multi = request(world.image("app:multi"));
    let foreign = executor.pull_or_fail(&multi, "linux/s390x").await.unwrap();
    assert_eq!(foreign.labels["name"], "other");
    assert!(executor.image_blobs(&multi.image, "").await.is_err());
    assert_eq!(pulled(&executor, &multi.image).await.labels["name"], "ours");
    let missing = executor.pull_or_fail(&multi, "linux/riscv64").await;
    let missing = missing.unwrap_err().to_string();
    assert!(
        missing.contains("no matching manifest for linux/riscv64"),
        "{missing}"
    );
}

/// Another node's store, which may damage one blob.
struct Peer<'a> {
    store: &'a dyn Executor,
    layer: &'a str,
    damages: AtomicBool,
}

#[async_trait]
impl BlobSource for Peer<'_> {
    async fn blob(&self, digest: &str, offset: u64) -> Result<BlobStream, PullFailure> {
        let chunks = self.store.read_blob(digest, offset).await?;
        if digest == self.layer && self.damages.swap(false, Ordering::Relaxed) {
            return Ok(chunks.map_ok(|chunk| vec![0; chunk.len()].into()).boxed());
        }
        Ok(chunks)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_copied_from_another_store_and_checked() {
    let (there, here) = tokio::join!(World::new(), World::new());
    let (store, executor) = tokio::join!(there.connect(), here.connect());
    let original = pulled(&store, &there.image("app:exit7")).await;
    let blobs = store.image_blobs(&original.reference, "").await.unwrap();
    let peer = Peer {
        store: &store,
        layer: &blobs.layers[1].digest,
        damages: AtomicBool::new(true),
    };
    let copy = async |name| within(executor.pull_from(name, &blobs.manifest.digest, &peer)).await;
    let error = copy("app").await.unwrap_err().to_string();
    assert!(error.contains("does not match its digest"), "{error}");
    assert!(
        copy(&blobs.manifest.digest).await.is_err(),
        "that is not its ID"
    );
    assert_eq!(executor.images().await.unwrap(), []);
    let copied = copy("app").await.unwrap();
    assert_eq!(
        (copied.config_digest, copied.pullable),
        (original.config_digest, false)
    );
    let ran = run_script(&executor, "copied", &setup_of("app"), "echo ok").await;
    assert_eq!(ran, (0, "ok\n".into()));
}

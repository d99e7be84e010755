//! Images of every shape: indexes, many layers, and those that `ctr` has stored.

use containerd_client::services::v1::images_client::ImagesClient;
use containerd_client::services::v1::{CreateImageRequest, Image as StoredImage};
use containerd_client::types::Descriptor;
use containerd_client::with_namespace;
use sha2::{Digest as _, Sha256};
use tonic::Request;

use super::*;

fn descriptor(media_type: &str, text: &str) -> Value {
    let digest = format!("sha256:{}", hex::encode(Sha256::digest(text)));
    json!({"mediaType": media_type, "digest": digest, "size": text.len()})
}

/// Pushes a manifest or an index as `app:TAG`, and returns its descriptor.
async fn put(world: &World, tag: &str, document: &Value) -> Value {
    let (kind, text) = (
        document["mediaType"].as_str().unwrap(),
        document.to_string(),
    );
    let url = format!("http://{}/v2/app/manifests/{tag}", world.registry);
    let request = http().put(url).header("content-type", kind);
    let response = request.body(text.clone()).send().await.unwrap();
    assert_eq!(response.status(), 201, "{:?}", response.text().await);
    descriptor(kind, &text)
}

pub(super) async fn put_index(world: &World, tag: &str, entries: &[Value]) -> Value {
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries});
    put(world, tag, &index).await
}

/// Pushes `app:server` again, after a change to its manifest and its configuration.
pub(super) async fn put_image(
    world: &World,
    tag: &str,
    change: impl FnOnce(&mut Value, &mut Value),
) -> Value {
    let mut manifest = get(world, "app/manifests/server").await;
    let digest = manifest["config"]["digest"].as_str().unwrap();
    let mut config = get(world, &format!("app/blobs/{digest}")).await;
    config["config"]["Labels"] = json!({ "name": tag });
    change(&mut manifest, &mut config);
    let text = config.to_string();
    manifest["mediaType"] = MANIFEST.into();
    manifest["config"] = descriptor("application/vnd.oci.image.config.v1+json", &text);
    let digest = manifest["config"]["digest"].as_str().unwrap();
    let (client, image) = (
        World::registry_client(),
        world.image("app").parse().unwrap(),
    );
    client.push_blob(&image, text, digest).await.unwrap();
    put(world, tag, &manifest).await
}

pub(super) fn on(entry: &Value, architecture: &str, variant: &str) -> Value {
    let mut entry = entry.clone();
    entry["platform"] = json!({"os": "linux", "architecture": architecture, "variant": variant});
    entry
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_gives_this_machines_image() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let ours = put_image(&world, "ours", |_, _| {}).await;
    let arm = |_: &mut Value, config: &mut Value| config["architecture"] = "arm".into();
    let other = put_image(&world, "other", arm).await;
    let inner = put_index(&world, "inner", &[on(&ours, "amd64", "")]).await;
    let foreign = put_index(&world, "foreign", &[on(&other, "arm", "v7")]).await;
    for entries in [
        [on(&other, "arm", ""), on(&ours, "amd64", "")],
        [on(&other, "amd64", "v3"), on(&ours, "amd64", "v1")],
        [other.clone(), ours.clone()],
        [foreign, inner],
    ] {
        let index = put_index(&world, "multi", &entries).await;
        let image = pulled(&executor, &world.image("app:multi")).await;
        assert_eq!(image.labels["name"], "ours", "{entries:?}");
        assert_eq!(image.manifest_digest, index["digest"]);
        let resolved = resolve_image(&request(image.reference), &registries()).await;
        let resolved = resolved.unwrap();
        let named = entries.iter().filter(|entry| entry["platform"].is_object());
        assert_eq!(resolved.digest, index["digest"]);
        assert_eq!(resolved.platforms.len(), named.count());
        for known in [&index, &ours] {
            let digest = known["digest"].as_str().unwrap();
            let by_digest = request(world.image(&format!("app@{digest}")));
            let outcome = within(executor.pull(&by_digest)).await.unwrap();
            assert!(matches!(outcome, PullOutcome::Present(_)), "{outcome:?}");
            assert_eq!(outcome.image().manifest_digest, digest);
        }
    }
    let setup = setup_of(&world.image("app:multi"));
    let ran = run_script(&executor, "indexed", &setup, "echo ok").await;
    assert_eq!(ran, (0, "ok\n".into()));
    let error = refused(&executor, &world.image("app:foreign")).await;
    assert!(
        error.contains("no matching manifest for linux/amd64"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_that_ctr_has_pulled_is_listed_and_runs_beside_unreadable_images() {
    let mut world = World::new().await;
    let executor = connect(&world, registries()).await;
    let ours = put_image(&world, "ours", |_, _| {}).await;
    let other = put_image(&world, "other", |_, _| {}).await;
    let entries = [on(&other, "s390x", ""), on(&ours, "amd64", "")];
    let index = put_index(&world, "multi", &entries).await;
    let name = world.image("app:multi");
    let layer = get(&world, "app/manifests/ours").await["layers"][0].clone();
    ctr(&world, &format!("images pull --plain-http {name}"));
    world.stop_registry();
    let channel = containerd_client::connect(world.socket()).await.unwrap();
    let image = Some(StoredImage {
        name: world.image("junk:1"),
        target: Some(Descriptor {
            media_type: MANIFEST.into(),
            digest: layer["digest"].as_str().unwrap().into(),
            size: layer["size"].as_i64().unwrap(),
            ..Descriptor::default()
        }),
        ..StoredImage::default()
    });
    let create = CreateImageRequest {
        image,
        ..CreateImageRequest::default()
    };
    let create = with_namespace!(create, world.config().namespace);
    ImagesClient::new(channel).create(create).await.unwrap();
    let listed = executor.images().await.unwrap().into_iter();
    let listed = listed.map(|image| json!([image.reference, image.manifest_digest, image.labels]));
    let expected = json!([name, index["digest"], {"name": "ours"}]);
    assert_eq!(listed.collect::<Vec<_>>(), [expected]);
    let setup = world.setup(&executor, "app:multi").await;
    let ran = run_script(&executor, "imported", &setup, "echo ok").await;
    assert_eq!(ran, (0, "ok\n".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_of_125_layers_runs() {
    let world = World::new().await;
    // Each layer is synced to its disk.
    let _memory =
        crate::support::Mounted::tmpfs(&world.directory.path().join(SNAPSHOTS), "size=64m");
    let executor = connect(&world, registries()).await;
    put_image(&world, "deep", |manifest, config| {
        for list in [&mut manifest["layers"], &mut config["rootfs"]["diff_ids"]] {
            let top = list[1].clone();
            list.as_array_mut().unwrap().resize(125, top);
        }
    })
    .await;
    let mut setup = world.setup(&executor, "app:deep").await;
    "web".clone_into(&mut setup.spec.user);
    let before = std::env::current_dir().unwrap();
    let ran = run_script(&executor, "deep", &setup, "id -u").await;
    assert_eq!(ran, (0, "33\n".into()));
    assert_eq!(std::env::current_dir().unwrap(), before);
    executor.delete(&id("deep"), false).await.unwrap();
}

const SNAPSHOTS: &str = "root/io.containerd.snapshotter.v1.overlayfs/snapshots";

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_is_labelled_only_with_a_diff_id_that_was_verified() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let change = |root: &Path| std::fs::write(root.join("other"), "other").unwrap();
    world.push_changed("app:other", &json!({}), change).await;
    let layer = get(&world, "app/manifests/other").await["layers"][1].clone();
    let digest = layer["digest"].as_str().unwrap();
    let listed = || {
        let all = ctr(&world, "content ls");
        let line = all.lines().find(|line| line.starts_with(digest));
        line.unwrap().to_owned()
    };
    // It claims the diff IDs of an image that is unpacked already.
    put_image(&world, "mixed", |manifest, _| {
        manifest["layers"][1] = layer.clone();
    })
    .await;
    pulled(&executor, &world.image("app:server")).await;
    pulled(&executor, &world.image("app:mixed")).await;
    assert!(!listed().contains("uncompressed="), "{}", listed());
    pulled(&executor, &world.image("app:other")).await;
    assert!(listed().contains("uncompressed="), "{}", listed());
}

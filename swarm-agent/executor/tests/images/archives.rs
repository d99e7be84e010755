//! Save, load and import.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};

use futures::TryStreamExt as _;
use swarm_agent_executor::{ByteStream, NewImage, download};

use super::shapes::{on, put_image, put_index};
use super::*;

type Files = BTreeMap<String, Vec<u8>>;

fn upload(bytes: Vec<u8>) -> ByteStream {
    futures::stream::iter([Ok(bytes.into())]).boxed()
}

async fn save(executor: &dyn Executor, references: &[String]) -> Files {
    let operations = executor.operations().unwrap();
    let chunks = operations.save(references, "").await.unwrap();
    let bytes = within(chunks.try_collect::<Vec<_>>())
        .await
        .unwrap()
        .concat();
    let mut files = Files::new();
    for entry in tar::Archive::new(&bytes[..]).entries().unwrap() {
        let mut entry = entry.unwrap();
        let path = entry.path().unwrap().display().to_string();
        if entry.header().entry_type().is_file() {
            entry.read_to_end(files.entry(path).or_default()).unwrap();
        }
    }
    files
}

/// Takes any path, which the crate's own functions do not.
fn pack(files: &Files) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        header.set_cksum();
        archive.append(&header, &bytes[..]).unwrap();
    }
    archive.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn assert_empty(world: &World, case: &str) {
    for kind in ["images ls -q", "content ls -q", "leases ls -q"] {
        assert_eq!(ctr(world, kind), "", "{kind} after {case}");
    }
    for kind in ["content active", "snapshots ls"] {
        assert_eq!(ctr(world, kind).lines().count(), 1, "{kind} after {case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_is_loaded_in_either_format_or_leaves_nothing() {
    let world = World::new().await;
    let executor = world.connect().await;
    let operations = executor.operations().unwrap();
    let image = pulled(&executor, &world.image("app:exit7")).await;
    let both = save(&executor, std::slice::from_ref(&image.reference)).await;
    executor.remove_image(&image.reference).await.unwrap();
    let layer = format!("blobs/sha256/{}", &image.layers[1].0[7..]);
    let changed = |change: &dyn Fn(&mut Files)| {
        let mut files = both.clone();
        change(&mut files);
        pack(&files)
    };
    let without = |path: &str| changed(&|files| drop(files.remove(path)));
    let zipped = gzip(&pack(&both));
    for (archive, text) in [
        (b"abc".to_vec(), "invalid archive"),
        (Vec::new(), "no index.json or manifest.json"),
        (pack(&both)[..300_000].to_vec(), "unexpected EOF"),
        (zipped[..zipped.len() - 2].to_vec(), "invalid archive"),
        (without(&layer), "is missing"),
        (
            changed(&|it| it.get_mut(&layer).unwrap()[20] ^= 1),
            "is damaged",
        ),
        (
            changed(&|it| drop(it.insert("z/../../x".into(), vec![1]))),
            "leads out of the archive",
        ),
    ] {
        let error = within(operations.load(upload(archive), ""))
            .await
            .unwrap_err();
        assert!(error.to_string().contains(text), "{text}: {error}");
        assert_empty(&world, text);
    }
    for (number, archive) in [without("index.json"), without("manifest.json"), zipped]
        .into_iter()
        .enumerate()
    {
        let loaded = within(operations.load(upload(archive), "")).await.unwrap();
        let shown = loaded
            .iter()
            .map(|it| (&it.reference, &it.config_digest, it.pullable));
        assert_eq!(
            shown.collect::<Vec<_>>(),
            [(&image.reference, &image.config_digest, false)]
        );
        let setup = setup_of(&image.reference);
        let ran = run_script(&executor, &format!("c{number}"), &setup, "echo ok").await;
        assert_eq!(ran, (0, "ok\n".into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_unpacked_on_demand_and_saved_whole() {
    let world = World::new().await;
    let executor = world.connect().await;
    let ours = put_image(&world, "ours", |_, _| {}).await;
    let mut note = on(&put_image(&world, "note", |_, _| {}).await, "unknown", "");
    note["annotations"] = json!({"vnd.docker.reference.type": "attestation-manifest"});
    let index = put_index(&world, "multi", &[note, on(&ours, "amd64", "")]).await;
    let multi = [world.image("app:multi")];
    ctr(
        &world,
        &format!("content fetch --plain-http --all-platforms {}", multi[0]),
    );
    let saved = save(&executor, &multi).await;
    let setup = setup_of(ours["digest"].as_str().unwrap());
    let ran = run_script(&executor, "fetched", &setup, "echo ok").await;
    assert_eq!(ran, (0, "ok\n".into()));
    executor.remove_image(&multi[0]).await.unwrap();
    let operations = executor.operations().unwrap();
    let loaded = operations.load(upload(pack(&saved)), "").await.unwrap();
    assert_eq!(loaded[0].manifest_digest, index["digest"]);
    assert_eq!(save(&executor, &multi).await, saved);
    let other = operations.load(upload(pack(&saved)), "linux/s390x").await;
    assert!(
        other
            .unwrap_err()
            .to_string()
            .contains("no matching manifest")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_system_is_imported_from_an_upload_or_a_url() {
    let world = World::new().await;
    let executor = world.connect().await;
    let operations = executor.operations().unwrap();
    let new = NewImage {
        name: Some(name("imported")),
        settings: json!({"Env": ["A=b"]}),
        ..NewImage::default()
    };
    let junk = operations.import(upload(vec![7; 2000]), &new, "").await;
    assert!(junk.unwrap_err().to_string().contains("invalid tar header"));
    assert_empty(&world, "junk");
    let manifest = get(&world, "app/manifests/server").await;
    let busybox = manifest["layers"][0]["digest"].as_str().unwrap();
    let url = format!("http://{}/v2/app/blobs/{busybox}", world.registry);
    let files = download(&url, &registries()).await.unwrap();
    let files = files.map_err(std::io::Error::other).boxed();
    within(operations.import(files, &new, "")).await.unwrap();
    let ran = run_script(&executor, "imported", &setup_of("imported"), "echo $A").await;
    assert_eq!(ran, (0, "b\n".into()));
    let empty = operations
        .import(upload(Vec::new()), &new, "linux/arm/v6")
        .await;
    assert_eq!(empty.unwrap().document["variant"], "v6");
    let missing = download(&format!("http://{}/nosuch", world.registry), &registries()).await;
    assert!(missing.err().unwrap().to_string().contains("404"));
}

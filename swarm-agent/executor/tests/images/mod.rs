//! Pulling from a real registry, and from registries that refuse, lie or are not there.

mod archives;
mod credentials;
mod faults;
mod front;
mod names;
mod push;
mod servers;
mod shapes;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::{World, id, run_script, setup_of, within};
use front::{Action, Front, Request, status, status_with};
use futures::StreamExt as _;
use futures::future::join_all;
use serde_json::{Value, json};
use swarm_agent_executor::{
    ContainerdConfig, ContainerdExecutor, Error, Executor, Image, ImageReference, ImageRetention,
    ImageStore, PullFailure, PullOutcome, PullRequest, PullStep, Registries, RegistryCredentials,
    log_in, resolve_image,
};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// The usual settings, with short pauses.
fn registries() -> Registries {
    let mut registries = Registries::default();
    registries.timeouts.backoff = Duration::from_millis(2);
    registries
}

/// For a registry that never responds.
fn impatient() -> Registries {
    let mut registries = registries();
    registries.timeouts.connect = Duration::from_secs(1);
    registries
}

async fn connect(world: &World, registries: Registries) -> ContainerdExecutor {
    let config = ContainerdConfig {
        registries,
        ..world.config()
    };
    ContainerdExecutor::connect(config).await.unwrap()
}

/// The image, which the registry has confirmed.
async fn pulled(executor: &dyn Executor, image: &str) -> Image {
    match within(executor.pull(&request(image.to_owned()))).await {
        Ok(PullOutcome::Pulled(image)) => image,
        other => panic!("{other:?}"),
    }
}

async fn refused(executor: &dyn Executor, image: &str) -> String {
    let outcome = within(executor.pull(&request(image.to_owned()))).await;
    outcome.unwrap_err().to_string()
}

fn http() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

/// A document of the real registry.
async fn get(world: &World, path: &str) -> Value {
    let request = http().get(format!("http://{}/v2/{path}", world.registry));
    let response = request.header("accept", MANIFEST).send().await.unwrap();
    response.error_for_status().unwrap().json().await.unwrap()
}

fn ctr(world: &World, line: &str) -> String {
    let mut ctr = std::process::Command::new("ctr");
    ctr.arg("--address").arg(world.socket());
    ctr.args(["--namespace", &world.config().namespace]);
    let output = ctr.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn name(text: &str) -> ImageReference {
    ImageReference::parse(text).unwrap()
}

/// The names of all images; empty for an untagged one.
async fn names(executor: &dyn Executor) -> Vec<String> {
    let images = executor.images().await.unwrap().into_iter();
    images.map(|image| image.reference).collect()
}

fn request(image: String) -> PullRequest {
    PullRequest { image, auth: None }
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_and_digests_are_pulled_and_kept_while_the_registry_is_down() {
    let mut world = World::new().await;
    let executor = world.connect().await;
    let by_tag = request(world.image("app:exit7"));
    let (one, two) =
        within(async { tokio::join!(executor.pull(&by_tag), executor.pull(&by_tag)) }).await;
    let (one, two) = (one.unwrap(), two.unwrap());
    assert_eq!(one.image(), two.image(), "two pulls at once are one");
    let digest = one.image().manifest_digest.clone();
    let by_digest = request(world.image(&format!("app:exit7@{digest}")));
    let outcome = within(executor.pull(&by_digest)).await.unwrap();
    assert!(matches!(outcome, PullOutcome::Present(_)), "{outcome:?}");
    let wrong = request(world.image(&format!("app@sha256:{}", "0".repeat(64))));
    let error = within(executor.pull(&wrong)).await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::NoSuchImage {
                failure: Some(PullFailure::NotFound),
                ..
            }
        ),
        "{error:?}"
    );
    world.stop_registry();
    let outcome = within(executor.pull(&by_tag)).await.unwrap();
    let PullOutcome::Kept {
        image,
        failure: PullFailure::Unreachable { registry, .. },
    } = outcome
    else {
        panic!("{outcome:?}");
    };
    assert_eq!(
        (image.manifest_digest, &registry),
        (digest, &world.registry)
    );
    drop(executor);
    let executor = connect(&world, impatient()).await;
    let unreachable = deaf_listener(&world.registry).await;
    let outcome = within(executor.pull(&by_tag)).await;
    assert!(
        matches!(outcome, Ok(PullOutcome::Kept { .. })),
        "{outcome:?}"
    );
    drop((unreachable, executor));
    let executor = connect(&world, impatient()).await;
    let silent = TcpListener::bind(&world.registry).await.unwrap();
    let outcome = within(executor.pull(&by_tag)).await;
    assert!(
        matches!(outcome, Ok(PullOutcome::Kept { .. })),
        "a copy does not wait long for a registry that says nothing: {outcome:?}"
    );
    drop(silent);
    let error = within(executor.pull(&request(world.image("app:server"))))
        .await
        .unwrap_err();
    let text = error.to_string();
    let start = format!(
        "No such image: {0}/app:server (registry {0} is unreachable: ",
        world.registry
    );
    assert!(
        text.starts_with(&start) && text.contains("refused"),
        "{text}"
    );
    executor.remove_image(&by_tag.image).await.unwrap();
    let error = executor.remove_image(&by_tag.image).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("No such image: {}", by_tag.image)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_images_wait_for_a_silent_registry_together_and_then_start() {
    let mut world = World::new().await;
    let earlier = world.connect().await;
    let names = ["app:exit7", "app:server", "app:stubborn"];
    for name in names {
        world.setup(&earlier, name).await;
    }
    // It would go on recording the exits of the next one's containers, without that one's locks.
    drop(earlier);
    world.stop_registry();
    let mut registries = registries();
    registries.timeouts.connect = Duration::from_hours(1);
    let executor = connect(&world, registries).await;
    let silent = TcpListener::bind(&world.registry).await.unwrap();
    let start = async |name: &str| {
        let image = world.image(name);
        let outcome = executor.pull(&request(image.clone())).await.unwrap();
        assert!(matches!(outcome, PullOutcome::Kept { .. }), "{outcome:?}");
        run_script(&executor, &name[4..], &setup_of(&image), "echo ok").await
    };
    // No pull times out, so three connections are those of pulls that wait together.
    let asked = async move {
        let mut waiting = Vec::new();
        while waiting.len() < names.len() {
            waiting.push(within(silent.accept()).await.unwrap());
        }
    };
    let (started, ()) = tokio::join!(join_all(names.map(start)), asked);
    assert_eq!(started, vec![(0, "ok\n".to_owned()); 3]);
}

/// Listens at the address and accepts no connection, as if the machine were gone. Lasts as long as
/// the value.
async fn deaf_listener(address: &str) -> (TcpListener, TcpStream) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address.parse().unwrap()).unwrap();
    // One connection may wait to be accepted. The kernel ignores every other one.
    let listener = socket.listen(0).unwrap();
    (listener, TcpStream::connect(address).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_that_pull_the_same_image_share_one_pull() {
    let world = World::new().await;
    let executor = world.connect().await;
    let front = Front::start(&world.registry, None).await;
    let request = request(front.image("app:exit7"));
    let mut pulls = Vec::from([(); 4].map(|()| executor.pull(&request)));
    for pull in &mut pulls {
        assert!(futures::poll!(pull).is_pending());
    }
    // The task that began the pull is stopped.
    drop(pulls.remove(0));
    for outcome in within(join_all(pulls)).await {
        assert!(matches!(outcome, Ok(PullOutcome::Pulled(_))), "{outcome:?}");
    }
    assert_eq!(front.seen("HEAD").len(), 1, "the registry was asked once");
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_images_are_removed_when_the_disk_is_full() {
    let world = World::new().await;
    let connect = async |unused_for| {
        let images = ImageRetention {
            unused_for,
            disk_percent: 0,
        };
        let config = ContainerdConfig {
            images,
            ..world.config()
        };
        ContainerdExecutor::connect(config).await.unwrap()
    };
    let executor = connect(Duration::ZERO).await;
    let used = world.setup(&executor, "app:server").await;
    world.setup(&executor, "app:exit7").await;
    let pinned = format!("pinned@{}", world.push("pinned:1", &json!({})).await);
    world.setup(&executor, &pinned).await;
    executor.create(&id("uses"), &used).await.unwrap();
    let removed = executor.remove_unused_images().await.unwrap();
    assert_eq!(removed, [world.image("app:exit7"), world.image(&pinned)]);
    executor.start(&id("uses")).await.unwrap();
    executor.delete(&id("uses"), true).await.unwrap();
    drop(executor);
    let executor = connect(Duration::from_mins(5)).await;
    let removed = executor.remove_unused_images().await.unwrap();
    assert!(removed.is_empty(), "used until a moment ago: {removed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_collected_only_if_its_registry_still_has_it_and_with_an_event() {
    let world = World::new().await;
    let config = ContainerdConfig {
        images: ImageRetention {
            unused_for: Duration::ZERO,
            disk_percent: 0,
        },
        registries: registries(),
        ..world.config()
    };
    let executor = ContainerdExecutor::connect(config).await.unwrap();
    let front = Front::start(&world.registry, None).await;
    let request = PullRequest {
        image: front.image("app:exit7"),
        auth: Some(RegistryCredentials::of_user("u".into(), "secret".into())),
    };
    let image = executor.pull(&request).await.unwrap().image().clone();
    for (path, action) in [
        ("manifests/sha256:", status(404)),
        ("manifests/exit7", status(404)),
        ("manifests", status(403)),
        ("manifests", status(503)),
        ("", Action::Close),
    ] {
        front.script_for(path, std::iter::repeat(action));
        let removed = executor.remove_unused_images().await.unwrap();
        assert_eq!(removed, [""; 0], "{path}");
    }
    front.script(|request| match request.header("authorization") {
        Some(_) => Action::Pass,
        None => status_with(401, "WWW-Authenticate: Basic realm=\"test\""),
    });
    let mut events = executor.events();
    let removed = executor.remove_unused_images().await.unwrap();
    assert_eq!(removed, std::slice::from_ref(&request.image));
    let expected = swarm_agent_executor::Event::ImageCollected {
        name: request.image,
        image_id: image.config_digest,
        is_deleted: true,
    };
    while within(events.next()).await.unwrap() != expected {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_refuses_or_sends_wrong_content_fails_the_pull() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let front = Front::start(&world.registry, None).await;
    let (tagged, pinned) = ("app:exit7", &*format!("app@sha256:{}", "2".repeat(64)));
    let body = |text: String| Action::Reply(200, String::new(), text);
    for (name, path, action, expected) in [
        (
            tagged,
            "manifests",
            status(403),
            "may require 'docker login'",
        ),
        (
            pinned,
            "manifests",
            body("{}".into()),
            "digest of manifest is",
        ),
        (
            tagged,
            "manifests",
            body("{}".into()),
            "manifest cannot be read",
        ),
        (
            tagged,
            "manifests",
            body(" ".repeat(5 << 20)),
            "longer than",
        ),
        (
            tagged,
            "blobs",
            Action::Corrupt,
            "digest of image configuration",
        ),
        (tagged, "blobs", status(404), "unknown blob sha256:"),
    ] {
        front.script_for(path, std::iter::repeat(action));
        let error = refused(&executor, &front.image(name)).await;
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(executor.images().await.unwrap(), []);
    let user = RegistryCredentials::of_user("u".into(), "secret".into());
    assert!(!format!("{user:?}").contains("secret"));
}

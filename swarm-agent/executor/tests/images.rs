//! Pulling from a real registry, and from registries that refuse, lie or are not there.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::too_many_lines,
    reason = "a test fails by panicking and tells its story in one piece"
)]

#[path = "images/credentials.rs"]
mod credentials;
mod support;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt as _, join_all};
use oci_client::manifest::{ImageIndexEntry, OciImageIndex, Platform};
use oci_client::secrets::RegistryAuth;
use support::{World, id, run_script, setup_of, within};
use swarm_agent_executor::{
    ContainerdConfig, ContainerdExecutor, Error, Executor, ImageRetention, PullFailure,
    PullOutcome, PullRequest, Registries, RegistryCredentials, log_in,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};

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
    let back = TcpListener::bind(&world.registry).await.unwrap();
    let outcome = within(executor.pull(&by_tag)).await.unwrap();
    assert!(matches!(outcome, PullOutcome::Kept { .. }), "{outcome:?}");
    let asked = back.accept().now_or_never();
    assert!(asked.is_none(), "the registry was away a moment ago");
    drop((back, executor));
    let executor = world.connect().await;
    let unreachable = deaf_listener(&world.registry).await;
    let outcome = tokio::time::timeout(Duration::from_secs(9), executor.pull(&by_tag)).await;
    let outcome = outcome.expect("a copy does not wait long for a registry that is gone");
    assert!(
        matches!(outcome, Ok(PullOutcome::Kept { .. })),
        "{outcome:?}"
    );
    drop((unreachable, executor));
    let executor = world.connect().await;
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
    let executor = world.connect().await;
    let names = ["app:exit7", "app:server", "app:stubborn"];
    for name in names {
        world.setup(&executor, name).await;
    }
    world.stop_registry();
    let silent = TcpListener::bind(&world.registry).await.unwrap();
    let start = async |name: &str| {
        let image = world.image(name);
        let outcome = executor.pull(&request(image.clone())).await.unwrap();
        assert!(matches!(outcome, PullOutcome::Kept { .. }), "{outcome:?}");
        run_script(&executor, &name[4..], &setup_of(&image), "echo ok").await
    };
    // After the first pull has given up, no other one asks. So three connections are those of pulls that wait together.
    let asked = async move {
        let mut waiting = Vec::new();
        while waiting.len() < names.len() {
            waiting.push(within(silent.accept()).await.unwrap());
        }
    };
    let (started, ()) = tokio::join!(join_all(names.map(start)), asked);
    assert_eq!(started, vec![(0, "ok\n".to_owned()); 3]);
}

/// Listens at the address and accepts no connection, as if the machine were gone. Lasts as long as the value.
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
    let executor = Arc::new(world.connect().await);
    let (registry, mut requests) = slow_registry().await;
    let request = request(format!("{registry}/app:1"));
    let stopped = tokio::spawn({
        let (executor, request) = (Arc::clone(&executor), request.clone());
        async move { executor.pull(&request).await }
    });
    let mut count = 0;
    let answering = async {
        while let Some(answer) = requests.recv().await {
            count += 1;
            stopped.abort();
            answer.send(()).unwrap();
        }
    };
    let others = join_all([(); 3].map(|()| executor.pull(&request)));
    let outcomes = within(async {
        tokio::select! {
            biased;
            outcomes = others => outcomes,
            () = answering => panic!("the registry has ended"),
        }
    });
    for outcome in outcomes.await {
        let text = outcome.unwrap_err().to_string();
        assert!(text.contains("503"), "{text}");
    }
    assert_eq!(count, 1, "the registry was asked once");
}

/// Refuses every request; those for manifests only when the test says so.
async fn slow_registry() -> (String, mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                let count = stream.read(&mut buffer).await.unwrap();
                if buffer[..count].starts_with(b"GET /v2/app/manifests/") {
                    let (answer, answered) = oneshot::channel();
                    sender.send(answer).unwrap();
                    answered.await.unwrap();
                }
                let refusal =
                    b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
                // A client that has hung up needs no answer.
                drop(stream.write_all(refusal).await);
            });
        }
    });
    (address, requests)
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
    executor.create(&id("uses"), &used).await.unwrap();
    let removed = executor.remove_unused_images().await.unwrap();
    assert_eq!(removed, [world.image("app:exit7")]);
    executor.start(&id("uses")).await.unwrap();
    executor.delete(&id("uses"), true).await.unwrap();
    drop(executor);
    let executor = connect(Duration::from_mins(5)).await;
    let removed = executor.remove_unused_images().await.unwrap();
    assert!(removed.is_empty(), "used until a moment ago: {removed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_gives_this_machines_image() {
    let world = World::new().await;
    let executor = world.connect().await;
    let ours = world
        .push("multi:ours", &serde_json::json!({ "Cmd": ["/bin/true"] }))
        .await;
    let client = World::registry_client();
    let entry = |architecture: &str, digest: &str| {
        let platform = serde_json::json!({ "os": "linux", "architecture": architecture });
        let platform: Platform = serde_json::from_value(platform).unwrap();
        serde_json::from_value::<ImageIndexEntry>(serde_json::json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": digest, "size": 1, "platform": platform,
        }))
        .unwrap()
    };
    let foreign = world
        .push("multi:foreign", &serde_json::json!({ "Cmd": ["/foreign"] }))
        .await;
    for (tag, entries) in [
        ("index", vec![entry("arm", &foreign), entry("amd64", &ours)]),
        ("arm", vec![entry("arm", &foreign)]),
    ] {
        let index: OciImageIndex = serde_json::from_value(serde_json::json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.index.v1+json",
            "manifests": entries,
        }))
        .unwrap();
        let reference = world.image(&format!("multi:{tag}")).parse().unwrap();
        client
            .push_manifest_list(&reference, &RegistryAuth::Anonymous, index)
            .await
            .unwrap();
    }
    let outcome = within(executor.pull(&request(world.image("multi:index"))))
        .await
        .unwrap();
    assert_eq!(outcome.image().manifest_digest, ours);
    let index = client
        .fetch_manifest_digest(
            &world.image("multi:index").parse().unwrap(),
            &RegistryAuth::Anonymous,
        )
        .await
        .unwrap();
    let by_index = request(world.image(&format!("multi@{index}")));
    let outcome = within(executor.pull(&by_index)).await.unwrap();
    assert!(
        matches!(outcome, PullOutcome::Present(_)),
        "known by the index's digest too"
    );
    let setup = setup_of(&by_index.image);
    assert_eq!(
        run_script(&executor, "indexed", &setup, "echo ok").await,
        (0, "ok\n".into())
    );
    let error = within(executor.pull(&request(world.image("multi:arm"))))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("no matching manifest for linux/amd64"),
        "{error}"
    );
    executor.delete(&id("indexed"), false).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_refuses_or_sends_wrong_content_fails_the_pull() {
    let world = World::new().await;
    let executor = world.connect().await;
    let challenge = "HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"r\"\r\n\
         Content-Length: 0\r\nConnection: close\r\n\r\n";
    let lie = "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.oci.image.manifest.v1+json\r\n\
         Content-Length: 2\r\nConnection: close\r\n\r\n{}";
    let refusing = serve(challenge).await;
    let lying = serve(lie).await;
    let credentials = RegistryCredentials::Password {
        username: "u".into(),
        password: "secret".into(),
    };
    assert!(!format!("{credentials:?}").contains("secret"));
    let registries = Registries::default();
    let refused = within(log_in(&refusing, &credentials, &registries)).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("docker login"), "{refused}");
    let welcoming =
        serve("HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await;
    let known = within(log_in(&welcoming, &credentials, &registries)).await;
    known.unwrap();
    for auth in [None, Some(credentials)] {
        let request = PullRequest {
            image: format!("{refusing}/app:1"),
            auth,
        };
        let error = within(executor.pull(&request)).await.unwrap_err();
        assert!(
            error.to_string().contains("may require 'docker login'"),
            "{error}"
        );
    }
    let image = format!("{lying}/app@sha256:{}", "2".repeat(64));
    let error = within(executor.pull(&request(image))).await.unwrap_err();
    let Error::NoSuchImage {
        failure: Some(failure),
        ..
    } = &error
    else {
        panic!("{error:?}")
    };
    assert!(
        matches!(
            failure,
            PullFailure::DigestMismatch { .. } | PullFailure::Registry { .. }
        ),
        "{failure:?}"
    );
    let error = within(executor.pull(&request(format!("{lying}/app:1"))))
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            Error::NoSuchImage {
                failure: Some(PullFailure::Malformed { .. }),
                ..
            }
        ),
        "{error:?}"
    );
    let endless = serve_endless_manifest().await;
    let error = within(executor.pull(&request(format!("{endless}/app:1"))))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("manifest cannot be read: longer than"),
        "{error}"
    );
    assert_eq!(executor.images().await.unwrap(), []);
}

/// Answers every request with the same bytes; ends with the test.
async fn serve(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 4096];
            let count = stream.read(&mut buffer).await.unwrap_or(0);
            if count > 0 {
                // A client that has hung up needs no answer.
                drop(stream.write_all(answer.as_bytes()).await);
            }
        }
    });
    address
}

/// Answers every request with spaces until the client hangs up.
async fn serve_endless_manifest() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                // A client refuses an answer that comes before its request.
                let mut request = [0; 4096];
                assert_ne!(stream.read(&mut request).await.unwrap(), 0);
                let mut answer = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_vec();
                while stream.write_all(&answer).await.is_ok() {
                    answer = vec![b' '; 1 << 16];
                }
            });
        }
    });
    address
}

//! The TLS port: who gets in, what the role `release` may do, and the limits.

use futures::future::join_all;
use hyper::Method;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use swarm_agent_engine_api::Role;
use swarm_model::types::StartHold;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::{
    access::{DEADLINE, begin, read_status, status_of},
    support::{
        client::{Response, exchange},
        users::{User, new_root},
        web, with_web,
        world::now,
    },
};

pub(crate) async fn call(user: &User, method: Method, path: &str, body: &Value) -> Response {
    let json = [("content-type", "application/json")];
    let body = (method == Method::POST).then(|| body.to_string());
    exchange(user.connect().await, method, path, body, &json).await
}

pub(crate) async fn get(user: &User, path: &str) -> Response {
    call(user, Method::GET, path, &Value::Null).await
}

/// What the server has sent before it closed the connection.
pub(crate) async fn until_closed(mut stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    let closed = timeout(2 * DEADLINE, stream.read_to_end(&mut bytes)).await;
    drop(closed.expect("the connection is still open"));
    String::from_utf8_lossy(&bytes).into_owned()
}

#[tokio::test]
async fn only_a_certificate_that_the_leader_confirms_gets_in() {
    let engine = with_web().await;
    let forged = engine.client_of(&new_root(), "admin");
    let admin = engine.user(Role::Admin);
    let grant = engine.world.lock().grants[&admin.fingerprint].clone();
    let grants = [(forged.fingerprint.clone(), grant)];
    engine.world.lock().grants.extend(grants);
    let stream = begin(forged.connect().await, "GET /_ping", "").await;
    assert_eq!(until_closed(stream).await, "");
    let plain = TcpStream::connect(engine.tls).await.unwrap();
    let plain = begin(plain, "GET /_ping", "").await;
    assert!(!until_closed(plain).await.contains("HTTP"));

    assert_eq!(get(&admin, "/swarm").await.status, 200);
    engine.world.lock().is_leaderless = true;
    let refusal = (503, "cannot check the user admin: no leader".to_owned());
    assert_eq!(get(&admin, "/containers/json").await.refusal(), refusal);
    assert_eq!(engine.get("/containers/json").await.status, 200);
    engine.world.lock().is_leaderless = false;

    // The next request of an open connection is refused at once.
    let mut open = begin(admin.connect().await, "HEAD /_ping", "").await;
    assert_eq!(read_status(&mut open).await, 200);
    engine.world.lock().grants.clear();
    let next = b"GET /swarm HTTP/1.1\r\nHost: docker\r\n\r\n";
    open.write_all(next).await.unwrap();
    assert!(until_closed(open).await.contains("401 Unauthorized"));
    let refusal = (401, "user admin has been removed".to_owned());
    assert_eq!(get(&admin, "/swarm").await.refusal(), refusal);
}

#[tokio::test]
async fn a_stream_ends_when_its_user_expires() {
    let engine = with_web().await;
    let user = engine.user(Role::View);
    let grants = || engine.world.lock();
    // The fake leader goes on admitting the user, however late the request comes.
    grants()
        .grants
        .get_mut(&user.fingerprint)
        .unwrap()
        .expires_at = now();
    let mut stream = begin(user.connect().await, "GET /events", "").await;
    assert_eq!(read_status(&mut stream).await, 200);
    grants().grants.clear();
    until_closed(stream).await;
}

#[tokio::test]
async fn the_role_release_gets_no_privileges_by_an_update_or_a_rollback() {
    let engine = with_web().await;
    let ci = engine.user(Role::Release);
    let path = async |query: &str| {
        let version = &engine.get("/services/web").await.json()["Version"]["Index"];
        format!("/services/web/update?version={version}{query}")
    };
    let refusal = async |spec: &Value, query: &str| {
        let reply = call(&ci, Method::POST, &path(query).await, spec).await;
        assert_eq!(reply.status, 403);
        reply.refusal().1
    };
    let mut privileged = web(1);
    privileged["TaskTemplate"]["ContainerSpec"]["Labels"] =
        json!({"swarm.container.privileged": "true"});
    let frozen = "not TaskTemplate.ContainerSpec.Labels";
    assert!(refusal(&privileged, "").await.contains(frozen));

    let by_admin = engine.post(&path("").await, privileged.clone()).await;
    assert_eq!(by_admin.status, 200);
    privileged["TaskTemplate"]["ContainerSpec"]["Image"] = json!("busybox:2");
    let text = refusal(&privileged, "").await;
    assert!(text.contains("a service that is privileged"), "{text}");

    assert_eq!(engine.post(&path("").await, web(1)).await.status, 200);
    let text = refusal(&web(1), "&rollback=previous").await;
    assert!(text.contains(frozen), "{text}");

    // While that update waits for its start order, new replicas are still privileged.
    for service in engine.world.lock().services.values_mut() {
        service.start_hold = Some(StartHold {
            in_force: Some(service.spec_version - 1),
            since: now(),
            is_repaired: false,
        });
    }
    let text = refusal(&web(2), "").await;
    assert!(text.contains("a service that is privileged"), "{text}");
}

#[tokio::test]
async fn the_role_release_changes_only_the_image_and_replicas_of_its_own_services() {
    let engine = with_web().await;
    let ci = engine.user(Role::Release);
    let mut db = web(1);
    (db["Name"], db["EndpointSpec"]) = (json!("db"), Value::Null);
    db["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["PASSWORD=planted"]);
    assert_eq!(
        engine.post("/services/create", db.clone()).await.status,
        201
    );
    let update = async |name: &str, spec: &Value, ahead: u64, query: &str| {
        let service = engine.get(&format!("/services/{name}")).await.json();
        let version = service["Version"]["Index"].as_u64().unwrap() + ahead;
        let path = format!("/services/{name}/update?version={version}{query}");
        call(&ci, Method::POST, &path, spec).await
    };
    let with = |member: &str, value: Value| {
        let mut spec = web(3);
        spec["TaskTemplate"]["ContainerSpec"][member] = value;
        spec
    };
    let (released, rollback) = (with("Image", json!("busybox:2")), "&rollback=previous");
    assert_eq!(update("web", &released, 0, "").await.status, 200);
    assert_eq!(update("web", &released, 0, rollback).await.status, 200);
    // As docker-py sends it.
    let completed = get(&ci, "/services/web?insertDefaults=true").await.json();
    assert_eq!(update("web", &completed["Spec"], 0, "").await.status, 200);

    let only = "the role release may change only";
    let root = json!([{"Type": "bind", "Source": "/", "Target": "/host"}]);
    let mounted = with("Mounts", root);
    let frozen = format!(
        "{only} the image, the label swarm.start.release and the replicas, not TaskTemplate.ContainerSpec.Mounts"
    );
    let other = format!("{only} the tag or digest of the image busybox");
    for (name, spec, reason) in [
        ("web", &mounted, frozen.as_str()),
        ("web", &with("Image", json!("other:2")), other.as_str()),
        ("db", &db, "user release may not change the service db"),
    ] {
        let refusal = update(name, spec, 0, "").await.refusal();
        assert_eq!(refusal, (403, reason.to_owned()));
    }
    let early = update("web", &released, 1, "").await.refusal();
    assert!(early.1.ends_with("update out of sequence"), "{early:?}");
    // A rollback must not bring back what an admin has taken away.
    for spec in [mounted, web(2)] {
        let version = engine.get("/services/web").await.json()["Version"]["Index"].clone();
        let path = format!("/services/web/update?version={version}");
        assert_eq!(engine.post(&path, spec).await.status, 200);
    }
    assert_eq!(
        update("web", &web(2), 0, rollback).await.refusal(),
        (403, frozen)
    );

    let listed = get(&ci, "/services").await.json().to_string();
    assert!(
        listed.contains("/host") && !listed.contains("planted"),
        "{listed}"
    );
    assert_eq!(get(&ci, "/distribution/other:2/json").await.status, 403);
    assert_ne!(get(&ci, "/distribution/busybox:2/json").await.status, 403);
    let large = with("Env", json!(["x".repeat(2 << 20)]));
    let (status, reason) = update("web", &large, 0, "").await.refusal();
    assert!(status == 400 && reason.contains("length limit"), "{reason}");
}

#[tokio::test]
async fn clients_of_the_tls_port_starve_neither_each_other_nor_the_main_socket() {
    // As the agent does. Both ends of these connections take twice the usual 1,024 descriptors.
    let (_soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let engine = with_web().await;
    let (greedy, other) = (engine.user(Role::View), engine.user(Role::Discover));
    let large = format!("X-Large: {}\r\n", "x".repeat(200_000));
    assert_eq!(
        status_of(greedy.connect().await, "GET /_ping", &large).await,
        431
    );
    let endless = "Content-Length: 1000000000\r\n";
    assert_eq!(
        status_of(greedy.connect().await, "POST /build", endless).await,
        403
    );

    let (mut streams, mut statuses) = (Vec::new(), Vec::new());
    for _ in 0..17 {
        let batch = [(); 16].map(async |()| {
            let mut stream = begin(greedy.connect().await, "GET /events", "").await;
            (read_status(&mut stream).await, stream)
        });
        for (status, stream) in join_all(batch).await {
            statuses.push(status);
            streams.push(stream);
        }
    }
    // The first two connections may still have counted.
    let admitted = statuses.iter().filter(|status| **status == 200).count();
    assert!(
        (254..=256).contains(&admitted) && statuses.contains(&429),
        "{statuses:?}"
    );

    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(engine.tls).await.unwrap());
    }
    assert_eq!(get(&other, "/services").await.status, 200);
    assert_eq!(engine.get("/services").await.status, 200);
    for stream in silent {
        assert_eq!(until_closed(stream).await, "");
    }
}

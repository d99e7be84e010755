//! Every route with every role, and the limits of the read-only socket.

use std::{path::Path, time::Duration};

use swarm_agent_engine_api::{Role, list_routes};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    time::timeout,
};

use crate::support::with_web;

const DEADLINE: Duration = Duration::from_secs(20);

/// All that `discover` may do. The test of real hosts searches each reply for planted secrets.
const DISCOVER: [&str; 16] = [
    "GET /_ping",
    "GET /containers/json",
    "GET /containers/{id}/json",
    "GET /containers/{id}/stats",
    "GET /events",
    "GET /info",
    "GET /networks",
    "GET /networks/{id}",
    "GET /nodes",
    "GET /nodes/{id}",
    "GET /services",
    "GET /services/{id}",
    "GET /tasks",
    "GET /tasks/{id}",
    "GET /version",
    "HEAD /_ping",
];

async fn send(socket: &Path, head: &str) -> BufReader<UnixStream> {
    let mut stream = UnixStream::connect(socket).await.unwrap();
    // A server that refuses a request may not read all of it.
    drop(stream.write_all(head.as_bytes()).await);
    BufReader::new(stream)
}

async fn read_status(stream: &mut BufReader<UnixStream>) -> u16 {
    let mut line = String::new();
    let read = timeout(DEADLINE, stream.read_line(&mut line));
    read.await.unwrap().unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

async fn status(socket: &Path, request: &str, headers: &str) -> u16 {
    let head = format!("{request} HTTP/1.1\r\nHost: docker\r\n{headers}\r\n");
    read_status(&mut send(socket, &head).await).await
}

#[tokio::test]
async fn every_route_admits_the_roles_that_its_permission_names() {
    let engine = with_web().await;
    let mut open = Vec::new();
    for route in list_routes() {
        let segments = route.path.split('/');
        let segments = segments.map(|it| if it.starts_with('{') { "nosuch" } else { it });
        let path = segments.collect::<Vec<_>>().join("/");
        for version in ["", "/v1.52"] {
            let request = format!("{} {version}{path}", route.method);
            for (role, socket) in [
                (Role::Discover, &engine.read_only),
                (Role::Admin, &engine.socket),
            ] {
                let is_refused = status(socket, &request, "").await == 403;
                assert_eq!(is_refused, !route.is_open_to(role), "{request} {role:?}");
            }
        }
        assert!(route.is_open_to(Role::Admin));
        if route.is_open_to(Role::Discover) {
            open.push(format!("{} {}", route.method, route.path));
        }
    }
    open.sort();
    assert_eq!(open, DISCOVER);
}

#[tokio::test]
async fn no_spelling_of_a_request_passes_the_read_only_socket() {
    let engine = with_web().await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    for (request, headers, expected) in [
        ("HEAD /swarm", "", 403),
        ("GET http://docker/v1.44/swarm", "", 403),
        ("GET /containers/web/attach/ws?stdin=1", upgrade, 403),
        ("GET /nodes/../swarm", "", 404),
        ("GET /nodes/..%2Fswarm", "", 404),
        ("GET //swarm", "", 404),
        (
            "GET /services/web",
            "X-HTTP-Method-Override: DELETE\r\n",
            200,
        ),
        ("GET /services/web", "", 200),
    ] {
        let status = status(&engine.read_only, request, headers).await;
        assert_eq!(status, expected, "{request}");
    }
}

#[tokio::test]
async fn clients_of_the_read_only_socket_cannot_starve_the_main_one() {
    let engine = with_web().await;
    let socket = &engine.read_only;
    let large = format!("X-Large: {}\r\n", "x".repeat(200_000));
    assert_eq!(status(socket, "GET /_ping", &large).await, 431);
    // No reply waits for a body.
    let endless = "Content-Length: 1000000000\r\n";
    assert_eq!(status(socket, "POST /build", endless).await, 403);
    assert_eq!(status(socket, "POST /nosuch", endless).await, 404);

    let mut streams = Vec::new();
    for _ in 0..64 {
        let mut stream = send(socket, "GET /events HTTP/1.1\r\nHost: docker\r\n\r\n").await;
        assert_eq!(read_status(&mut stream).await, 200);
        streams.push(stream);
    }
    let mut queued = send(socket, "GET /_ping HTTP/1.1\r\nHost: docker\r\n\r\n").await;
    assert_eq!(status(&engine.socket, "GET /services", "").await, 200);
    let early = queued.get_ref().try_read(&mut [0]).unwrap_err();
    assert_eq!(early.kind(), std::io::ErrorKind::WouldBlock);
    streams.pop();
    assert_eq!(read_status(&mut queued).await, 200);
}

#[tokio::test]
async fn a_client_that_never_ends_its_request_is_disconnected() {
    let engine = with_web().await;
    let mut stream = send(&engine.read_only, "GET /_ping HTTP/1.1\r\nHost: d").await;
    let ended = timeout(2 * DEADLINE, stream.read_line(&mut String::new())).await;
    assert_eq!(ended.unwrap().unwrap(), 0);
}

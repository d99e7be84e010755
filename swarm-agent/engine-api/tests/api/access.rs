//! Every route with every role, and the limits of the read-only socket.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use futures::future::join_all;
use swarm_agent_engine_api::{Role, list_routes};
use swarm_api::swarm::extensions::page::LINKS_PATH;
use tokio::{
    io::{
        AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader,
    },
    net::UnixStream,
    time::timeout,
};

use crate::support::with_web;

pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// All that `discover` may do. The test of real hosts searches each reply for planted secrets.
const DISCOVER: [&str; 17] = [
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
    "POST /swarm.v1/ui/links",
];

/// What each further role adds.
const VIEW: [&str; 14] = [
    "GET /swarm.v1/bans",
    "GET /swarm.v1/containers",
    "GET /swarm.v1/problems",
    "GET /swarm.v1/releases",
    "GET /swarm.v1/stats",
    "GET /swarm.v1/status",
    "GET /swarm.v1/volumes",
    "GET /traffic/connections",
    "GET /traffic/drops",
    "GET /traffic/matrix",
    "GET /traffic/matrix/history",
    "GET /traffic/policy",
    "GET /traffic/services",
    "GET /traffic/test",
];
const RELEASE: [&str; 16] = [
    "GET /configs",
    "GET /configs/{id}",
    "GET /distribution/{*rest}",
    "GET /secrets",
    "GET /secrets/{id}",
    "GET /services/{id}/logs",
    "GET /tasks/{id}/logs",
    "POST /auth",
    "POST /configs/{id}/update",
    "POST /secrets/{id}/update",
    "POST /services/{id}/update",
    "POST /swarm.v1/plan",
    "POST /swarm.v1/plan/apply",
    "POST /swarm.v1/releases/close",
    "POST /swarm.v1/releases/open",
    "POST /swarm.v1/services/{id}/check",
];

async fn send(socket: &Path, head: &str) -> BufReader<UnixStream> {
    write(UnixStream::connect(socket).await.unwrap(), head).await
}

async fn write<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, head: &str) -> BufReader<S> {
    // A server that refuses a request may not read all of it.
    drop(stream.write_all(head.as_bytes()).await);
    drop(stream.flush().await);
    BufReader::new(stream)
}

pub(crate) async fn begin<S>(stream: S, request: &str, headers: &str) -> BufReader<S>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let head = format!("{request} HTTP/1.1\r\nHost: docker\r\n{headers}\r\n");
    write(stream, &head).await
}

pub(crate) async fn read_status(stream: &mut (impl AsyncBufRead + Unpin)) -> u16 {
    let mut line = String::new();
    let read = timeout(DEADLINE, stream.read_line(&mut line));
    read.await.unwrap().unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

pub(crate) async fn status_of<S>(stream: S, request: &str, headers: &str) -> u16
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    read_status(&mut begin(stream, request, headers).await).await
}

async fn status(socket: &Path, request: &str, headers: &str) -> u16 {
    status_of(UnixStream::connect(socket).await.unwrap(), request, headers).await
}

#[tokio::test]
async fn every_route_admits_the_roles_that_its_permission_names() {
    let engine = with_web().await;
    let users = Role::ALL.map(|role| (role, engine.user(role)));
    let mut added = BTreeMap::<Role, BTreeSet<String>>::new();
    for route in list_routes() {
        let segments = route.path.split('/');
        let segments = segments.map(|it| if it.starts_with('{') { "nosuch" } else { it });
        let path = segments.collect::<Vec<_>>().join("/");
        let request = format!("{} /v1.52{path}", route.method);
        let over_tls = users
            .iter()
            .map(async |(role, user)| (*role, status_of(user.connect().await, &request, "").await));
        let mut statuses = join_all(over_tls).await;
        for request in [request.clone(), request.replace("/v1.52", "")] {
            let read_only = status(&engine.read_only, &request, "").await;
            // A link is for a user, and this socket has none.
            if route.path == LINKS_PATH {
                assert_eq!(read_only, 403);
            } else {
                statuses.push((Role::Discover, read_only));
            }
            statuses.push((Role::Admin, status(&engine.socket, &request, "").await));
        }
        for (role, status) in statuses {
            // This role does not learn which secrets and configs exist.
            let is_hidden =
                role == Role::Release && matches!(&*path, "/secrets/nosuch" | "/configs/nosuch");
            assert_eq!(
                status == 403,
                !route.is_open_to(role) || is_hidden,
                "{request} {role}"
            );
            assert_ne!(status, 401, "{request} {role}");
        }
        let least = Role::ALL.into_iter().find(|role| route.is_open_to(*role));
        let routes = added.entry(least.unwrap()).or_default();
        routes.insert(format!("{} {}", route.method, route.path));
    }
    assert_eq!(Vec::from_iter(&added[&Role::Discover]), DISCOVER);
    assert_eq!(Vec::from_iter(&added[&Role::View]), VIEW);
    assert_eq!(Vec::from_iter(&added[&Role::Release]), RELEASE);
}

#[tokio::test]
async fn a_client_that_half_closes_gets_its_reply_but_no_endless_stream() {
    let engine = with_web().await;
    for socket in [&engine.socket, &engine.read_only] {
        let head = "GET /events HTTP/1.1\r\nHost: docker\r\n\r\n";
        let mut stream = UnixStream::connect(socket)
            .await
            .unwrap()
            .into_std()
            .unwrap();
        // The server cannot run between these two, because the test has one thread.
        std::io::Write::write_all(&mut stream, head.as_bytes()).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        let mut stream = BufReader::new(UnixStream::from_std(stream).unwrap());
        assert_eq!(read_status(&mut stream).await, 200);
        let mut rest = Vec::new();
        let rest = tokio::io::copy(&mut stream, &mut rest);
        timeout(DEADLINE, rest).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn no_spelling_of_a_request_passes_the_read_only_socket() {
    let engine = with_web().await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    for (request, headers, expected) in [
        ("HEAD /swarm", "", 403),
        ("GET http://docker/v1.44/swarm", "", 403),
        ("GET /containers/web/attach/ws?stdin=1", upgrade, 403),
        (
            "GET /containers/json?filters=%7B%22volume%22:%5B%22/a%22%5D%7D",
            "",
            403,
        ),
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

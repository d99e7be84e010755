//! Attach on its three transports. The fake's containers greet, then print their input.

use futures::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};
use tokio_tungstenite::{client_async, tungstenite::Message};

use crate::support::{Engine, refused, with_web};

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: tcp\r\n";

async fn read_through(socket: &mut UnixStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(socket.read_u8().await.unwrap().into());
    }
    text
}

/// Sends a request, and returns the head of the response with the connection.
async fn open(engine: &Engine, line: &str, headers: &str, body: &str) -> (String, UnixStream) {
    let mut socket = UnixStream::connect(&engine.socket).await.unwrap();
    let request = format!("{line} HTTP/1.1\r\nHost: x\r\n{headers}\r\n{body}");
    socket.write_all(request.as_bytes()).await.unwrap();
    (read_through(&mut socket, "\r\n\r\n").await, socket)
}

/// Sends a request and `input`, and returns the head of the response and all that follows.
async fn exchange(engine: &Engine, target: &str, headers: &str, input: &[u8]) -> (String, Vec<u8>) {
    let (head, mut socket) = open(engine, &format!("POST /containers/{target}"), headers, "").await;
    let mut rest = Vec::new();
    if !input.is_empty() {
        socket.write_all(input).await.unwrap();
        socket.shutdown().await.unwrap();
    }
    socket.read_to_end(&mut rest).await.unwrap();
    (head, rest)
}

#[tokio::test]
async fn output_is_framed_with_and_without_an_upgrade_and_goes_on_after_a_half_close() {
    let engine = with_web().await;
    let name = engine.world.lock().containers()[0].name.clone();
    let target = format!("{name}/attach?stream=1&stdin=1&stdout=1");
    let (head, rest) = exchange(&engine, &target, UPGRADE, b"\x10\x11").await;
    assert!(
        head.starts_with("HTTP/1.1 101 UPGRADED") && head.contains("multiplexed-stream"),
        "{head}"
    );
    let expected = b"\x01\0\0\0\0\0\0\x03out\x01\0\0\0\0\0\0\x02\x10\x11";
    assert_eq!(rest, expected, "no detach keys without a terminal");
    let target = format!("{name}/attach?stream=1&stderr=1");
    let (head, rest) = exchange(&engine, &target, "", b"").await;
    assert!(
        head.contains(" 200 ") && !head.contains("chunked"),
        "{head}"
    );
    assert_eq!(rest, b"\x02\0\0\0\0\0\0\x03err");
}

#[tokio::test]
async fn detach_keys_count_although_their_client_no_longer_takes_output() {
    let engine = with_web().await;
    let name = engine.world.lock().containers()[0].name.clone();
    let (_, mut events) = open(&engine, "GET /events?since=1", "", "").await;
    let exec = json!({"Cmd": ["sh"], "Tty": true, "AttachStdin": true, "AttachStderr": true});
    let exec = engine.post(&format!("/containers/{name}/exec"), exec).await;
    let line = format!("POST /exec/{}/start", exec.json()["Id"].as_str().unwrap());
    let headers = format!("{UPGRADE}Content-Type: application/json\r\nContent-Length: 2\r\n");
    let (head, socket) = open(&engine, &line, &headers, "{}").await;
    assert!(head.contains(" 101 "), "{head}");
    let socket = socket.into_std().unwrap();
    socket.shutdown(std::net::Shutdown::Read).unwrap();
    // More than the command takes without printing, so that a write fails before the keys arrive.
    let input = [&vec![b'a'; 1 << 20][..], b"\x10\x11"].concat();
    let mut socket = UnixStream::from_std(socket).unwrap();
    socket.write_all(&input).await.unwrap();
    drop(socket);
    let seen = read_through(&mut events, "exec_die").await;
    assert!(seen.contains("exec_detach"), "{seen}");
}

#[tokio::test]
async fn a_websocket_carries_both_directions_without_frames() {
    let engine = with_web().await;
    let name = engine.world.lock().containers()[0].name.clone();
    let url = format!("ws://x/containers/{name}/attach/ws?stream=1&stdin=1&stdout=1");
    let socket = UnixStream::connect(&engine.socket).await.unwrap();
    let (mut socket, _) = client_async(url, socket).await.unwrap();
    socket.send(Message::text("in")).await.unwrap();
    for expected in ["out", "in"] {
        assert_eq!(
            socket.next().await.unwrap().unwrap(),
            Message::binary(expected)
        );
    }
}

#[tokio::test]
async fn bad_requests_are_refused_and_those_of_attach_in_plain_text() {
    let engine = with_web().await;
    let name = engine.world.lock().containers()[0].name.clone();
    let keys = format!("{name}/attach?detachKeys=ctrl-1");
    for (target, status, text) in [
        ("nosuch/attach", " 404 ", "No such container: nosuch\r\n"),
        (&keys, " 400 ", "Invalid detach keys (ctrl-1) provided\r\n"),
    ] {
        let (head, rest) = exchange(&engine, target, UPGRADE, b"").await;
        assert!(head.contains(status), "{head}");
        assert_eq!(String::from_utf8(rest).unwrap(), text);
    }
    let path = |rest: &str| format!("/containers/{name}/{rest}");
    let exec = json!({"Cmd": ["ls"], "DetachKeys": "ab"});
    let reply = engine.post(&path("exec"), exec).await;
    assert_eq!(
        reply.refusal(),
        refused(400, "Invalid escape keys (ab) provided")
    );
    assert_eq!(engine.get(&path("attach/ws")).await.status, 400);
    for (size, status) in [("h=24&w=80", 200), ("h=24", 400), ("h=-1&w=80", 400)] {
        let reply = engine
            .post(&path(&format!("resize?{size}")), json!({}))
            .await;
        assert_eq!(reply.status, status, "{size}");
    }
}

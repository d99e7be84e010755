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

/// Sends a request and `input`, and returns the head of the response and all that follows.
async fn exchange(engine: &Engine, target: &str, headers: &str, input: &[u8]) -> (String, Vec<u8>) {
    let mut socket = UnixStream::connect(&engine.socket).await.unwrap();
    let request = format!("POST /containers/{target} HTTP/1.1\r\nHost: x\r\n{headers}\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let (mut head, mut rest) = (String::new(), Vec::new());
    while !head.ends_with("\r\n\r\n") {
        head.push(socket.read_u8().await.unwrap().into());
    }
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

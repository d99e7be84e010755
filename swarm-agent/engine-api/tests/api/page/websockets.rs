//! Replies and terminals as WebSockets.

use futures::SinkExt as _;
use hyper::Method;
use serde_json::json;
use tokio_tungstenite::tungstenite::{Message, protocol::frame::coding::CloseCode};

use super::browser::{Browser, STREAM, Socket, next, next_json, with_page};

const EXEC: &str = "swarm.exec.v1";

async fn assert_closes(socket: &mut Socket) {
    let Message::Close(Some(frame)) = next(socket).await else {
        panic!("no close frame");
    };
    assert_eq!(frame.code, CloseCode::Normal);
}

#[tokio::test]
async fn a_websocket_carries_the_reply_that_the_role_gets_to_a_get() {
    let engine = with_page().await;
    let viewer = Browser::logged_in(&engine, json!({})).await;
    for (path, status) in [("/services", 200), ("/services/web/logs?stdout=1", 403)] {
        let mut socket = viewer.socket(path, STREAM).await.unwrap();
        let head = json!({"Status": status, "ContentType": "application/json"});
        assert_eq!(next_json(&mut socket).await, head);
        let body = Message::binary(viewer.get(path).await.body);
        assert_eq!(next(&mut socket).await, body);
        assert_closes(&mut socket).await;
    }
}

#[tokio::test]
async fn a_terminal_carries_bytes_sizes_and_the_exit_code_for_an_admin_alone() {
    let engine = with_page().await;
    let admin = Browser::logged_in(&engine, json!({"Role": "admin"})).await;
    let task = engine.get("/tasks").await.json()[0]["ID"].clone();
    let create = async |command: &str| {
        let path = format!("/tasks/{}/exec", task.as_str().unwrap());
        let streams = json!({"Cmd": [command], "AttachStdin": true, "AttachStdout": true, "AttachStderr": true});
        let exec = admin.send(Method::POST, &path, streams).await.json();
        let id = exec["Id"].as_str().unwrap_or_else(|| panic!("{exec}"));
        format!("/swarm.v1/exec/{id}/ws")
    };
    let path = create("resize").await;
    let viewer = Browser::logged_in(&engine, json!({})).await;
    assert_eq!(viewer.socket(&path, EXEC).await.err(), Some(403));

    let mut socket = admin.socket(&path, EXEC).await.unwrap();
    let bytes = Message::binary(&b"\0\xff\x10\x11"[..]);
    let size = Message::text(r#"{"Height": 24, "Width": 80}"#);
    for (sent, printed) in [(bytes.clone(), bytes), (size, Message::binary("[24, 80]"))] {
        socket.send(sent).await.unwrap();
        assert_eq!(next(&mut socket).await, printed);
    }
    assert_eq!(next_json(&mut socket).await, json!({"ExitCode": 3}));
    assert_closes(&mut socket).await;
    assert_eq!(admin.socket(&path, EXEC).await.err(), Some(409));

    let mut socket = admin.socket(&create("nosuch").await, EXEC).await.unwrap();
    let ended = next_json(&mut socket).await;
    assert_eq!(ended["ExitCode"], 127);
    assert!(ended["Error"].as_str().unwrap().contains("not found"));
    let mut socket = admin.socket(&create("resize").await, EXEC).await.unwrap();
    socket.send(Message::text("ls")).await.unwrap();
    let ended = next_json(&mut socket).await;
    assert!(ended["Error"].as_str().unwrap().contains("as binary"));
}

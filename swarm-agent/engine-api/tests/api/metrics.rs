//! Metrics for Prometheus, on their own address.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use swarm_agent_engine_api::{Api, serve_metrics};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::support::{
    fake_builder::NoBuilder, fake_control::FakeControl, fake_host::FakeHost, with_web,
};

/// The first line of the response, and its content.
async fn get(port: u16, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, content) = response.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), content.to_owned())
}

#[tokio::test]
async fn a_flood_of_scrapes_is_measured_once_and_what_fails_is_named() {
    let engine = with_web().await;
    let world = Arc::clone(&engine.world);
    let api = Api::new(
        Arc::new(FakeControl(Arc::clone(&world))),
        Arc::new(FakeHost(Arc::clone(&world))),
        Arc::new(NoBuilder),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let serving = tokio::spawn(serve_metrics(listener, api));
    let before = world.lock().samples;
    let responses = join_all((0..50).map(|_| get(port, "/metrics"))).await;
    assert!(responses.iter().all(|response| response == &responses[0]));
    assert_eq!(
        world.lock().samples,
        before + 2,
        "two containers, once each"
    );
    let (_, first) = &responses[0];
    for line in [
        "swarm_service_tasks_running{service=\"web\"} 2",
        "swarm_manager_nodes{state=\"ready\"} 2",
        "swarm_measured{part=\"containers\"} 1",
        "engine_daemon_events_subscribers_total 0",
        "fake 7",
    ] {
        assert!(first.contains(line), "{line} is not in {first}");
    }
    let (status, _) = get(port, "/containers/json").await;
    assert_eq!(status, "HTTP/1.0 404 Not Found", "it is not the Engine API");

    world.lock().containers_fail = true;
    let changed = async {
        loop {
            let (_, response) = get(port, "/metrics").await;
            if response != *first {
                return response;
            }
        }
    };
    let failed = timeout(Duration::from_secs(20), changed).await.unwrap();
    assert!(
        failed.contains("swarm_measured{part=\"containers\"} 0"),
        "{failed}"
    );
    assert!(failed.contains("fake 7"), "the rest is there: {failed}");
    serving.abort();
}

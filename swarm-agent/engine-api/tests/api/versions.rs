//! What depends on the version of the API, and the limits of `/events`.

use serde_json::json;

use crate::support::{
    Engine, with_web,
    world::{World, now},
};

#[tokio::test]
async fn replies_follow_the_version_in_the_path() {
    let engine = with_web().await;
    for (path, field) in [
        ("/system/df", "/ImageUsage"),
        ("/containers/json", "/0/Health"),
        ("/networks/ingress", "/Status/IPAM/Subnets"),
    ] {
        for (version, has_it) in [("", false), ("/v1.51", false), ("/v1.52", true)] {
            let reply = engine.get(&format!("{version}{path}")).await.json();
            assert_eq!(reply.pointer(field).is_some(), has_it, "{version} {reply}");
        }
    }
    engine
        .post("/volumes/create", json!({"Name": "data"}))
        .await;
    let until = now().0 / 1_000_000_000 + 1;
    for (version, accept, expected, first) in [
        ("1.51", "*/*", "application/json", b'{'),
        ("1.52", "*/*", "application/x-ndjson", b'{'),
        ("1.52", "application/json-seq", "application/json-seq", 0x1e),
    ] {
        let (path, headers) = (
            format!("/v{version}/events?until={until}"),
            [("accept", accept)],
        );
        let reply = engine.send(hyper::Method::GET, &path, None, &headers).await;
        assert_eq!(
            (reply.header("content-type"), reply.body[0]),
            (expected, first)
        );
    }
}

#[tokio::test]
async fn past_events_are_selected_by_either_limit() {
    let engine = Engine::start(World::fresh()).await;
    engine
        .post("/volumes/create", json!({"Name": "data"}))
        .await;
    let moment = now().0;
    let after = format!("{}.{:09}", moment / 1_000_000_000, moment % 1_000_000_000);
    for (query, expected) in [
        (format!("since=0&until={after}"), 1),
        (format!("until={after}"), 1),
        (format!("since={after}&until={after}"), 0),
        ("until=0".to_owned(), 0),
    ] {
        let body = engine.get(&format!("/events?{query}")).await.body;
        assert_eq!(
            String::from_utf8(body).unwrap().lines().count(),
            expected,
            "{query}"
        );
    }
    let text = "`since` time (2) cannot be after `until` time (1)";
    assert_eq!(
        engine.get("/events?since=2&until=1").await.refusal(),
        (400, text.to_owned())
    );
}

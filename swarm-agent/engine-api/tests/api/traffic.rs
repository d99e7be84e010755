//! The `/traffic` routes, over the fake's two agents: one that replies and one that fails.

use serde_json::{Value, json};
use swarm_model::id::NodeId;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _},
    net::UnixStream,
};

use crate::access::{begin, read_status};
use crate::support::{
    Engine, WORKER_TEXT, audit_log, refused, web, with_web,
    world::{MANAGER, WORKER, World},
};

fn hostname(engine: &Engine, id: &str) -> String {
    let node = engine.world.lock().nodes[&id.parse::<NodeId>().unwrap()].clone();
    node.description.unwrap().hostname
}

#[tokio::test]
async fn a_report_has_the_rows_of_nodes_that_reply_and_the_failures_of_the_others() {
    let engine = Engine::start(World::manager()).await;
    let [manager, worker] = [MANAGER, WORKER].map(|id| hostname(&engine, id));
    for (response, kind) in [
        (engine.get("/traffic/connections").await, "timeout"),
        (engine.get("/traffic/services").await, "not-connected"),
        (engine.get("/traffic/drops").await, "unsupported"),
        (engine.post("/traffic/verify", Value::Null).await, "error"),
    ] {
        let report = response.json();
        assert_eq!(report["Rows"].as_array().unwrap().len(), 1, "{report}");
        assert_eq!(report["Rows"][0]["Node"], manager);
        let message = report["Failures"][0]["Message"].as_str().unwrap();
        let failure = json!({"Node": worker, "Kind": kind, "Message": message});
        assert_eq!(report["Failures"], json!([failure]));
        let warning = report["Warning"].as_str().unwrap();
        let expected = format!("no report from node {worker}: {message}");
        assert_eq!(warning.lines().next(), Some(expected.as_str()));
    }
}

#[tokio::test]
async fn only_an_admin_sees_the_names_that_a_task_has_queried() {
    use swarm_agent_engine_api::Role;
    let engine = Engine::start(World::manager()).await;
    for role in [Role::View, Role::Release, Role::Admin] {
        let stream = engine.user(role).connect().await;
        let mut stream = begin(stream, "GET /traffic/policy", "Connection: close\r\n").await;
        assert_eq!(read_status(&mut stream).await, 200);
        let mut text = String::new();
        drop(stream.read_to_string(&mut text).await);
        assert!(text.contains("Verdict"), "{text}");
        assert_eq!(text.contains("secret.example"), role == Role::Admin);
    }
}

#[tokio::test]
async fn rows_keep_the_json_of_release_0_2_0() {
    let engine = Engine::start(World::manager()).await;
    let node = hostname(&engine, MANAGER);
    let flows = engine.get("/traffic/connections?service=web").await.json();
    let expected = json!([{
        "Node": node, "Service": "web", "Protocol": "", "Client": "", "AsksFor": "",
        "ServedBy": "", "State": "opening", "Idle": 0,
    }]);
    assert_eq!(flows["Rows"], expected);
    let expected = json!([{
        "Node": node, "Service": "", "Network": "", "Task": "", "Address": "", "Open": 0, "New": 0,
        "Packets": 0, "Bytes": 0, "Refused": 0, "Requests": 0, "Handshakes": 0, "HandshakeNs": 0,
        "Ejected": 0,
    }]);
    assert_eq!(
        engine.get("/traffic/services").await.json()["Rows"],
        expected
    );
}

#[tokio::test]
async fn the_selected_nodes_share_the_limit_of_connections() {
    let engine = Engine::start(World::manager()).await;
    let all = engine.get("/traffic/connections").await.json();
    assert_eq!(all["Omitted"], 175_000);
    let twice = format!("/traffic/connections?nodes=self,{MANAGER}");
    let one = engine.get(&twice).await.json();
    assert_eq!(
        (&one["Omitted"], &one["Failures"]),
        (&json!(50_000), &json!([]))
    );
    let warning = one["Warning"].as_str().unwrap();
    assert!(warning.starts_with("50000 more connections"), "{warning}");
    assert_eq!(engine.get("/traffic/drops?nodes=nosuch").await.status, 404);
}

#[tokio::test]
async fn a_worker_refuses_to_call_other_nodes() {
    let engine = Engine::start(World::worker()).await;
    let response = engine.get("/traffic/drops").await;
    assert_eq!(response.refusal(), refused(503, WORKER_TEXT));
}

#[tokio::test]
async fn a_faulty_request_for_bans_changes_nothing() {
    let engine = Engine::start(World::manager()).await;
    for (route, body) in [
        ("add", json!({"Addresses": ["192.0.2.1", "192.0.2.0/33"]})),
        ("add", json!({"Addresses": ["192.0.2.1"], "Duration": 0})),
        ("add", json!({"Addresses": ["192.0.2.1"], "For": 1})),
        ("remove", json!({"Addresses": ["192.0.2.1"], "Duration": 1})),
    ] {
        let response = engine.post(&format!("/swarm.v1/bans/{route}"), body).await;
        assert_eq!(response.status, 400, "{}", response.json());
    }
    assert_eq!(engine.world.lock().asked, [""; 0]);
}

#[tokio::test]
async fn a_capture_is_audited_and_names_the_node_that_is_too_old() {
    let engine = with_web().await;
    let service = engine.get("/services/web").await.json();
    let id = service["ID"].as_str().unwrap();
    for (query, status) in [
        ("", 400),
        ("service=nosuch", 404),
        ("service=web&port=65536", 400),
        ("service=web&length=-1", 400),
    ] {
        let response = engine.get(&format!("/traffic/capture?{query}")).await;
        assert_eq!(response.status, status, "{query}");
    }
    audit_log::take();
    let request = format!("GET /traffic/capture?service={id}&port=80&length=0");
    let socket = UnixStream::connect(&engine.socket).await.unwrap();
    let mut stream = begin(socket, &request, "").await;
    assert_eq!(read_status(&mut stream).await, 200);
    assert_eq!(
        audit_log::take(),
        [format!("done kind=service object=web id={id}")]
    );
    let mut body = Vec::new();
    while !body.ends_with(b" nodes\n") {
        assert_ne!(stream.read_until(b'\n', &mut body).await.unwrap(), 0);
    }
    let (body, worker) = (String::from_utf8_lossy(&body), hostname(&engine, WORKER));
    for part in [
        r#"service: "web", port: 80, snap_len: 262144"#,
        &format!("WARNING: no packets from node {worker}: its agent or the leader is too old"),
        "capturing on 1 of 2 nodes",
    ] {
        assert!(body.contains(part), "{part}: {body}");
    }
}

#[tokio::test]
async fn a_capture_on_the_hosts_network_is_refused() {
    let engine = Engine::start(World::manager()).await;
    let mut spec = web(1);
    spec["TaskTemplate"]["Networks"] = json!([{"Target": "host"}]);
    spec["EndpointSpec"] = Value::Null;
    assert_eq!(engine.post("/services/create", spec).await.status, 201);
    let response = engine.get("/traffic/capture?service=web").await;
    assert_eq!(response.status, 400);
    let text = "service web uses the network host: run tcpdump on its nodes";
    assert_eq!(response.json()["message"], text);
}

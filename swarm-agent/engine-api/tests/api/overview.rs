//! What the page's overview reads, and how much of it each role gets.

use hyper::Method;
use serde_json::{Value, json};
use swarm_agent_engine_api::Role;
use swarm_model::types::TaskState;

use crate::support::{Engine, client::exchange, with_web};

async fn get_as(engine: &Engine, role: Role, path: &str) -> Value {
    let stream = engine.user(role).connect().await;
    exchange(stream, Method::GET, path, None, &[]).await.json()
}

#[tokio::test]
async fn a_viewer_reads_why_a_task_failed_unless_that_could_quote_a_password() {
    let engine = with_web().await;
    let exit = "task: non-zero exit (3)";
    let mount = "failed to mount local volume: mount //jo:planted@files";
    for (error, public) in [(exit, exit), (mount, "only the role admin can read")] {
        for task in engine.world.lock().tasks.values_mut() {
            (task.status.state, task.status.err) = (TaskState::Failed, error.to_owned());
        }
        let tasks = get_as(&engine, Role::Discover, "/tasks").await;
        assert_eq!(tasks[0]["Status"].get("Err"), None);
        let one = format!("/tasks/{}", tasks[0]["ID"].as_str().unwrap());
        for (path, pointer) in [
            ("/tasks", "/0/Status/Err"),
            (&one, "/Status/Err"),
            ("/swarm.v1/problems", "/Problems/0/Cause"),
        ] {
            for (role, expected) in [
                (Role::View, public),
                (Role::Release, error),
                (Role::Admin, error),
            ] {
                let reply = get_as(&engine, role, path).await;
                let shown = reply.pointer(pointer).unwrap().as_str().unwrap();
                assert!(shown.starts_with(expected), "{role} {path}: {shown}");
            }
        }
    }
}

#[tokio::test]
async fn without_a_leader_the_only_problem_is_the_quorum() {
    let engine = with_web().await;
    engine.world.lock().is_leaderless = true;
    let reply = engine.get("/swarm.v1/problems").await.json();
    let problems = reply["Problems"].as_array().unwrap();
    assert_eq!((&reply["HasQuorum"], problems.len()), (&json!(false), 1));
    let shown = ["Kind", "Severity", "Object"].map(|name| &problems[0][name]);
    assert_eq!(shown, ["quorum", "error", "swarm"]);
}

#[tokio::test]
async fn stats_name_silent_nodes_and_refuse_unknown_names() {
    let engine = with_web().await;
    let all = get_as(&engine, Role::View, "/swarm.v1/stats?services=web").await;
    assert_eq!(all["Nodes"].as_array().unwrap().len(), 1);
    assert_eq!(all["Failures"][0]["Kind"], "timeout");
    let own = engine.get("/swarm.v1/stats?nodes=self").await.json();
    assert_eq!(
        (&own["Nodes"], &own["Failures"]),
        (&all["Nodes"], &json!([]))
    );
    for parameter in ["nodes", "services"] {
        let path = format!("/swarm.v1/stats?{parameter}=nosuch");
        assert_eq!(engine.get(&path).await.status, 404);
    }
}

#[tokio::test]
async fn standalone_containers_of_all_nodes_are_listed_and_their_volumes_only_for_an_admin() {
    let engine = with_web().await;
    for (role, volumes) in [(Role::Admin, json!(["data"])), (Role::View, json!([]))] {
        let report = get_as(&engine, role, "/swarm.v1/containers").await;
        let row = &report["Rows"][0];
        assert_eq!((&row["Name"], &row["Volumes"]), (&json!("tool"), &volumes));
        assert_eq!(report["Failures"][0]["Kind"], "unsupported");
    }
}

#[tokio::test]
async fn a_viewer_reads_the_last_network_test() {
    let engine = with_web().await;
    let none = get_as(&engine, Role::View, "/traffic/test").await;
    assert_eq!(none, json!({"Time": null, "Report": null}));
    let report = engine.post("/traffic/test", Value::Null).await.json();
    let last = get_as(&engine, Role::View, "/traffic/test").await;
    assert_eq!((&last["Report"], last["Time"].is_string()), (&report, true));
}

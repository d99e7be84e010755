//! The bundle for bug reports: its files, what it leaves out, and what it names as missing.

use serde_json::{Value, json};
use swarm_api::swarm::extensions::bundle::{DiagnosticBundle, PATH};
use swarm_model::types::TaskState;

use crate::support::{
    Engine, WORKER_TEXT, web,
    world::{WORKER_TOKEN, World},
};

async fn bundle(engine: &Engine) -> DiagnosticBundle {
    serde_json::from_value(engine.post(PATH, Value::Null).await.json()).unwrap()
}

#[tokio::test]
async fn a_bundle_has_the_objects_and_the_log_without_their_passwords() {
    let engine = Engine::start(World::manager()).await;
    let mut spec = web(1);
    spec["Labels"] = json!({"traefik.users": "planted-label", "swarm.node.wait": "7m"});
    let container = &mut spec["TaskTemplate"]["ContainerSpec"];
    container["Env"] = json!(["KEY=planted-value"]);
    container["Args"] = json!(["planted-argument"]);
    container["Labels"] = json!({"users": "planted-label"});
    assert_eq!(engine.post("/services/create", spec).await.status, 201);
    engine.world.lock().asked = vec![format!("refused planted-value and {WORKER_TOKEN}")];
    for task in engine.world.lock().tasks.values_mut() {
        task.status.state = TaskState::Failed;
        task.status.err = "unhealthy container; health check: planted-output".to_owned();
    }
    let problems = engine.get("/swarm.v1/problems").await.json();
    assert!(problems.to_string().contains("planted"), "{problems}");

    let bundle = bundle(&engine).await;
    assert!(!json!(bundle).to_string().contains("planted"), "{bundle:?}");
    let names: Vec<_> = bundle.files.keys().map(String::as_str).collect();
    assert_eq!(
        names.join(" "),
        "events.jsonl info.json network-test.json networks.json nodes.json \
         nodes/refnode2-mkofyo/agent.log services.json status.json tasks.json version.json"
    );
    assert_eq!(
        bundle.files["nodes/refnode2-mkofyo/agent.log"],
        "refused [redacted] and SWMTKN-[redacted]"
    );
    let services: Value = serde_json::from_str(&bundle.files["services.json"]).unwrap();
    let labels = json!({"traefik.users": null, "swarm.node.wait": "7m"});
    assert_eq!(services[0]["Spec"]["Labels"], labels);
    let missing = json!({"nodes/refnode3-i1qd51": "the disk is full"});
    assert_eq!(json!(bundle.missing), missing);
}

#[tokio::test]
async fn a_workers_bundle_has_its_own_files_and_names_the_rest() {
    let bundle = bundle(&Engine::start(World::worker()).await).await;
    for name in ["version.json", "nodes/refnode2-i1qd51/agent.log"] {
        assert!(bundle.files.contains_key(name), "{bundle:?}");
    }
    for name in ["other nodes", "nodes.json", "services.json", "tasks.json"] {
        assert_eq!(bundle.missing[name], WORKER_TEXT);
    }
}

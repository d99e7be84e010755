//! The lines of the audit log.

use hyper::Method;
use serde_json::{Value, json};
use swarm_agent_engine_api::{Role, list_routes};

use crate::{
    support::{Engine, audit_log, web, with_web},
    tls::call,
};

/// The object's identifier, and the path at which it is updated.
async fn update_path(engine: &Engine, path: &str) -> (String, String) {
    let object = engine.get(path).await.json();
    let (id, version) = (object["ID"].as_str().unwrap(), &object["Version"]["Index"]);
    (id.to_owned(), format!("{path}/update?version={version}"))
}

#[test]
fn only_known_routes_differ_from_what_their_method_suggests() {
    let unusual = list_routes().into_iter();
    let unusual = unusual.filter(|it| !it.discloses() && it.changes() == it.method.is_safe());
    let mut unusual: Vec<_> = unusual
        .map(|it| format!("{} {}", it.method, it.path))
        .collect();
    unusual.sort();
    let expected = [
        "GET /containers/{id}/attach/ws",
        "GET /swarm.v1/exec/{id}/ws",
        "POST /containers/{id}/wait",
        "POST /swarm.v1/services/preview",
        "POST /swarm.v1/services/{id}/check",
    ];
    assert_eq!(unusual, expected);
}

#[tokio::test]
async fn reading_a_token_a_key_a_config_a_log_or_a_file_leaves_a_line() {
    let engine = with_web().await;
    let body = json!({"Name": "site", "Data": "cGxhbnRlZA=="});
    let config = engine.post("/configs/create", body).await.json();
    let config = config["ID"].as_str().unwrap();
    let (service, _) = update_path(&engine, "/services/web").await;
    let task = engine.world.lock().tasks.values().next().unwrap().clone();
    let container = engine.world.lock().containers().remove(0);
    let (id, name) = (&container.id, &container.name);
    let of_container = format!("done kind=container object={name} id={id}");
    audit_log::take();
    for (path, line) in [
        ("/swarm".to_owned(), "done kind=swarm".to_owned()),
        ("/swarm/unlockkey".into(), "done kind=swarm".into()),
        ("/configs".into(), "done kind=config".into()),
        (
            format!("/configs/{config}"),
            format!("done kind=config object=site id={config}"),
        ),
        (
            format!("/services/{service}/logs?stdout=1"),
            format!("done kind=service object=web id={service}"),
        ),
        (
            format!("/tasks/{}/logs?stdout=1", task.id),
            format!("done kind=task object={} id={}", task.name(), task.id),
        ),
        (
            format!("/containers/{id}/logs?stdout=1"),
            of_container.clone(),
        ),
        (format!("/containers/{id}/export"), of_container.clone()),
        (
            format!("/containers/{id}/archive?path=/etc/hosts"),
            format!("{of_container} file=/etc/hosts"),
        ),
    ] {
        engine.get(&path).await;
        assert_eq!(audit_log::take(), [line], "{path}");
    }
    for path in ["/services/web", "/secrets", "/nodes", "/info"] {
        assert_eq!(engine.get(path).await.status, 200);
    }
    assert_eq!(audit_log::take(), [""; 0]);
}

#[tokio::test]
async fn a_line_has_the_name_beside_the_id_and_the_changed_fields_without_values() {
    let engine = with_web().await;
    let ci = engine.user(Role::Release);
    let (service, update) = update_path(&engine, "/services/web").await;
    let of_web = format!("kind=service object=web id={service}");
    let mut expected = vec![format!("done {of_web}")];

    let mut spec = web(2);
    spec["TaskTemplate"]["ContainerSpec"]["CapabilityAdd"] = json!(["ALL"]);
    call(&ci, Method::POST, &update, &spec).await;
    engine.post(&update, spec).await;
    let fields = "fields=TaskTemplate.ContainerSpec.CapabilityAdd";
    expected.extend(["refused", "done"].map(|result| format!("{result} {of_web} {fields}")));

    let task = engine
        .world
        .lock()
        .tasks
        .values()
        .next_back()
        .unwrap()
        .clone();
    let exec = format!("/tasks/{}/exec", task.id);
    engine.post(&exec, json!({"Cmd": ["planted"]})).await;
    expected.push(format!(
        "done kind=task object={} id={}",
        task.name(),
        task.id
    ));
    engine.delete(&format!("/services/{service}")).await;
    expected.push(format!("done {of_web}"));

    let labels = json!({"com.docker.stack.namespace": "shop"});
    for (kind, body) in [
        ("network", json!({"Name": "back", "Driver": "overlay"})),
        (
            "secret",
            json!({"Name": "back", "Data": "cGxhbnRlZA==", "Labels": labels}),
        ),
    ] {
        let created = engine.post(&format!("/{kind}s/create"), body).await.json();
        let id = created["ID"]
            .as_str()
            .or_else(|| created["Id"].as_str())
            .unwrap();
        engine.delete(&format!("/{kind}s/{id}")).await;
        expected.extend(vec![format!("done kind={kind} object=back id={id}"); 2]);
    }

    let user = json!({"Name": "jo", "Role": "release", "Services": ["web"], "AllowLogs": true});
    engine.post("/swarm.v1/users", user).await;
    expected.push("done kind=user object=jo fields=AllowLogs granted=release web".into());

    let mut node = engine.get("/nodes/self").await.json();
    let (id, update) = update_path(&engine, "/nodes/self").await;
    node["Spec"]["Labels"] = json!({"zone": "planted"});
    engine.post(&update, node["Spec"].take()).await;
    let name = node["Description"]["Hostname"].as_str().unwrap();
    expected.push(format!(
        "done kind=node object={name} id={id} fields=Labels"
    ));

    let spec: Value = engine.get("/swarm").await.json()["Spec"].take();
    let (_, update) = update_path(&engine, "/swarm").await;
    engine
        .post(&format!("{update}&rotateManagerToken=true"), spec)
        .await;
    expected
        .extend(["", "", " fields=JoinTokens.Manager"].map(|it| format!("done kind=swarm{it}")));
    assert_eq!(audit_log::take(), expected);
}

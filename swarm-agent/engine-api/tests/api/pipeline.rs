//! The requests of a pipeline with the role `release`: logins, logs and stacks.

use hyper::Method;
use serde_json::{Value, json};
use swarm_agent_engine_api::Role;
use swarm_model::types::{Controller, Decision, TaskState};

use crate::{
    support::{Engine, audit_log, refused, users::User, web, with_web, world::World},
    tls::{call, get},
};

const PLANTED: &str = "cGxhbnRlZA==";

fn of_shop(name: &str, image: &str, password: &str) -> Value {
    json!({
        "Name": name,
        "Labels": {"com.docker.stack.namespace": "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Env": [format!("PASSWORD={password}")]}},
    })
}

/// A stack of which the user has only the service `app`.
async fn shop() -> (Engine, User) {
    let engine = Engine::start(World::manager()).await;
    let app = of_shop("app", "registry.example/app:1", "own");
    assert_eq!(engine.post("/services/create", app).await.status, 201);
    let ci = engine.user(Role::Release);
    let db = of_shop("db", "postgres:18", "planted");
    assert_eq!(engine.post("/services/create", db).await.status, 201);
    (engine, ci)
}

#[tokio::test]
async fn the_role_release_logs_in_only_to_the_registries_of_its_services() {
    let (_engine, ci) = shop().await;
    for (registry, password, status) in [
        ("https://registry.example/v2/", "right", 200),
        ("registry.example", "wrong", 401),
        ("registry.example:5000", "right", 403),
        ("", "right", 403),
    ] {
        let login = json!({"username": "ci", "password": password, "serveraddress": registry});
        let reply = call(&ci, Method::POST, "/auth", &login).await;
        assert_eq!(reply.status, status, "{registry}");
    }
}

#[tokio::test]
async fn the_role_release_reads_the_logs_of_its_own_services_if_it_was_allowed_to() {
    let engine = with_web().await;
    let ci = engine.user(Role::Release);
    let mut db = web(1);
    (db["Name"], db["EndpointSpec"]) = (json!("db"), Value::Null);
    assert_eq!(engine.post("/services/create", db).await.status, 201);
    let statuses = async |name: &str| {
        let tasks = engine.world.lock().tasks.clone();
        let task = tasks
            .values()
            .find(|it| it.service_annotations.name == name);
        let of_task = format!("/tasks/{}/logs?stdout=1", task.unwrap().id);
        let of_service = format!("/services/{name}/logs?stdout=1");
        [
            get(&ci, &of_service).await.status,
            get(&ci, &of_task).await.status,
        ]
    };
    assert_eq!(statuses("web").await, [403; 2]);
    for grant in engine.world.lock().grants.values_mut() {
        grant.allows_logs = true;
    }
    assert_eq!(
        [statuses("web").await, statuses("db").await],
        [[200; 2], [403; 2]]
    );
}

#[tokio::test]
async fn another_service_of_the_stack_stays_as_it_is_and_confirms_no_guess() {
    let (engine, ci) = shop().await;
    let before = engine.get("/services/db").await.json();
    let update = format!("/services/db/update?version={}", before["Version"]["Index"]);
    let pinned = format!("postgres:18@sha256:{}", "0".repeat(64));
    audit_log::take();
    for path in [update.as_str(), "/swarm.v1/services/db/check"] {
        let right = call(
            &ci,
            Method::POST,
            path,
            &of_shop("db", "postgres:18", "planted"),
        )
        .await;
        let wrong = call(&ci, Method::POST, path, &of_shop("db", &pinned, "guess")).await;
        assert_eq!((right.status, right.json()), (200, wrong.json()));
        assert!(
            right.json()["Warnings"][0]
                .as_str()
                .unwrap()
                .starts_with("db stays as it is")
        );
        let newer = call(
            &ci,
            Method::POST,
            path,
            &of_shop("db", "postgres:19", "guess"),
        )
        .await;
        let text = "user release may not change the service db: TaskTemplate.ContainerSpec.Image";
        assert_eq!(newer.refusal(), refused(403, text));
    }
    assert_eq!(engine.get("/services/db").await.json(), before);
    let lines = audit_log::take();
    let results: Vec<_> = lines.iter().filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(results, ["ignored", "ignored", "refused", "refused"]);
}

#[tokio::test]
async fn the_role_release_reads_and_changes_no_file_and_other_content_is_refused() {
    let (engine, ci) = shop().await;
    let file = |name: &str, stack: &str, data: &str| json!({"Name": name, "Labels": {"com.docker.stack.namespace": stack}, "Data": data});
    for list in ["/secrets", "/configs"] {
        for (name, stack) in [("key", "shop"), ("other", "bank")] {
            let create = format!("{list}/create");
            assert_eq!(
                engine
                    .post(&create, file(name, stack, PLANTED))
                    .await
                    .status,
                201
            );
        }
        let before = engine.get(list).await.json();
        audit_log::take();
        let key = get(&ci, &format!("{list}/key")).await.json();
        assert_eq!(
            key["Spec"],
            json!({"Name": "key", "Labels": {"com.docker.stack.namespace": "shop"}})
        );
        assert_eq!(get(&ci, list).await.json(), json!([key]));
        assert_eq!(audit_log::take(), [""; 0]);

        let query = format!("version={}&keepContent=1", key["Version"]["Index"]);
        for (name, stack, data, status) in [
            ("key", "shop", PLANTED, 200),
            ("key", "shop", "Z3Vlc3M=", 403),
            ("key", "bank", PLANTED, 403),
            ("other", "bank", PLANTED, 403),
            ("nosuch", "bank", PLANTED, 403),
        ] {
            let path = format!("{list}/{name}/update?{query}");
            let reply = call(&ci, Method::POST, &path, &file(name, stack, data)).await;
            assert_eq!(reply.status, status, "{path} {stack} {data}");
        }
        assert_eq!(get(&ci, &format!("{list}/other")).await.status, 403);
        assert_eq!(engine.get(list).await.json(), before);
    }
}

#[tokio::test]
async fn the_role_release_gets_a_health_checks_output_only_with_the_logs() {
    let engine = with_web().await;
    let ci = engine.user(Role::Release);
    let error = "unhealthy container; health check: planted (exit code 1)";
    for task in engine.world.lock().tasks.values_mut() {
        (task.status.state, task.status.err) = (TaskState::Failed, error.to_owned());
    }
    for service in engine.world.lock().services.values_mut() {
        let rollback = Decision::done(Controller::Update, "rollback", "rolled back");
        service.decisions.push(rollback.with_detail(error));
    }
    for allows_logs in [false, true] {
        for grant in engine.world.lock().grants.values_mut() {
            grant.allows_logs = allows_logs;
        }
        for path in ["/tasks", "/services", "/services/web", "/swarm.v1/status"] {
            let reply = get(&ci, path).await.json().to_string();
            let shown = ["unhealthy", "planted"].map(|word| reply.contains(word));
            assert_eq!(shown, [true, allows_logs], "{path}: {reply}");
        }
    }
}

#[tokio::test]
async fn the_role_release_gets_plans_only_of_what_it_may_do_and_confirms_no_guess() {
    let (_engine, ci) = shop().await;
    let plan = async |body: Value| call(&ci, Method::POST, "/swarm.v1/plan", &body).await;
    let of = |spec: Value| json!({"Services": [{"Spec": spec}]});
    audit_log::take();
    let own = plan(of(of_shop("app", "registry.example/app:2", "own")))
        .await
        .json();
    let image = "image: registry.example/app:1 -> registry.example/app:2";
    assert_eq!(
        (&own["Changed"], &own["Steps"][0]["Details"]),
        (&json!(true), &json!([image]))
    );
    let lines = audit_log::take();
    assert!(
        lines.len() == 1 && lines[0].contains("object=app"),
        "{lines:?}"
    );
    for body in [
        of(of_shop("app", "registry.example/app:1", "other")),
        of(of_shop("db", "postgres:18", "planted")),
        of(of_shop("db", "postgres:18", "guess")),
        of(of_shop("new", "postgres:18", "")),
        json!({"Secrets": [{"Name": "key", "Data": PLANTED}]}),
        json!({"Remove": ["app"]}),
    ] {
        assert_eq!(plan(body.clone()).await.status, 403, "{body}");
    }
}

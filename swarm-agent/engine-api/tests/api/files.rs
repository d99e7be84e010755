//! Secrets and configs over HTTP, and through the stock client.

use serde_json::json;

use crate::support::{Engine, refused, world::World};

#[tokio::test]
async fn the_content_of_a_config_is_shown_and_that_of_a_secret_is_not() {
    let engine = Engine::start(World::manager()).await;
    for (kind, shown) in [("secret", None), ("config", Some(json!("dG9wc2VjcmV0")))] {
        let list = format!("/{kind}s");
        let body = json!({"Name": "key", "Labels": {"a": "b"}, "Data": "dG9wc2VjcmV0"});
        let created = engine.post(&format!("{list}/create"), body.clone()).await;
        assert_eq!(created.status, 201);
        let id = created.json()["ID"].as_str().unwrap().to_owned();
        let again = engine.post(&format!("{list}/create"), body.clone()).await;
        let text = format!("rpc error: code = AlreadyExists desc = {kind} key already exists");
        assert_eq!(again.refusal(), refused(409, &text));

        let one = engine.get(&format!("{list}/key")).await.json();
        assert_eq!(one["Spec"].get("Data"), shown.as_ref(), "{one}");
        assert_eq!(engine.get(&list).await.json(), json!([one]));
        for (filter, found) in [("name", true), ("names", false)] {
            let path = format!("{list}?filters=%7B%22{filter}%22%3A%5B%22k%22%5D%7D");
            let listed = engine.get(&path).await.json();
            assert_eq!(listed != json!([]), found, "{filter}");
        }

        let version = one["Version"]["Index"].as_u64().unwrap();
        let update = format!("{list}/{id}/update?version={version}");
        let mut changed = body;
        changed["Data"] = json!("b3RoZXI=");
        let text = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed";
        assert_eq!(
            engine.post(&update, changed).await.refusal(),
            refused(400, text)
        );
        let labels = json!({"Name": "key", "Labels": {"c": "d"}});
        assert_eq!(engine.post(&update, labels).await.status, 200);
        let one = engine.get(&format!("{list}/{id}")).await.json();
        assert_eq!(one["Spec"]["Labels"], json!({"c": "d"}));
        assert_eq!(one["Spec"].get("Data"), shown.as_ref());

        assert_eq!(engine.delete(&format!("{list}/key")).await.status, 204);
        let gone = engine.delete(&format!("{list}/key")).await.refusal();
        assert_eq!(gone, refused(404, &format!("{kind} key not found")));
    }
}

#[tokio::test]
async fn a_worker_shows_no_secrets() {
    let engine = Engine::start(World::worker()).await;
    for path in ["/secrets", "/secrets/key", "/configs"] {
        assert_eq!(engine.get(path).await.status, 503, "{path}");
    }
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_stores_secrets_and_gives_them_to_services() {
    let engine = Engine::start(World::manager()).await;
    let file = engine.socket.with_file_name("key");
    std::fs::write(&file, "topsecret").unwrap();
    let create = format!("secret create -l a=b key {}", file.display());
    assert_eq!(engine.prints(&create).await, "<25>\n");
    let listed = engine
        .prints("secret ls --format {{.Name}}:{{.Labels}}")
        .await;
    assert_eq!(listed, "key:a=b\n");
    let service = "service create -d --no-resolve-image --name web --secret source=key,target=/k,uid=33,mode=0400 busybox";
    assert_eq!(engine.prints(service).await, "<25>\n");
    let services = engine.get("/services/web").await.json();
    let secret = &services["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0];
    let file = json!({"Name": "/k", "UID": "33", "GID": "0", "Mode": 0o400});
    assert_eq!(
        (&secret["File"], &secret["SecretName"]),
        (&file, &json!("key"))
    );
    assert_eq!(engine.prints("secret rm key").await, "key\n");
}

//! The stock `docker` client with images, volumes, events and commands in containers.

use serde_json::{Value, json};
use swarm_api::system::events::Event;

use crate::support::{
    Engine, with_web,
    world::{World, now},
};

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_pulls_shows_and_removes_images() {
    let engine = Engine::start(World::fresh()).await;
    let pulled = engine.prints("pull alpine:3.10").await;
    let digest = "cd".repeat(32);
    assert_eq!(
        pulled,
        format!(
            "3.10: Pulling from library/alpine\nabababababab: Pull complete\nDigest: sha256:{digest}\n\
             Status: Downloaded newer image for alpine:3.10\ndocker.io/library/alpine:3.10\n"
        )
    );
    assert_eq!(
        engine.refuses("pull nosuch").await,
        "Error response from daemon: No such image: docker.io/library/nosuch:latest\n"
    );
    let ran = engine.docker("login -u me -p right quay.io").await;
    assert!(ran.stdout.contains("Login Succeeded"), "{ran:?}");
    let refused = engine.refuses("login -u me -p wrong quay.io").await;
    assert!(refused.contains("quay.io does not know me"), "{refused}");
    let shown = engine
        .prints("image inspect busybox --format {{.Os}}/{{.Config.Cmd}}")
        .await;
    assert_eq!(shown, "linux/[sh]\n");
    let removed = engine.prints("image rm busybox").await;
    assert_eq!(removed, "Untagged: busybox:latest\nDeleted: sha256:<12>\n");
    let missing = engine.refuses("image inspect nosuch").await;
    assert_eq!(
        missing,
        "Error response from daemon: No such image: nosuch:latest\n"
    );
    assert_eq!(
        engine.world.lock().asked,
        [
            "pull docker.io/library/alpine:3.10",
            "pull docker.io/library/nosuch:latest",
            "remove image busybox:latest",
            "remove image sha256:2414600c5d61"
        ]
    );
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_tags_pushes_imports_and_searches_images() {
    let engine = Engine::start(World::fresh()).await;
    engine.prints("tag 2414 quay.io/a/b").await;
    assert_eq!(
        engine.prints("push --all-tags busybox").await,
        "The push refers to repository [docker.io/library/busybox]\naa: Mounted from a/b\n\
         latest: digest: sha256:cd size: 7\n"
    );
    engine.prints("pull --all-tags alpine").await;
    let import = "import --change=CMD\tsh --change=USER\tme https://a.example/b.tar";
    assert_eq!(engine.prints(import).await, "sha256:ef\n");
    let found = engine.prints("search --filter stars=1 --format {{.Name}} r:1/web");
    assert_eq!(found.await, "web\n");
    for (line, text) in [
        (
            "push busybox:2",
            "An image does not exist locally with the tag: busybox",
        ),
        ("tag nosuch a", "No such image: nosuch:latest"),
        (
            "import --change=RUN\tx https://a.example/b.tar",
            "RUN is not a valid change command",
        ),
        ("commit nosuch", "No such container: nosuch"),
    ] {
        let refused = engine.refuses(line).await;
        assert!(refused.contains(text), "{line}: {refused}");
    }
    assert_eq!(
        engine.world.lock().asked,
        [
            "tag 2414 quay.io/a/b:latest",
            "push busybox:latest",
            "pull docker.io/library/alpine:1",
            "pull docker.io/library/alpine:2",
            r#"import Url("https://a.example/b.tar") {"User":"me","Cmd":["/bin/sh","-c","sh"]}"#,
        ]
    );
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_manages_volumes_and_sees_what_they_use() {
    let engine = Engine::start(World::fresh()).await;
    let nfs = "volume create --opt type=nfs --opt o=addr=10.0.0.9,rw --opt device=:/data --label a=b shared";
    assert_eq!(engine.prints(nfs).await, "shared\n");
    engine.prints("volume create plain").await;
    let shown = engine
        .prints("volume inspect shared --format {{.Driver}}:{{.Options.device}}")
        .await;
    assert_eq!(shown, "local::/data\n");
    let all = engine
        .get("/volumes?filters=%7B%22label%22%3A%5B%22a%22%5D%7D")
        .await
        .json();
    assert_eq!(all["Volumes"][0]["Options"]["type"], "nfs");
    assert_eq!(all["Volumes"].as_array().unwrap().len(), 1);
    let usage = engine
        .prints("system df --format {{.Type}}={{.Size}}")
        .await;
    assert_eq!(
        usage,
        "Images=1MB\nContainers=0B\nLocal Volumes=4MB\nBuild Cache=0B\n"
    );
    // Only volumes without a name are removed unless all are asked for.
    assert_eq!(
        engine.prints("volume prune -f").await,
        "Total reclaimed space: 0B\n"
    );
    let pruned = engine.prints("volume prune -f -a --filter label!=a").await;
    assert_eq!(
        pruned,
        "Deleted Volumes:\nplain\n\nTotal reclaimed space: 2MB\n"
    );
    let with_options = engine.prints("volume prune -f -a").await;
    assert_eq!(with_options, "Total reclaimed space: 0B\n");
    assert_eq!(engine.prints("volume rm shared").await, "shared\n");
    let missing = engine.refuses("volume rm shared").await;
    assert_eq!(
        missing,
        "Error response from daemon: get shared: no such volume\n"
    );
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_removes_everything_that_is_unused() {
    let engine = Engine::start(World::manager()).await;
    engine.prints("network create -d overlay idle").await;
    let pruned = engine.prints("system prune -f -a --volumes").await;
    assert!(pruned.contains("Deleted Networks:\nidle\n"), "{pruned}");
    assert!(pruned.contains("deleted: sha256:<12>"), "{pruned}");
    assert!(pruned.ends_with("Total reclaimed space: 1MB\n"), "{pruned}");
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn events_of_the_cluster_and_of_the_node_are_streamed_and_replayed() {
    let world = World::manager();
    let change = |kind: &str, name: &str| Event {
        kind: kind.to_owned(),
        action: "create".to_owned(),
        id: name.to_owned(),
        attributes: [("name".to_owned(), name.to_owned())].into(),
        swarm: true,
        at: now(),
        ..Event::default()
    };
    world.lock().changes = vec![change("service", "web"), change("task", "web.1")];
    let engine = Engine::start(world).await;
    engine.prints("volume create data").await;
    let events_for = |filters: Value| {
        let filters = filters.to_string();
        let engine = &engine;
        async move {
            let until = now().0 / 1_000_000_000 + 1;
            let path = format!("/events?since=1&until={until}&filters={}", escape(&filters));
            let body = engine.get(&path).await.body;
            let lines = String::from_utf8(body).unwrap();
            let show = |line: &str| {
                let event: Value = serde_json::from_str(line).unwrap();
                let (scope, kind) = (&event["scope"], &event["Type"]);
                let (action, id) = (&event["Action"], &event["Actor"]["ID"]);
                format!("{scope} {kind} {action} {id}").replace('"', "")
            };
            lines.lines().map(show).collect::<Vec<_>>()
        }
    };
    let mut all = events_for(json!({})).await;
    all.sort();
    assert_eq!(
        all,
        ["local volume create data", "swarm service create web"]
    );
    assert_eq!(
        events_for(json!({"service": ["web"]})).await,
        ["swarm service create web"]
    );
    assert_eq!(
        events_for(json!({"type": ["task"]})).await,
        ["swarm task create web.1"]
    );
}

/// Percent-encodes a query value.
fn escape(text: &str) -> String {
    text.bytes()
        .fold(String::new(), |text, byte| text + &format!("%{byte:02X}"))
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_runs_commands_in_containers() {
    let engine = with_web().await;
    let name = engine.world.lock().containers()[0].name.clone();
    let ran = engine.docker(&format!("exec {name} echo hello")).await;
    assert_eq!(
        (ran.stdout.as_str(), ran.code),
        ("echo hello\n", 3),
        "{}",
        ran.stderr
    );
    let processes = engine.prints(&format!("top {name} -o pid,args")).await;
    let words: Vec<&str> = processes.split_whitespace().collect();
    assert_eq!(words, ["PID", "COMMAND", "4711", "ps", "-o", "pid,args"]);
    let usage = engine.prints(&format!("stats --no-stream {name}")).await;
    for part in ["50.00%", "1MiB / 4MiB", "25.00%"] {
        assert!(usage.contains(part), "{usage}");
    }
    let ran = engine.docker(&format!("exec {name} nosuch")).await;
    assert_eq!(ran.code, 127, "{ran:?}");
    assert!(ran.stdout.contains("executable file not found"), "{ran:?}");
    // The same without a hijacked connection.
    let missing = json!({"Cmd": ["nosuch"], "AttachStdout": true});
    let made = engine
        .post(&format!("/containers/{name}/exec"), missing)
        .await;
    let exec = format!("/exec/{}", made.json()["Id"].as_str().unwrap());
    let started = engine.post(&format!("{exec}/start"), json!({})).await;
    assert_eq!(started.status, 200);
    assert!(String::from_utf8_lossy(&started.body).contains("executable file not found"));
    assert_eq!(
        engine.get(&format!("{exec}/json")).await.json()["ExitCode"],
        127
    );
    let ran = engine.docker(&format!("exec -d {name} sleep 9")).await;
    assert_eq!((ran.stdout.as_str(), ran.code), ("", 0), "{}", ran.stderr);
    let made = engine
        .post(
            &format!("/containers/{name}/exec"),
            // Some clients repeat the container of the path.
            json!({"Container": name, "Cmd": ["ls"], "AttachStdout": true}),
        )
        .await;
    let id = made.json()["Id"].as_str().unwrap().to_owned();
    let start = format!("/exec/{id}/start");
    assert_eq!(
        engine.post(&start, json!({})).await.body,
        b"\x01\0\0\0\0\0\0\x03ls\n"
    );
    let state = engine.get(&format!("/exec/{id}/json")).await.json();
    assert_eq!(
        (&state["Running"], &state["ExitCode"]),
        (&json!(false), &json!(3))
    );
    assert_eq!(engine.post(&start, json!({})).await.status, 409);
    let unknown = engine.get("/exec/nosuch/json").await;
    assert_eq!(
        unknown.refusal(),
        (404, "No such exec instance: nosuch".to_owned())
    );
}

#[tokio::test]
#[ignore = "needs the docker client"]
async fn the_client_copies_files_out_of_containers_and_into_them() {
    let engine = with_web().await;
    let name = engine.world.lock().containers()[0].name.clone();
    let read = engine.prints(&format!("cp {name}:/etc/hosts -")).await;
    assert_eq!(read, "an archive");
    let refusal = engine.refuses(&format!("cp {name}:/nosuch -")).await;
    assert!(
        refusal.contains("Could not find the file /nosuch in container"),
        "{refusal}"
    );
    engine.prints(&format!("cp - {name}:/tmp")).await;
    assert_eq!(engine.world.lock().asked, ["unpack 0 bytes into /tmp"]);
    assert_eq!(engine.prints(&format!("export {name}")).await, "an archive");
    assert_eq!(engine.prints(&format!("diff {name}")).await, "A /tmp/new\n");
    assert_eq!(engine.prints(&format!("wait {name}")).await, "3\n");
    let missing = engine.get(&format!("/containers/{name}/archive")).await;
    assert_eq!(missing.status, 400);
}

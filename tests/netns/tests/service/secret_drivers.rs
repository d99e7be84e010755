//! Secrets whose values come from a plugin on the managers.

use std::fs;

use anyhow::ensure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use swarm_testkit::{
    lab::Host,
    plugin::{Call, MockPlugin, Reply},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, run_with_stdin};

use super::secrets::{contains, is_written};
use crate::{
    cluster::leader_failures::{MANAGERS, leader, other_than},
    refusal,
};

/// Every value begins with it. Its length is a multiple of three, so their base64 begins alike too.
const PREFIX: &str = "geheim-4711-";
const LARGEST: usize = 511_999;
/// The services for which the plugin fails, and the ends of their errors.
const FAILURES: [(&str, &str); 8] = [
    ("hangs", "GetSecret: no reply within 15s"),
    ("denied", "GetSecret: vault is sealed"),
    ("dies", "GetSecret: the connection broke"),
    ("bare", "GetSecret: invalid reply: not a JSON object"),
    ("status", "GetSecret: status 500"),
    ("plain", "GetSecret: invalid reply: Value is not base64"),
    ("large", "GetSecret: invalid reply: Value must be larger"),
    ("huge", "GetSecret: invalid reply: larger than 1 MiB"),
];

fn reply(call: &Call) -> Reply {
    let field = |name: &str| call.body[name].as_str().unwrap();
    let body = |value: &str| json!({"Value": STANDARD.encode(value), "DoNotReuse": true});
    let value = |text: &str| Reply::Json(body(&format!("{PREFIX}{text}")));
    match (field("ServiceName"), field("SecretName")) {
        ("hangs", _) => Reply::Hang,
        ("denied", _) => Reply::Json(json!({"Err": "vault is sealed"})),
        ("dies", _) => Reply::Close,
        ("bare", _) => Reply::Json(json!(PREFIX)),
        ("status", _) => Reply::Status(500, body(PREFIX).to_string()),
        ("plain", _) => Reply::Json(json!({"Value": PREFIX})),
        ("large", _) => value(&"x".repeat(LARGEST)),
        ("huge", _) => value(&"x".repeat(1 << 20)),
        ("typo", _) => value("{{none}}"),
        (_, "shop_greeting") => value("{{.Node.Hostname}}"),
        (_, "shop_bundle") => value(&"x".repeat(LARGEST - PREFIX.len())),
        _ => value(field("TaskID")),
    }
}

fn serve(host: &Host) -> MockPlugin {
    let socket = host.plugin_dir().join("vault.sock");
    MockPlugin::serve(&socket, &["secretprovider"], reply)
}

fn create(swarm: &Swarm, service: &str, flags: &str) {
    let create = "service create --detach --no-resolve-image --restart-condition=none";
    let image = swarm.lab.web_image();
    let line = format!("{create} --name={service} {flags} {image}");
    swarm.run(&line).unwrap();
}

/// Waits until the first task of a service has this state, and an error with all these parts.
fn until_task(host: &Host, service: &str, state: &str, parts: &[&str]) {
    let format = "--format={{.CurrentState}} {{.Error}}";
    wait::until(service, CONVERGE_TIMEOUT, || {
        let shown = host.docker(&["service", "ps", "--no-trunc", format, service])?;
        let has_parts = parts.iter().all(|part| shown.contains(part));
        ensure!(shown.starts_with(state) && has_parts, "{shown}");
        Ok(())
    })
    .unwrap();
}

fn read(task: &Task, name: &str) -> String {
    task.exec(&["cat", &format!("/run/secrets/{name}")])
        .unwrap()
}

/// The managers' whole state without its encryption.
fn unsealed_backup(swarm: &Swarm) -> Vec<u8> {
    let [file, key] = ["backup", "backup.key"].map(|name| swarm.lab.directory().join(name));
    fs::write(&key, format!("SWMKEY-1-{}", "A".repeat(43))).unwrap();
    let line = format!("backup -o {} --key-file {}", file.display(), key.display());
    swarm.run(&line).unwrap();
    let backup = fs::read(file).unwrap();
    let parts: Vec<_> = backup.splitn(4, |byte| *byte == b'\n').collect();
    let (sum, mut rest) = (String::from_utf8_lossy(parts[2]), parts[3]);
    let mut chunks = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk() {
        let (sealed, after) = after.split_at(u32::from_be_bytes(*length).try_into().unwrap());
        let place = format!("backup/{sum}/{}", chunks.len() + 1);
        chunks.push(swarm_cipher::unseal(&[0; 32], place.as_bytes(), sealed).unwrap());
        rest = after;
    }
    chunks.concat()
}

fn assert_no_value_is_stored(swarm: &Swarm) {
    let state = unsealed_backup(swarm);
    assert!(contains(&state, "vault is sealed"), "it is unreadable");
    for form in [PREFIX, &STANDARD.encode(PREFIX)] {
        assert!(!contains(&state, form), "{form} is in the managers' state");
        let is_on_disk = is_written(swarm.lab.directory(), form);
        assert!(!is_on_disk, "{form} is in a file or a log");
    }
}

/// Each task has a value of its own, for which the plugin got one request.
fn assert_requests(swarm: &Swarm, plugin: &MockPlugin, tasks: &[Task]) {
    assert_eq!(tasks.len(), 2);
    assert_ne!(read(&tasks[0], "key"), read(&tasks[1], "key"));
    for task in tasks {
        let value = read(task, "key");
        let id = value.strip_prefix(PREFIX).unwrap();
        let shown = swarm.manager().docker(&["inspect", id]).unwrap();
        let shown = &serde_json::from_str::<Value>(&shown).unwrap()[0];
        assert_eq!(shown["Status"]["ContainerStatus"]["PID"], task.pid);
        let body = json!({
            "SecretName": "key",
            "SecretLabels": {"path": "db"},
            "ServiceID": shown["ServiceID"],
            "ServiceName": "web",
            "TaskID": id,
            "TaskName": format!("web.{}.{id}", shown["Slot"]),
            "TaskImage": shown["Spec"]["ContainerSpec"]["Image"],
            "NodeID": shown["NodeID"],
            "ServiceEndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
        });
        let method = "SecretProvider.GetSecret".to_owned();
        let mut calls = plugin.calls();
        calls.retain(|call| call.body["TaskID"] == id);
        assert_eq!(calls, [Call { method, body }]);
    }
}

/// A stack with a template from the plugin, a config that reads it, and the largest value.
fn assert_stack(swarm: &Swarm) {
    let file = json!({
        "services": {"app": {
            "image": swarm.lab.web_image(),
            "secrets": ["greeting", "bundle"],
            "configs": ["url"],
            "deploy": {"placement": {"constraints": ["node.hostname==host2"]}},
        }},
        "secrets": {
            "greeting": {"driver": "vault", "template_driver": "golang"},
            "bundle": {"driver": "vault", "driver_opts": {"ttl": "1h"}},
        },
        "configs": {"url": {"content": "{{len (secret \"bundle\")}}", "template_driver": "golang"}},
    });
    let (manager, before) = (swarm.manager(), swarm.tasks().unwrap());
    // The second time finds the secrets unchanged.
    for _ in 0..2 {
        let deploy = ["stack", "deploy", "--detach", "-c", "-", "shop"];
        let ended = run_with_stdin(manager.swarm_command(), &deploy, &file.to_string()).unwrap();
        assert!(ended.status.success(), "{ended:?}");
    }
    until_task(manager, "shop_app", "Running", &[]);
    let tasks = swarm.tasks().unwrap();
    let task = tasks.iter().find(|task| !before.contains(task)).unwrap();
    assert_eq!(read(task, "greeting"), format!("{PREFIX}host2"));
    assert_eq!(task.exec(&["cat", "/url"]).unwrap(), LARGEST.to_string());
    let driver = "--format={{json .Spec.Driver}}";
    let shown = manager.docker(&["secret", "inspect", driver, "shop_bundle"]);
    let expected = r#"{"Name":"vault","Options":{"ttl":"1h"}}"#;
    assert_eq!(shown.unwrap().trim(), expected);
}

#[test]
fn each_task_gets_its_value_from_the_plugin_whose_failures_reject_only_that_task() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, plugin) = (swarm.manager(), serve(swarm.manager()));
    let key = ["secret", "create", "-d=vault", "-l=path=db", "key"];
    manager.docker(&key).unwrap();
    let with_file = refusal(manager, &["secret", "create", "-d=vault", "x", "-"]);
    assert!(with_file.contains("data must be empty"), "{with_file}");
    let template = "secret create --driver=vault --template-driver=golang template";
    swarm.run(template).unwrap();
    let listed = swarm.run("secret ls --format={{.Name}}:{{.Driver}}");
    assert_eq!(listed.unwrap(), "key:vault\ntemplate:vault\n");
    let pretty = swarm.run("secret inspect --pretty key").unwrap();
    assert!(pretty.contains("Driver:            vault\n"), "{pretty}");

    let on_worker = "--constraint=node.hostname==host2";
    for (service, _) in FAILURES {
        // One after the other, these calls would take longer than the test waits for `web`.
        let replicas = if service == "hangs" { 5 } else { 1 };
        let flags = format!("{on_worker} --secret=key --replicas={replicas}");
        create(&swarm, service, &flags);
    }
    create(&swarm, "typo", "--secret=template");
    let twice = "--secret=source=key,target=again";
    let flags = [on_worker, "--secret=key", twice, "--publish=8080:80"];
    let tasks = swarm.create("web", 2, &flags).unwrap();
    assert_requests(&swarm, &plugin, &tasks);
    assert_eq!(read(&tasks[0], "again"), read(&tasks[0], "key"));
    assert_stack(&swarm);

    for (service, error) in FAILURES {
        let named = "secret key: plugin vault: SecretProvider.";
        until_task(manager, service, "Rejected", &[named, error]);
    }
    until_task(manager, "typo", "Rejected", &["the reason is withheld"]);
    assert_no_value_is_stored(&swarm);
}

#[test]
fn a_value_outlives_the_plugin_the_agent_and_the_leader_and_new_tasks_wait_for_the_plugin() {
    let mut swarm = Swarm::up_with(3, 3).unwrap();
    let plugins = MANAGERS.map(|number| serve(swarm.lab.host(number)));
    swarm.run("secret create --driver=vault key").unwrap();
    let old = leader(&swarm, None);
    let node = other_than(old);
    let running = swarm.start("running", node, "--secret=key").unwrap();
    let value = read(&running, "key");
    drop(plugins);
    let flags = format!("--constraint=node.hostname==host{node} --secret=key");
    create(&swarm, "late", &flags);
    let waits = [
        "waiting for secret key: plugin",
        "not found on manager host",
    ];
    until_task(swarm.manager(), "late", "Preparing", &waits);

    let manager = swarm.lab.host(old).manager_pid().unwrap();
    // First, because a task is rejected if the leader's agent dies during its call.
    swarm.lab.host_mut(node).kill_agent().unwrap();
    swarm.lab.host_mut(old).kill_agent().unwrap();
    kill(Pid::from_raw(manager), Signal::SIGKILL).unwrap();
    swarm.lab.host_mut(node).spawn_agent().unwrap();
    leader(&swarm, Some(old));
    assert_eq!(read(&running, "key"), value);

    let plugins = MANAGERS.map(|number| serve(swarm.lab.host(number)));
    until_task(swarm.lab.host(node), "late", "Running", &[]);
    until_task(swarm.lab.host(node), "running", "Running", &[]);
    assert_eq!(read(&running, "key"), value);
    let calls: Vec<_> = plugins.iter().flat_map(MockPlugin::calls).collect();
    let is_late = |call: &Call| call.body["ServiceName"] == "late";
    assert!(!calls.is_empty() && calls.iter().all(is_late), "{calls:?}");
}

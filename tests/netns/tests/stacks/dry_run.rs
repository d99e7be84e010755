//! `stack deploy --dry-run` and `service update --dry-run`.

use std::fs;

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const STACK: &str = r#"
x-quick: &quick
  image: ${IMAGE}
  stop_grace_period: 0s
services:
  db:
    <<: *quick
    environment: [PASSWORD=planted-1]
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname==host2]}}
  api:
    <<: *quick
    secrets: [key]
    deploy: {replicas: 2, labels: {swarm.policy.allow: "worker,db"}}
  worker: {<<: *quick}
  migrate:
    <<: *quick
    entrypoint: ["true"]
    deploy: {mode: replicated-job}
  old: {<<: *quick, deploy: {replicas: 0}}
volumes: {data: , pgdata: }
secrets: {key: {content: planted-key}}
"#;

fn deploy(swarm: &Swarm, text: &str, flags: &str) -> anyhow::Result<String> {
    let directory = swarm.lab.directory();
    fs::write(directory.join("shop.yml"), text)?;
    let mut client = swarm.manager().swarm_command();
    client
        .current_dir(directory)
        .env("IMAGE", swarm.lab.web_image());
    run(client.args(format!("stack deploy --prune -c shop.yml {flags} shop").split(' ')))
}

/// Every object with its version.
fn versions(swarm: &Swarm) -> String {
    let of = |kind| {
        let names = swarm
            .run(&format!("{kind} ls -q"))
            .unwrap()
            .replace('\n', " ");
        let format = "--format={{.Spec.Name}}@{{.Version.Index}}";
        swarm
            .run(&format!("{kind} inspect {format} {}", names.trim()))
            .unwrap()
    };
    of("service") + &of("secret") + &swarm.run("network ls -q").unwrap()
}

#[test]
fn a_plan_names_changes_and_their_consequences_and_changes_nothing() {
    let swarm = Swarm::up(2).unwrap();
    let first = deploy(&swarm, STACK, "--dry-run").unwrap();
    for line in [
        "create network shop_default\n",
        "create secret shop_key\n",
        "create shop_api: starts 2 tasks\n",
    ] {
        assert!(first.contains(line), "{first}");
    }
    assert_eq!(swarm.run("service ls -q").unwrap(), "");
    deploy(&swarm, STACK, "--detach=false --quiet").unwrap();
    let secret = || {
        swarm
            .run("secret inspect --format={{.Version.Index}} shop_key")
            .unwrap()
    };
    let version = secret();
    deploy(&swarm, STACK, "--detach=false --quiet").unwrap();
    assert_eq!(
        secret(),
        version,
        "a deployment compares a secret without a write"
    );
    let again = deploy(&swarm, STACK, "--dry-run").unwrap();
    let only_the_job = "run    shop_migrate: starts 1 task\nTo do exactly this, add --plan ";
    assert!(
        again.starts_with(only_the_job) && again.lines().count() == 2,
        "{again}"
    );
    for _ in 0..3 {
        swarm
            .run("service exec shop_worker wget -qO- http://api/")
            .unwrap();
    }

    let edited = (STACK
        .replace("data:/data", "pgdata:/data")
        .replace("planted-1", "planted-2"))
    .replace("worker,db", "db")
    .replace("  old: {<<: *quick, deploy: {replicas: 0}}\n", "");
    let before = versions(&swarm);
    let plan = wait::until(
        "the matrix to have the connections",
        CONVERGE_TIMEOUT,
        || {
            let plan = deploy(&swarm, &edited, "--dry-run")?;
            ensure!(plan.contains("connected 3 times"), "{plan}");
            Ok(plan)
        },
    );
    let plan = plan.unwrap();
    for part in [
        "remove shop_old: stops no task\n",
        "update shop_db: replaces 1 task, stop-first\n  volume at /data: shop_data -> shop_pgdata\n  environment: ~PASSWORD\n  gap: ",
        "  WARNING: volume shop_pgdata has no known data, and replaces volume shop_data, whose data stays on host2\n",
        "update shop_api: replaces no task\n  label swarm.policy.allow: worker,db -> db\n  WARNING: would deny shop_worker, which connected 3 times in the last ",
        "\nNote: traffic of the last ",
    ] {
        assert!(plan.contains(part), "{part:?} is not in\n{plan}");
    }
    let rotated = deploy(
        &swarm,
        &STACK.replace("planted-key", "planted-new"),
        "--dry-run --format=json",
    )
    .unwrap();
    assert!(
        !plan.contains("planted") && !rotated.contains("planted"),
        "{plan}{rotated}"
    );
    let rotated: Value = serde_json::from_str(&rotated).unwrap();
    let steps = rotated["Steps"].as_array().unwrap();
    let api = steps.iter().find(|it| it["Name"] == "shop_api").unwrap();
    assert!(
        rotated["Changed"] == true && api["Replaced"] == 2,
        "{rotated}"
    );

    a_refusal_and_an_update(&swarm);
    assert_eq!(versions(&swarm), before);
}

fn a_refusal_and_an_update(swarm: &Swarm) {
    for faulty in ["'PASSWORD=planted{{3planted'", "'PASSWORD=planted${'"] {
        let refused = deploy(
            swarm,
            &STACK.replace("PASSWORD=planted-1", faulty),
            "--dry-run",
        );
        let refused = format!("{:#}", refused.unwrap_err());
        assert!(
            refused.contains("shop.yml:8: ") && !refused.contains("planted"),
            "{refused}"
        );
    }
    let refused = deploy(
        swarm,
        &STACK.replace("worker: {", "worker: {ports: ['2377:80'], "),
        "--dry-run",
    );
    let refused = format!("{:#}", refused.unwrap_err());
    assert!(
        refused.contains("shop.yml:15: services.worker.ports: port '2377' is already in use"),
        "{refused}"
    );
    let update = swarm
        .run("service update --dry-run --replicas=3 --workdir=/planted shop_api")
        .unwrap();
    let head = "update shop_api: replaces 2 tasks, stop-first, starts 1 task\n  replicas: 2 -> 3\n";
    assert!(
        update.starts_with(head) && update.ends_with("  changed: TaskTemplate.ContainerSpec.Dir\n"),
        "{update}"
    );
}

#[test]
fn a_server_of_the_previous_release_plans_a_stack_for_a_dry_run_and_deploys_it_without_one() {
    let swarm = Swarm::on(Lab::start(&Plan::of_previous_release(1).unwrap()).unwrap()).unwrap();
    let file = swarm.lab.directory().join("idle.yml");
    fs::write(
        &file,
        "services: {idle: {image: none, deploy: {replicas: 0}}}",
    )
    .unwrap();
    let deploy = |flag: &str| {
        let mut client = std::process::Command::new(Plan::from_environment(1).unwrap().manager);
        client.arg(format!(
            "--host=unix://{}",
            swarm.manager().socket().display()
        ));
        run(client
            .args(["stack", "deploy", "--resolve-image=never", flag, "-c"])
            .arg(&file)
            .arg("st"))
    };
    let plan = deploy("--dry-run").unwrap();
    assert!(plan.contains("create st_idle"), "{plan}");
    assert_eq!(swarm.run("service ls -q").unwrap(), "");
    assert!(
        deploy("--detach")
            .unwrap()
            .contains("Creating service st_idle")
    );
}

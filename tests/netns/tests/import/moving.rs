//! Services move with their data, and back.

use std::{fs, process::Command};

use anyhow::ensure;
use swarm_testkit::{http, lab::busybox, netns::run, wait, walkthrough};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use super::{Both, NEW, OLD, assert_says};
use crate::private_registry::{self, PRIVATE};

const PASSWORD: &str = "correct-horse-battery";
const RUNNING: [&str; 2] = ["shop_db=1/1", "shop_web=1/1"];

/// One secret is in a snapshot, because autolock is switched on after it, and the other in the log.
fn deploy_shop(both: &Both) {
    let lab = &both.swarm.lab;
    walkthrough::push(lab).unwrap();
    both.docker_with_stdin("secret create password -", PASSWORD);
    both.docker(1, "swarm update --autolock");
    both.docker_with_stdin("secret create later -", "made\0under autolock");
    both.docker_with_stdin("config create page -", "the shop");
    both.docker(1, "node update --label-add disk=ssd host2");
    let root = lab.directory().join("shop");
    busybox(&root).unwrap();
    run(Command::new("tar")
        .current_dir(&root)
        .args(["-cf", "../shop.tar", "."]))
    .unwrap();
    both.docker(1, &format!("import {}.tar shop/web:dev", root.display()));
    let deploy = "stack deploy --detach --resolve-image never --compose-file - shop";
    both.docker_with_stdin(deploy, include_str!("shop.yml"));
    both.until_docker_runs(&RUNNING);
}

/// Runs a statement as soon as the database accepts connections.
fn sql(psql: impl Fn() -> Command, host: &str, statement: &str) -> String {
    let url = format!("postgresql://postgres:{PASSWORD}@{host}?connect_timeout=3");
    let query = |statement| run(psql().args([&url, "-qtAc", statement]));
    wait::until("the database", CONVERGE_TIMEOUT, || query("select 1")).unwrap();
    query(statement).unwrap().trim().to_owned()
}

fn sql_in_docker(both: &Both, statement: &str) -> String {
    let container = both.docker(2, "ps --quiet --filter name=shop_db");
    let psql = || {
        let mut client = both.client(2);
        client.args(["exec", &container, "psql"]);
        client
    };
    sql(psql, "127.0.0.1", statement)
}

/// Through the host that has no task of the database.
fn sql_through_mesh(both: &Both, statement: &str) -> String {
    let psql = || both.swarm.lab.client().command("psql");
    sql(psql, &both.host(1).ip().to_string(), statement)
}

fn add(row: &str) -> String {
    format!("insert into orders values ('{row}'); select string_agg(item, ' ') from orders")
}

fn assert_no_file_has(both: &Both, texts: &[&str]) {
    let mut grep = Command::new("grep");
    grep.args(["-rlaF", "--devices=skip"]);
    for text in texts {
        grep.args(["-e", text]);
    }
    // Below `docker`, dockerd has mounted the secrets of its tasks.
    grep.arg("--exclude-dir=docker");
    for host in both.swarm.lab.hosts() {
        grep.arg(host.state_dir()).arg(host.log());
    }
    assert_eq!(String::from_utf8_lossy(&grep.output().unwrap().stdout), "");
}

#[test]
fn a_stack_moves_with_its_database_and_goes_back_and_moves_again() {
    let both = Both::up(&[NEW, OLD]);
    deploy_shop(&both);
    sql_in_docker(&both, "create table orders (item text)");
    assert_eq!(sql_in_docker(&both, &add("one")), "one");
    let format = "{{range.Endpoint.Ports}}{{.PublishedPort}}{{end}}";
    let chosen = both.docker(1, &format!("service inspect --format {format} shop_web"));

    let empty = both.objects();
    let plan = both.ours("import docker --dry-run");
    assert_says(
        &plan,
        &[
            "network shop_back (10.7.0.0/24)",
            "secret later",
            "config page",
            "node host2 (label disk=ssd)",
            &format!("shop_db (5432/tcp), shop_web ({chosen}/tcp)"),
            "image shop/web:dev on host1",
            "service shop_db: volume shop_data on host2",
            "`node.hostname==host2`",
            "Docker's has autolock",
        ],
    );
    assert_eq!(both.objects(), empty);
    assert_says(
        &both.ours("import docker"),
        &["Copied secret password", "service shop_db, parked"],
    );
    let copied = both.objects();
    assert_eq!(both.ours("import docker"), "Nothing to do.");
    assert_eq!(both.objects(), copied);
    assert_eq!(both.swarm.tasks().unwrap().len(), 0);

    // Docker's tasks take longer than this to stop, so the run ends in the middle.
    assert_says(
        &both.refused("--stack shop --timeout 0s"),
        &["has not stopped", "to continue"],
    );
    assert_eq!(both.swarm.tasks().unwrap().len(), 0);
    assert_says(
        &both.ours("import docker --stack shop"),
        &["shop has moved"],
    );
    both.until_docker_runs(&["shop_db=0/0", "shop_web=0/0"]);
    assert_eq!(sql_through_mesh(&both, &add("two")), "one two");
    let web = (both.host(2).ip(), chosen.parse().unwrap()).into();
    let page = || both.swarm.lab.client().run(|| http::get(web, "/"));
    assert_eq!(
        wait::until("the page", CONVERGE_TIMEOUT, page).unwrap(),
        "the shop"
    );
    assert_eq!(both.ours("import docker --all"), "Nothing to do.");
    let unlock_key = both.docker(1, "swarm unlock-key --quiet");
    assert_no_file_has(&both, &["under autolock", PASSWORD, &unlock_key]);

    assert_says(
        &both.ours("import docker --undo --stack shop"),
        &["shop is back in Docker"],
    );
    both.until_docker_runs(&RUNNING);
    assert_eq!(both.ours("service ls -q"), "");
    assert_eq!(sql_in_docker(&both, &add("three")), "one two three");
    assert_eq!(
        both.docker(1, &format!("service inspect --format {format} shop_web")),
        chosen
    );

    both.ours("import docker --all");
    assert_eq!(sql_through_mesh(&both, &add("four")), "one two three four");

    // Docker's outdated volume does not replace ours.
    both.ours("service rm shop_db");
    both.swarm.until_tasks(1).unwrap();
    both.ours("import docker --stack shop");
    assert_eq!(
        sql_through_mesh(&both, &add("five")),
        "one two three four five"
    );
    both.ours("import docker --undo --all --discard-changes");
    assert_eq!(sql_in_docker(&both, &add("six")), "one two three six");
}

#[test]
fn logins_sockets_jobs_and_ports_of_the_host_come_along() {
    let both = Both::up(&[OLD]);
    let (lab, host) = (&both.swarm.lab, both.host(1));
    walkthrough::push(lab).unwrap();
    let _registry = private_registry::start(host, lab.directory());
    both.docker_with_stdin(
        &format!("login --username user --password-stdin {PRIVATE}"),
        "sesame",
    );
    let (socket, out) = (host.dockerd_socket(), lab.directory().join("out"));
    fs::create_dir(&out).unwrap();
    let create = "service create --detach --stop-grace-period 0s";
    for flags in [
        format!(
            "--name private --with-registry-auth --mode global --publish mode=host,published=8081,target=80 \
             --mount type=bind,src={},dst=/api {PRIVATE}/web:1",
            socket.display()
        ),
        format!(
            "--name job --mode replicated-job --network host --mount type=bind,src={},dst=/out alpine \
             sh -c echo>>/out/runs",
            out.display()
        ),
        "--name logged --replicas 0 --log-driver fluentd --log-opt fluentd-async=true alpine"
            .into(),
    ] {
        both.docker(1, &format!("{create} {flags}"));
    }
    let running = ["job=0/1 (1/1 completed)", "logged=0/0", "private=1/1"];
    both.until_docker_runs(&running);

    both.ours("import docker --all");
    let page = || {
        lab.client()
            .run(|| http::get((host.ip(), 8081).into(), "/"))
    };
    wait::until("the page", CONVERGE_TIMEOUT, page).unwrap();
    assert_eq!(both.docker(1, "ps --quiet"), "");
    let mounts =
        both.ours("service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Mounts}} private");
    assert_says(&mounts, &[host.socket().to_str().unwrap()]);
    let logs = both.ours("service inspect --format {{.Spec.TaskTemplate.LogDriver}} logged");
    assert_says(&logs, &["fluentd", "fluentd-async:true"]);
    // Our client has no login, so this pull has the service's.
    let image = format!("--no-resolve-image --image {PRIVATE}/library/drupal");
    both.ours(&format!(
        "service update --update-monitor 0s {image} private"
    ));

    let runs = || fs::read_to_string(out.join("runs")).unwrap().len();
    assert_eq!((runs(), both.ours("service ps -q job")), (1, String::new()));
    both.ours("service update --detach --replicas 1 job");
    wait::until("the job", CONVERGE_TIMEOUT, || {
        ensure!(runs() == 2, "{} runs", runs());
        Ok(())
    })
    .unwrap();
    both.ours("import docker --undo --all");
    both.until_docker_runs(&running);
    assert_eq!(runs(), 2);
}

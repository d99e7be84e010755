//! A stack is deployed whole or not at all.

use std::fs;

use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// Deploys the stack `st` from a file with these services, which have no tasks, and these other
/// lines.
fn deploy(swarm: &Swarm, services: &[(&str, &str)], rest: &str) -> anyhow::Result<String> {
    let service = |(name, fields): &(&str, &str)| format!("  {name}: {{<<: *idle, {fields}}}\n");
    let services = services.iter().map(service).collect::<Vec<_>>().concat();
    let idle = "x-idle: &idle {image: never-pulled, deploy: {replicas: 0}}";
    let file = swarm.lab.directory().join("st.yml");
    fs::write(&file, format!("{idle}\nservices:\n{services}{rest}\n"))?;
    let mut client = swarm.manager().swarm_command();
    client.args(["stack", "deploy", "-d", "--prune", "--resolve-image=never"]);
    run(client.arg("-c").arg(file).arg("st"))
}

/// The names of all objects, and the versions of the services' specifications.
fn objects(swarm: &Swarm) -> String {
    let round_trip = |words: &[&str]| swarm.manager().swarm(words).unwrap();
    let kinds = ["service", "network", "secret", "config"];
    let names = kinds.map(|kind| round_trip(&[kind, "ls", "--format={{.Name}} {{.ID}}"]));
    names.concat()
        + &round_trip(&[
            "service",
            "inspect",
            "--format={{json .Spec}}",
            "st_a",
            "st_b",
        ])
}

/// The service `z`, the other lines of its file, and a part of the error.
const REFUSED: [(&str, &str, &str); 13] = [
    (
        "ports: ['30000:80']",
        "  a: {<<: *idle, ports: [70]}",
        "port '30000' is already in use by service 'st_a'",
    ),
    (
        "ports: ['9000:80']",
        "",
        "st.yml:4: services.z.ports: port '9000' is already in use by service 'st_other'",
    ),
    (
        "ports: ['2377:80']",
        "",
        "st.yml:4: services.z.ports: port '2377' is already in use by the swarm's managers",
    ),
    (
        "networks: [n]",
        "networks: {n: {external: true}}",
        "st.yml:5: networks.n: network \"n\" is declared as external",
    ),
    (
        "networks: [n]",
        "networks: {n: {name: outer}}",
        "outer already exists outside this stack",
    ),
    (
        "networks: [ingress]",
        "networks: {ingress: {external: true}}",
        "attached to the ingress network",
    ),
    (
        "secrets: [x]",
        "secrets: {x: {external: true}}",
        "st.yml:5: secrets.x: secret not found: x",
    ),
    (
        "",
        "secrets: {s: {content: new}, o: {name: outer, content: new}}",
        "st.yml:5: secrets.o: secret outer exists outside this stack with other content",
    ),
    (
        "",
        "configs: {c: {content: new}, o: {name: outer, content: new}}",
        "st.yml:5: configs.o: config outer exists outside this stack with other content",
    ),
    (
        "",
        "  other: *idle",
        "st_other already exists outside this stack",
    ),
    (
        "",
        "  b: {image: a, deploy: {mode: global}}",
        "st.yml:5: services.b.deploy.mode: service mode change is not allowed",
    ),
    (
        "",
        "  a: {<<: *idle, ports: ['82:80']}\n  b: {<<: *idle, ports: ['81:80']}",
        "cannot exchange ports",
    ),
    (
        "deploy: {labels: ['swarm.start.after=b:healthy']}",
        "",
        "services.z: --prune would remove st_b, which this service starts after",
    ),
];

#[test]
fn a_stack_that_the_swarm_would_refuse_changes_nothing() {
    let swarm = Swarm::up(1).unwrap();
    let other =
        "service create -d --no-resolve-image --replicas=0 --name=st_other -p 9000:80 never-pulled";
    for command in [other, "network create -d overlay outer"] {
        let words: Vec<_> = command.split(' ').collect();
        swarm.manager().swarm(&words).unwrap();
    }
    let content = swarm.lab.directory().join("content");
    fs::write(&content, "old").unwrap();
    for kind in ["secret", "config"] {
        let label = "--label=com.docker.stack.namespace=other";
        let words = [kind, "create", label, "outer", content.to_str().unwrap()];
        swarm.manager().swarm(&words).unwrap();
    }
    let files = "secrets: {s: {content: old}}\nconfigs: {c: {content: old}}";
    let services = [("a", "ports: ['81:80', 70]"), ("b", "ports: ['82:80']")];
    deploy(&swarm, &services, files).unwrap();
    until_published(&swarm, "*:30000->70/tcp");
    let before = objects(&swarm);
    for (fields, rest, error) in REFUSED {
        let refusal = deploy(&swarm, &[("a-first", ""), ("z", fields)], rest).unwrap_err();
        assert!(format!("{refusal:#}").contains(error), "{refusal:#}");
        assert_eq!(objects(&swarm), before, "{error}");
    }

    // The port moves to a service that comes first in the file, and the secret gets a label.
    let files = "secrets: {s: {content: old, labels: [a=b]}}";
    let services = [("a", "ports: ['82:80']"), ("b", "ports: ['83:80']")];
    deploy(&swarm, &services, files).unwrap();
    until_published(&swarm, "st_a *:82->80/tcp\nst_b *:83->80/tcp");
    let label = ["secret", "inspect", "--format={{.Spec.Labels.a}}", "st_s"];
    assert_eq!(swarm.manager().swarm(&label).unwrap().trim(), "b");
}

fn until_published(swarm: &Swarm, wanted: &str) {
    let list = ["stack", "services", "--format={{.Name}} {{.Ports}}", "st"];
    let published = wait::until("the ports", CONVERGE_TIMEOUT, || {
        let ports = swarm.manager().swarm(&list)?;
        anyhow::ensure!(ports.contains(wanted), "{ports}");
        Ok(())
    });
    published.unwrap();
}

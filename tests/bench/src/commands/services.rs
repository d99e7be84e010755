//! Commands about services and stacks.

use std::{fs, net::SocketAddr};

use anyhow::Result;
use serde_json::{Map, Value, json};
use swarm_testkit::wait;
use swarm_tests_netns::page;

use super::{
    engine::{Client, Engines, Side, TIMEOUT, is_running},
    samples::{Goal, Samples},
};

const STACK_SERVICES: usize = 20;
const SERVICES: usize = 1000;
/// The creation of so many last services is timed.
const TIMED_CREATIONS: usize = 21;

/// dockerd has no history. Its peer of a rollback is the deployment of the earlier file, and that of a
/// history or a plan is the list of the stack's tasks.
pub(super) fn stacks(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let count = samples.size.of(STACK_SERVICES);
    let deploy = |level: u32| -> Result<String> {
        let service = json!({"image": engines.image, "environment": [format!("LEVEL={level}")]});
        let services: Map<_, _> = (0..count)
            .map(|it| (format!("s{it}"), service.clone()))
            .collect();
        let file = engines.lab.directory().join(format!("stack{level}.yml"));
        fs::write(
            &file,
            json!({"version": "3.8", "services": services}).to_string(),
        )?;
        Ok(format!("stack deploy --detach -c {} shop", file.display()))
    };
    let (first, second) = (deploy(1)?, deploy(2)?);
    let release = |client: Client<'_>, line: &str, level: u32| {
        client.run(line)?;
        let variable = format!("LEVEL={level}");
        client.until_listed("/tasks", count, |task| {
            is_running(task) && task["Spec"]["ContainerSpec"]["Env"][0] == variable
        })
    };

    for (_, client) in samples.turns(engines.clients()) {
        let side = client.side;
        samples.time("stack deploy", side, || release(client, &first, 1))?;
        samples.time("stack deploy, unchanged", side, || client.run(&first))?;
        samples.time("stack deploy, changed", side, || {
            release(client, &second, 2)
        })?;
        samples.time("stack ps", side, || client.run("stack ps shop"))?;

        if side != Side::Ours {
            let is_own = side == Side::OwnClient;
            let history = if is_own {
                "stack history shop"
            } else {
                "stack ps shop"
            };
            samples.time("stack history", side, || client.run(history))?;
            let rollback = if is_own {
                "stack rollback --detach --to 1 shop"
            } else {
                &first
            };
            samples.time("stack rollback", side, || release(client, rollback, 1))?;
        }
        samples.time("stack rm", side, || {
            client.run("stack rm shop")?;
            client.until_empty()?;
            client.until_listed("/networks", 0, |network| network["Name"] == "shop_default")
        })?;
    }
    Ok(())
}

pub(super) fn lists(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (count, clients) = (samples.size.of(SERVICES), engines.clients());
    for client in engines.both() {
        client.run(&format!("service create -d --name runs {}", engines.image))?;
        client.until_running(1)?;
    }
    // With a digest, so that neither asks the registry.
    let runs = Client::of(&engines.lab, Side::Peer).api("/services/runs", None)?;
    let image = &runs["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"];
    let environment: Vec<String> = (0..10).map(|it| format!("KEY{it}=value")).collect();

    for (number, client) in (0..count).flat_map(|it| engines.both().map(|client| (it, client))) {
        let spec = json!({
            "Name": format!("s{number}"),
            "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": image, "Env": environment}},
        });
        let create = || client.api("/services/create", Some(&spec));
        if number + TIMED_CREATIONS < count {
            create()?;
        } else {
            samples.time("POST /services/create", client.side, create)?;
        }
        if number % 10 == 0 {
            let secret: Value = json!({"Name": format!("s{number}"), "Data": "c2VjcmV0"});
            client.api("/secrets/create", Some(&secret))?;
        }
    }

    let list = |name| Goal::new(name, 1.0).with_own_client(2.0);
    samples.repeat(list("service ls"), clients, |client| {
        client.prints("service ls", 50 * count)
    })?;
    samples.repeat(list("service ps"), clients, |client| {
        client.run("service ps runs")
    })?;
    samples.repeat("service inspect", clients, |client| {
        client.run("service inspect s1")
    })?;
    samples.repeat("secret ls", clients, |client| client.run("secret ls"))
}

/// dockerd starts a container with a published port, and its client tries again at once.
pub(super) fn wake(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (goal, image) = (
        Goal::new("first reply of a sleeping service", 1.0),
        &engines.image,
    );
    let goal = goal.beside("docker run");
    let turns = samples.turns(engines.both());
    let port = |round: u32| u16::try_from(8080 + round);
    for (round, client) in turns.iter().filter(|(_, client)| client.side == Side::Ours) {
        let options = format!("-l swarm.sleep.after=10s -p {}:80", port(*round)?);
        client.run(&format!(
            "service create -q --name s{round} {options} {image}"
        ))?;
    }
    Client::of(&engines.lab, Side::Ours).until_listed("/containers/json", 0, |_| true)?;

    for (round, client) in turns {
        let server = SocketAddr::from((client.host.ip(), port(round)?));
        let outside = engines.lab.client();
        samples.time(goal, client.side, || {
            if client.side == Side::Ours {
                return outside.run(|| page(server));
            }
            client.run(&format!("run -d -p {}:80 {image}", server.port()))?;
            outside.run(|| wait::until("a page", TIMEOUT, || page(server)))
        })?;
    }
    Ok(())
}

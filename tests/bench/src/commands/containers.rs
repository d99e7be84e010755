//! A node's memory, and the commands about its containers.

use anyhow::{Context as _, Result};

use super::{
    engine::{Client, Engines, Side},
    samples::{Goal, Samples},
};

const TASKS: usize = 50;

fn memory(name: &'static str, engines: &Engines, samples: &mut Samples) -> Result<()> {
    for (side, mib) in [Side::Ours, Side::Peer].into_iter().zip(engines.memory()?) {
        samples.add(Goal::new(name, 1.0).in_unit("MiB"), side, mib);
    }
    Ok(())
}

pub(super) fn idle(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (image, clients) = (&engines.image, engines.clients());
    memory("memory of an idle node", engines, samples)?;

    for client in engines.both() {
        client.run(&format!("run -d --name box {image}"))?;
        client.run("network create other")?;
    }
    for (name, line) in [
        ("version", "version"),
        ("info", "info"),
        ("run", &format!("run --rm {image} true")),
        ("exec", "exec box true"),
        ("top", "top box"),
        ("diff", "diff box"),
        ("images", "images"),
        ("network ls", "network ls"),
        ("volume ls", "volume ls"),
        ("node ls", "node ls"),
        ("events", "events --since 1h --until 0s"),
    ] {
        samples.repeat(name, clients, |client| client.run(line))?;
    }

    for (_, client) in samples.turns(clients) {
        for (name, line) in [
            ("network connect", "network connect other box"),
            ("network disconnect", "network disconnect other box"),
            ("restart", "restart box"),
            ("stats", "stats --no-stream box"),
        ] {
            samples.time(name, client.side, || client.run(line))?;
        }
    }
    Ok(())
}

pub(super) fn among_tasks(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (tasks, image, clients) = (samples.size.of(TASKS), &engines.image, engines.clients());
    let mut ids = Vec::new();
    for client in engines.both() {
        client.run("network create -d overlay many")?;
        client.run(&format!(
            "service create -d --name many --network many --replicas {tasks} {image}"
        ))?;
        client.until_running(tasks)?;
        ids.push(client.output("ps -q")?);
    }
    memory("memory with tasks", engines, samples)?;

    let all = |client: Client<'_>| &ids[usize::from(client.side == Side::Peer)];
    let one = |client: Client<'_>| all(client).lines().next().context("no container");
    samples.repeat(Goal::new("ps", 1.0), clients, |client| {
        client.prints("ps", 80 * tasks)
    })?;
    samples.repeat(Goal::new("inspect of a task", 1.0), clients, |client| {
        client.run(&format!("container inspect {}", one(client)?))
    })?;
    samples.repeat(Goal::new("inspect of all tasks", 1.0), clients, |client| {
        client.prints(&format!("container inspect {}", all(client)), 1000 * tasks)
    })?;
    samples.repeat(Goal::new("exec in a task", 1.0), clients, |client| {
        client.run(&format!("exec {} true", one(client)?))
    })
}

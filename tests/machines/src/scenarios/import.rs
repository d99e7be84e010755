//! The recipe of `docs/start/migrating.md` on two machines with Debian's dockerd. This kernel has IPVS,
//! so a port of the routing mesh really changes hands.

use std::{net::SocketAddr, time::Instant};

use anyhow::ensure;

use super::install;
use crate::{
    load::{self, WEB},
    report::{Aborted, note},
    run::Run,
    swarm::{Swarm, visit},
};

/// The database and the application of the getting-started page, and `web` of a local image.
const STACK: &str = r#"version: "3.8"
services:
  psql:
    image: postgres
    command: [sh, -c, "POSTGRES_PASSWORD=$$(cat /run/secrets/password) exec docker-entrypoint.sh postgres"]
    stop_signal: SIGINT
    secrets: [password]
    volumes: [data:/var/lib/postgresql]
    deploy: {placement: {constraints: [node.role==worker]}}
  drupal:
    image: drupal
    stop_signal: SIGKILL
    ports: ["80:80"]
    deploy: {placement: {constraints: [node.role==manager]}}
  web:
    image: shop/web:dev
    ports: ["8080:80"]
    deploy: {placement: {constraints: [node.role==manager]}}
volumes: {data: {}}
secrets: {password: {external: true}}
"#;

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    report.step("Docker and the package are installed", || {
        install_both(run, swarm)
    })?;
    let mut visits = report.step("Docker's swarm serves a stack through its mesh", || {
        deploy_in_docker(run, swarm)?;
        swarm.set_up_application(run)
    })?;
    report.step("our swarm is made beside it", || {
        swarm.follow("beside-init")?;
        swarm.manager.sh(install::HEARTBEAT)?;
        swarm.join_by(run, "beside-join", &swarm.worker_token()?)
    })?;
    report.step("the dry run, and the copy of the objects", || {
        note(&swarm.follow("import")?);
        Ok(())
    })?;
    for (block, name, counts) in [
        ("move", "the stack moves with its ports", "0 3"),
        ("undo", "it goes back to Docker", "3 0"),
        ("move", "it moves again", "0 3"),
    ] {
        report.step(name, || {
            note(&swarm.follow(block)?);
            until_served(run, swarm)?;
            let running = swarm.both(|machine| {
                let count =
                    |client| anyhow::Ok(machine.sh(&format!("{client} ps -q"))?.lines().count());
                Ok([count("docker")?, count("swarm-manager")?])
            })?;
            let [docker, ours] = [0, 1].map(|at| running[0][at] + running[1][at]);
            ensure!(
                format!("{docker} {ours}") == counts,
                "{docker} run in Docker, {ours} here"
            );
            let first = swarm.set_up_application(run)?;
            ensure!(
                first > visits,
                "the database has {first} rows, and had {visits}"
            );
            visits = visit(run, &swarm.worker)?;
            Ok(())
        })?;
    }
    report.step("the swarm takes the usual ports", || {
        swarm.both_follow("leave-docker")?;
        run.until("the free port", || swarm.follow("usual-data-port"))?;
        run.until("the agents' restart", || {
            swarm.both(|machine| machine.sh("ss -Hlun | grep ':4789 '"))?;
            swarm.follow("usual-manager-port")
        })?;
        let token = swarm.worker_token()?;
        run.until("the worker", || swarm.join_by(run, "join", &token))?;
        until_served(run, swarm)?;
        run.until("the database", || visit(run, &swarm.worker))
    })?;
    Ok(())
}

fn install_both(run: &Run, swarm: &Swarm) -> anyhow::Result<()> {
    let registry = run.lab.registry();
    // The image's networkd takes every Ethernet link, and would pull Docker's out of their bridges.
    let script = format!(
        r#"printf '[Match]\nDriver=veth vxlan\n[Link]\nUnmanaged=yes\n' >/etc/systemd/network/10-docker.network
        networkctl reload
        mkdir -p /etc/docker
        echo '{{"registry-mirrors": ["http://{registry}"]}}' >/etc/docker/daemon.json
        dpkg --force-unsafe-io --install /opt/docker/*.deb"#
    );
    swarm
        .both(|machine| machine.sh(&script).and_then(|_| install::package(machine)))
        .map(drop)
}

fn deploy_in_docker(run: &Run, swarm: &Swarm) -> anyhow::Result<()> {
    let address = swarm.manager.address;
    let token = swarm.manager.sh(&format!(
        "docker swarm init --autolock --dispatcher-heartbeat 20s --advertise-addr {address} >/dev/null
        docker swarm join-token --quiet worker"
    ))?;
    swarm
        .worker
        .sh(&format!("docker swarm join --token {token} {address}"))?;
    swarm.manager.sh(&format!(
        "docker pull nginx:1.28
        docker commit $(docker create nginx:1.28) shop/web:dev
        printf mypass | docker secret create password -
        docker stack deploy --resolve-image never --compose-file - shop <<'END'\n{STACK}END"
    ))?;
    until_served(run, swarm)
}

/// The worker has no task of `web`, so its pages come through a mesh.
fn until_served(run: &Run, swarm: &Swarm) -> anyhow::Result<()> {
    let began = Instant::now();
    for machine in [&swarm.worker, &swarm.manager] {
        let server = SocketAddr::from((machine.address, WEB));
        let request = || run.lab.client().run(|| load::page(server));
        run.until(&format!("a page from {}", machine.name), request)?;
    }
    note(&format!(
        "both machines served the page after {:.1?}",
        began.elapsed()
    ));
    Ok(())
}

//! Requests that are lost while a service is changed or a part of it fails, over new and kept
//! connections, through the routing mesh and through a VIP.

mod failures;
mod planned;
mod rows;
mod series;
mod slow_node;

use std::path::{Path, PathBuf};

use swarm_testkit::lab::{Dockerd, Lab, Plan, Underlay};
use swarm_tests_netns::{
    PUBLISHED, Swarm,
    load::{SERVER, push_server},
};

pub(crate) use self::rows::{Row, json, text};
use self::series::{HOSTS, MONITOR, Series};

pub(crate) fn measure(
    agent: PathBuf,
    manager: PathBuf,
    dockerd: &Path,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let plan = &Plan {
        hosts: HOSTS,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let mut swarm = Swarm::with_defaults(Lab::start(plan)?, HOSTS)?;
    push_server(&swarm.lab, &server_binary()?)?;
    swarm.run("network create --driver overlay app")?;
    let near = swarm.start("client1", 1, "--network=app")?;
    let far = swarm.start("client2", 2, "--network=app")?;
    // First, while the first host leads: the lost host then causes no election.
    let mut rows = failures::measure(&swarm, &near, rounds)?;
    rows.extend(planned::measure(&mut swarm, plan, &near, rounds)?);
    rows.extend(slow_node::measure(&swarm, &far, rounds)?);
    drop(swarm);
    rows.extend(on_a_port_of_the_host(plan, dockerd)?);
    Ok(rows)
}

fn server_binary() -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("swarm-test-server"))
}

/// Ours beside dockerd, which can publish nothing else on a kernel without IPVS. One node each. The
/// old task has to leave the port before the new one can have it, and there is no room for more
/// replicas.
fn on_a_port_of_the_host(plan: &Plan, dockerd: &Path) -> anyhow::Result<Vec<Row>> {
    let mut lab = Lab::start(plan)?;
    push_server(&lab, &server_binary()?)?;
    lab.host_mut(1).spawn_agent()?;
    let _daemon = Dockerd::start(lab.host(2), dockerd, lab.registry())?;
    let image = format!("{}/library/{SERVER}", lab.registry());
    let publish = format!("--publish=mode=host,published={PUBLISHED},target=80");
    let mut rows = Vec::new();
    for (host, server) in lab.hosts().iter().zip(["host port", "host port, dockerd"]) {
        let docker = |words: &str| host.docker(&words.split(' ').collect::<Vec<_>>());
        docker(&format!("swarm init --advertise-addr {}", host.ip()))?;
        docker(&format!(
            "service create --quiet --name=web {MONITOR} {publish} {image}"
        ))?;
        let route = (lab.client(), (host.ip(), PUBLISHED).into());
        let mut series = Series::start(server, None, &[route.clone(), route]);
        docker("service update --quiet --force web")?;
        series.end_phase("update, stop first");
        rows.extend(series.finish()?);
    }
    Ok(rows)
}

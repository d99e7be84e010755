//! The homes and moves of volumes, and volume plugins.

mod auto;
mod frozen;
mod homes;
mod image_volumes;
pub(crate) mod mock_plugin;
mod moves;
mod off_site;
mod one_writer;
mod plugins;
pub(crate) mod postgres;
mod rclone;
mod standby;
mod standby_writers;

use std::{fs, path::PathBuf};

use anyhow::ensure;
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api};

const MOUNT: &str = "--mount=src=data,dst=/data";

fn run(host: &Host, line: &str) -> anyhow::Result<String> {
    host.swarm(&line.split_whitespace().collect::<Vec<_>>())
}

fn refusal(host: &Host, line: &str) -> String {
    format!("{:#}", run(host, line).unwrap_err())
}

/// Waits until a command prints a text.
fn until_prints(host: &Host, line: &str, wanted: &str) {
    wait::until(wanted, CONVERGE_TIMEOUT, || {
        let printed = run(host, line)?;
        ensure!(printed.contains(wanted), "{printed}");
        Ok(())
    })
    .unwrap();
}

fn until_down(swarm: &Swarm, host: usize) {
    let state = format!("node inspect --format={{{{.Status.State}}}} host{host}");
    until_prints(swarm.manager(), &state, "down");
}

/// Waits until `status`, which then fails, prints a text.
fn until_prints_problem(swarm: &Swarm, wanted: &str) {
    wait::until(wanted, CONVERGE_TIMEOUT, || {
        let output = swarm.manager().swarm_command().arg("status").output()?;
        let printed = String::from_utf8(output.stdout)?;
        ensure!(printed.contains(wanted), "{printed}");
        Ok(())
    })
    .unwrap();
}

/// The directory of all volumes of a host.
fn volumes_dir(swarm: &Swarm, host: usize) -> PathBuf {
    swarm.lab.host(host).state_dir().join("containers/volumes")
}

fn data_dir(swarm: &Swarm, host: usize) -> PathBuf {
    volumes_dir(swarm, host).join("data/_data")
}

/// Waits until the volume has this state on this host.
pub(crate) fn until_home(swarm: &Swarm, name: &str, host: usize, state: &str) {
    wait::until(state, 2 * CONVERGE_TIMEOUT, || {
        let volume = api::get(swarm.manager(), &format!("/swarm.v1/volumes/{name}"))?;
        let is_there = volume["Home"] == format!("host{host}") && volume["State"] == state;
        ensure!(is_there, "{volume}");
        Ok(())
    })
    .unwrap();
}

/// Waits until the only task runs on this host, and returns the file `rows` as it sees it.
fn rows_on(swarm: &Swarm, host: usize) -> String {
    let rows = wait::until("the task on its host", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        ensure!(tasks.len() == 1 && tasks[0].host == host, "{tasks:?}");
        let file = PathBuf::from(format!("/proc/{}/root/data/rows", tasks[0].pid));
        ensure!(
            file.parent().is_some_and(std::path::Path::exists),
            "it has ended"
        );
        Ok(fs::read_to_string(file).unwrap_or_default())
    });
    rows.unwrap_or_else(|error| panic!("{error:#}\n{:?}", swarm.run("service ps --no-trunc db")))
}

/// Two hosts, and a service `db` without a constraint, which has written `rows` on host2.
fn with_database(flags: &str) -> Swarm {
    add_database(Swarm::up(2).unwrap(), flags)
}

fn add_database(swarm: Swarm, flags: &str) -> Swarm {
    swarm.start("db", 2, &format!("{MOUNT} {flags}")).unwrap();
    fs::write(data_dir(&swarm, 2).join("rows"), "1").unwrap();
    let update = "service update --detach --constraint-rm=node.hostname==host2 db";
    swarm.run(update).unwrap();
    until_home(&swarm, "data", 2, "ready");
    swarm
}

//! The same stack files and steps on one host with a real dockerd and on three of ours. After each
//! step both must have the same running and complete tasks, have replaced the same ones, and show
//! each the same files. A further stack needs a file in `files/` and a row in `table.rs`.

mod side;
mod table;

use std::{collections::BTreeSet, path::Path, thread};

use anyhow::{Context as _, ensure};
use swarm_testkit::lab::{Dockerd, Host, Lab, Plan};
use swarm_tests_netns::Swarm;

use self::{
    side::Side,
    table::{Difference, NODE_ROWS, ROWS, Row, Step},
};

/// Takes one step on both sides. Returns whether the row's intended difference has shown.
fn compare_step(
    row: &Row,
    number: usize,
    docker: &mut Side<'_>,
    ours: &mut Side<'_>,
) -> anyhow::Result<bool> {
    docker.take(row.steps[number]).context("on Docker")?;
    ours.take(row.steps[number])?;
    let mut expected = docker.view(number).context("on Docker")?;
    let seen = ours.view(number)?;
    let differs = seen != expected;
    for (task, view) in &mut expected {
        view.files.retain(|file| {
            seen.get(task).is_some_and(|it| it.files.contains(file))
                || !row.difference.is_some_and(|it| it.excuses(task, file))
        });
    }
    // A new stack inherits nothing.
    let inherits = row
        .difference
        .filter(|_| !matches!(row.steps[number], Step::Recreate(_)));
    for (task, view) in &mut expected {
        let own = seen.get(task).into_iter().flat_map(|view| &view.files);
        let added = own.filter(|file| inherits.is_some_and(|it| it.adds(task, file)));
        view.files.extend(added.cloned());
    }
    let hosts: Vec<_> = ours
        .tasks
        .iter()
        .map(|it| (&it.name, &it.hostname))
        .collect();
    ensure!(
        seen == expected,
        "\n  Docker, less the intended difference: {expected:?}\n  ours: {seen:?}\n  on {hosts:?}"
    );
    Ok(differs)
}

fn compare(row: &Row, docker: &Lab, ours: &Lab) -> anyhow::Result<()> {
    let mut docker = Side::new(docker, |it| it.docker_with_plugins().unwrap(), row.stack);
    let mut ours = Side::new(ours, Host::swarm_command, row.stack);
    let mut differs = false;
    for (number, step) in row.steps.iter().enumerate() {
        differs |= compare_step(row, number, &mut docker, &mut ours)
            .with_context(|| format!("step {number}, {step:?}"))?;
    }
    ensure!(
        differs == row.difference.is_some(),
        "no step shows {:?}",
        row.difference
    );
    docker.remove()?;
    ours.remove()
}

/// Runs `work` with the lab of one Docker host, and with that of three of ours.
fn with_both(work: impl FnOnce(&Lab, &Lab)) {
    let docker = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let _daemons = Dockerd::swarm(&docker, Path::new("dockerd-new")).unwrap();
    let swarm = Swarm::up(3).unwrap();
    side::push_images(&docker).unwrap();
    side::push_images(&swarm.lab).unwrap();
    work(&docker, &swarm.lab);
}

#[test]
fn after_a_drain_or_a_pause_tasks_have_the_files_that_they_have_on_one_docker_host() {
    with_both(|docker, ours| {
        for row in NODE_ROWS {
            compare(row, docker, ours).context(row.stack).unwrap();
        }
    });
}

#[test]
fn stacks_on_three_hosts_have_the_tasks_and_files_that_they_have_on_one_docker_host() {
    with_both(compare_all_at_once);
}

fn compare_all_at_once(docker: &Lab, ours: &Lab) {
    let failures: Vec<_> = thread::scope(|scope| {
        let start = |row| scope.spawn(move || compare(row, docker, ours).context(row.stack));
        let threads: Vec<_> = ROWS.iter().map(start).collect();
        let errors = threads
            .into_iter()
            .filter_map(|it| it.join().unwrap().err());
        errors.map(|error| format!("{error:#}")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_compatibility_page_lists_exactly_the_intended_differences_from_one_docker_host() {
    let page = include_str!("../../../../../docs/reference/compat.md");
    let (_, rest) = page.split_once("### Stacks from one Docker host").unwrap();
    let section = rest.lines().take_while(|line| !line.starts_with('#'));
    let listed: BTreeSet<_> = section.filter_map(|it| it.strip_prefix("- ")).collect();
    let intended = ROWS.iter().filter_map(|row| row.difference);
    assert_eq!(listed, intended.map(Difference::text).collect());
}

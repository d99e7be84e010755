//! A machine boots from a snapshot of another one's disk. The last host of each lab lends itself.

use std::{fs, process::Command};

use swarm_testkit::{lab::Host, netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::Site;
use crate::refusal;

const DATABASE: &str = "--label=swarm.volume.policy=keep --mount=src=data,dst=/data";

fn site(hosts: usize, managers: usize) -> Site {
    let swarm = Swarm::up_with_defaults(hosts, managers).unwrap();
    swarm
        .run(&format!("node update --availability=drain host{hosts}"))
        .unwrap();
    Site::on(swarm)
}

fn switch_off(host: &mut Host) {
    run(&mut host.agent_command(&["shutdown"])).unwrap();
    host.end_agent().unwrap();
    // A machine that has never started its node has none.
    drop(fs::remove_file(host.socket().with_file_name("boot-id")));
}

fn spare(site: &mut Site) -> &mut Host {
    site.swarm.lab.hosts_mut().last_mut().unwrap()
}

fn boot_clone(site: &mut Site, of: usize) {
    let original = site.swarm.lab.host(of).state_dir();
    let clone = spare(site);
    let state = clone.state_dir();
    fs::rename(&state, state.with_extension("own")).unwrap();
    let copy = || run(Command::new("cp").arg("-aT").arg(&original).arg(&state));
    wait::until(
        "a copy during which no file is replaced",
        CONVERGE_TIMEOUT,
        copy,
    )
    .unwrap();
    clone.spawn_agent().unwrap();
}

/// Gives the last host its own disk back.
fn end_clone(site: &mut Site) {
    let clone = spare(site);
    switch_off(clone);
    let state = clone.state_dir();
    fs::rename(&state, state.with_extension("clone")).unwrap();
    fs::rename(state.with_extension("own"), state).unwrap();
    clone.remove_option("--advertise-addr");
    clone.spawn_agent().unwrap();
    site.until_healed();
}

/// Both sides name the other, and the clone runs nothing.
fn assert_kept_out(site: &Site, of: usize) {
    let lab = &site.swarm.lab;
    let (original, clone) = (lab.host(of), lab.hosts().last().unwrap());
    let [first, second] = [original, clone].map(|it| it.ip().to_string());
    site.diagnose(of, "duplicate-node", &[original.name(), &first, &second]);
    wait::until("the clone's own status", CONVERGE_TIMEOUT, || {
        let all = super::site::problems(clone)?;
        let is_named = |it: &serde_json::Value| {
            it["Summary"] == "another machine has this node's identity"
                && it["Cause"].to_string().contains(&first)
        };
        anyhow::ensure!(all.iter().any(is_named), "{all:?}");
        Ok(())
    })
    .unwrap();
    assert!(clone.manager_pid().is_err() && lab.tasks(clone).unwrap().is_empty());
    assert!(lab.containers_of(clone, "db").unwrap().is_empty());
}

fn sessions(host: &Host) -> usize {
    fs::read_to_string(host.log())
        .unwrap()
        .matches("session opened")
        .count()
}

fn until_database_on(site: &Site, host: usize) {
    let lab = &site.swarm.lab;
    wait::until("the database", CONVERGE_TIMEOUT, || {
        let (containers, tasks) = (
            lab.containers_of(lab.host(host), "db")?,
            site.swarm.tasks()?,
        );
        anyhow::ensure!(tasks.iter().any(|it| containers.contains(&it.container)));
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_cloned_worker_runs_nothing_also_under_a_new_leader_and_while_the_original_reboots() {
    let mut site = site(3, 1);
    site.swarm.start("db", 2, DATABASE).unwrap();
    let (tasks, before) = (
        site.swarm.tasks().unwrap(),
        sessions(site.swarm.lab.host(2)),
    );
    switch_off(spare(&mut site));
    boot_clone(&mut site, 2);
    assert_kept_out(&site, 2);
    assert_eq!(sessions(site.swarm.lab.host(2)), before);
    let leader = site.swarm.manager().manager_pid().unwrap().to_string();
    run(Command::new("kill").args(["-KILL", &leader])).unwrap();
    assert_kept_out(&site, 2);
    assert_eq!(site.swarm.tasks().unwrap(), tasks);
    switch_off(site.swarm.lab.host_mut(2));
    switch_off(spare(&mut site));
    spare(&mut site).spawn_agent().unwrap();
    site.swarm.lab.host_mut(2).spawn_agent().unwrap();
    until_database_on(&site, 2);
    assert_kept_out(&site, 2);
    end_clone(&mut site);
}

#[test]
fn a_clone_takes_over_on_the_operators_word_and_the_returning_original_stops_its_tasks() {
    let mut site = site(3, 1);
    let image = site.swarm.lab.web_image();
    let create =
        format!("service create -d --name=db --constraint=node.role==worker {DATABASE} {image}");
    site.swarm.run(&create).unwrap();
    until_database_on(&site, 2);
    switch_off(spare(&mut site));
    boot_clone(&mut site, 2);
    assert_kept_out(&site, 2);
    let lab = &site.swarm.lab;
    lab.set_connected(2, false).unwrap();
    fs::remove_file(lab.host(3).state_dir().join("duplicate")).unwrap();
    until_database_on(&site, 3);
    lab.set_connected(2, true).unwrap();
    let is_marked = || lab.host(2).state_dir().join("duplicate").exists();
    wait::until_true("the original to stand down", CONVERGE_TIMEOUT, is_marked).unwrap();
    assert!(lab.tasks(lab.host(2)).unwrap().is_empty());
    let said = refusal(lab.host(2), &["volume", "rm", "data"]);
    assert!(said.contains("service db"), "{said}");
}

#[test]
fn a_cloned_manager_starts_neither_raft_nor_a_task_even_with_an_address_of_its_own() {
    for managers in [1, 3] {
        let mut site = site(managers + 1, managers);
        site.swarm.start("db", managers, DATABASE).unwrap();
        let tasks = site.swarm.tasks().unwrap();
        let clone = spare(&mut site);
        switch_off(clone);
        clone.add_option(&format!("--advertise-addr={}", clone.ip()));
        boot_clone(&mut site, managers);
        assert_kept_out(&site, managers);
        refusal(spare(&mut site), &["swarm", "leave"]);
        spare(&mut site)
            .swarm(&["swarm", "leave", "--force"])
            .unwrap();
        let member = site.swarm.run(&format!(
            "node inspect --format={{{{.ManagerStatus.Addr}}}} host{managers}"
        ));
        assert_eq!(
            member.unwrap().trim(),
            format!("{}:2377", site.swarm.lab.host(managers).ip())
        );
        assert_eq!(site.swarm.tasks().unwrap(), tasks);
        end_clone(&mut site);
    }
}

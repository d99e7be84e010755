//! This release boots on the stopped swarm of a release whose running nodes it refuses.

use std::fs;

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm};

use super::{MANAGERS, needs_release, needs_this_release};

/// The host of the database.
const WORKER: usize = MANAGERS + 1;
const REPLICAS: usize = 3;
const SECRET: &str = "opensesame";

/// A swarm of an old release whose hosts are switched off, and have this release installed.
pub(super) struct StoppedSwarm {
    pub(super) swarm: Swarm,
    /// Release 0.1.0 has no secrets.
    has_secrets: bool,
    /// The [listings](Self::list) of the old release.
    listings: String,
}

impl StoppedSwarm {
    pub(super) fn of(version: &str) -> Self {
        let lab = Lab::start(&Plan::of_old_release(version, WORKER).unwrap()).unwrap();
        let mut stopped = Self {
            swarm: Swarm::with_defaults(lab, MANAGERS).unwrap(),
            has_secrets: version != "0.1.0",
            listings: String::new(),
        };
        stopped.deploy();
        stopped.listings = stopped.list().unwrap();

        stopped.swarm.lab.cut_power().unwrap();
        for host in stopped.swarm.lab.hosts_mut() {
            host.install(&Plan::from_environment(WORKER).unwrap());
        }
        stopped
    }

    fn deploy(&self) {
        let swarm = &self.swarm;
        swarm.run("network create --driver=overlay app").unwrap();
        let image = swarm.lab.web_image();
        let create = |flags: &str| {
            let line = format!("service create --detach --restart-delay=0s {flags} {image}");
            swarm.run(&line).unwrap();
        };

        let mut flags = format!("--name=db --constraint=node.hostname==host{WORKER}");
        flags.push_str(" --mount=src=data,dst=/data");
        if self.has_secrets {
            self.create_secret("key");
            flags.push_str(" --secret=key");
        }
        create(&flags);
        let database = swarm.until_tasks(1).unwrap().remove(0);
        fs::write(format!("/proc/{}/root/data/rows", database.pid), "1").unwrap();

        create(&format!(
            "--name=web --replicas={REPLICAS} --network=app --publish={PUBLISHED}:80"
        ));
        swarm.until_tasks(REPLICAS + 1).unwrap();
    }

    pub(super) fn create_secret(&self, name: &str) {
        let file = self.swarm.lab.directory().join(name);
        fs::write(&file, SECRET).unwrap();
        let create = format!("secret create {name} {}", file.display());
        self.swarm.run(&create).unwrap();
    }

    /// The identifiers and names of what the operator has created.
    fn list(&self) -> anyhow::Result<String> {
        let mut listings = self.swarm.run("service ls --format={{.ID}}:{{.Name}}")?;
        listings += &self.swarm.run("network inspect --format={{.Id}} app")?;
        if self.has_secrets {
            listings += &self.swarm.run("secret ls --format={{.ID}}:{{.Name}}")?;
        }
        Ok(listings)
    }

    /// Boots these hosts, and waits until they serve all that the swarm had.
    pub(super) fn boot(&mut self, hosts: &[usize]) {
        for number in hosts {
            self.swarm.lab.host_mut(*number).spawn_agent().unwrap();
        }

        let listings = wait::until("a leader", CONVERGE_TIMEOUT, || self.list());
        assert_eq!(listings.unwrap(), self.listings);
        self.swarm.until_tasks(REPLICAS + 1).unwrap();
        wait::until("the database", CONVERGE_TIMEOUT, || self.check_database()).unwrap();
        for number in hosts {
            let page = || self.swarm.page_from_outside(*number);
            wait::until("the published page", CONVERGE_TIMEOUT, page).unwrap();
        }
    }

    fn check_database(&self) -> anyhow::Result<()> {
        let lab = &self.swarm.lab;
        let containers = lab.containers_of(lab.host(WORKER), "db")?;
        let mut tasks = self.swarm.tasks()?;
        tasks.retain(|task| containers.contains(&task.container));
        ensure!(tasks.len() == 1, "{tasks:?}");

        let read = |path| tasks[0].exec(&["busybox", "cat", path]);
        ensure!(read("/data/rows")? == "1");
        ensure!(!self.has_secrets || read("/run/secrets/key")? == SECRET);
        Ok(())
    }

    fn until_level_of_this_release(&self) {
        let has_risen = || (1..=MANAGERS).all(|number| needs_this_release(&self.swarm, number));
        wait::until_true("the feature level to rise", CONVERGE_TIMEOUT, has_risen).unwrap();
    }

    /// The managers of 0.1.0 ran as `nobody`.
    fn check_no_key_belongs_to_nobody(&self) {
        for host in &self.swarm.lab.hosts()[..MANAGERS] {
            let state = host.state_dir();
            let state = state.to_str().unwrap();
            let words = [state, "-uid", "65534", "-o", "-gid", "65534"];
            assert_eq!(host.exec("find", &words).unwrap(), "");
        }
    }
}

fn boots_whole(version: &str) {
    let mut stopped = StoppedSwarm::of(version);
    stopped.boot(&[1, 2, 3, WORKER]);
    stopped.until_level_of_this_release();
    stopped.check_no_key_belongs_to_nobody();
}

fn boots_without_a_manager(version: &str) {
    let mut stopped = StoppedSwarm::of(version);
    stopped.boot(&[1, 2, WORKER]);

    // The level rises to the floor at once, and no further while the missing release is unknown.
    let is_at_floor = || needs_release(&stopped.swarm, 1, "0.6.0");
    wait::until_true("the level of the floor", CONVERGE_TIMEOUT, is_at_floor).unwrap();
    stopped.create_secret("later");

    stopped.swarm.lab.host_mut(3).spawn_agent().unwrap();
    stopped.until_level_of_this_release();
}

#[test]
fn a_stopped_swarm_of_0_1_0_boots_with_its_services_and_volumes() {
    boots_whole("0.1.0");
}

#[test]
fn a_stopped_swarm_of_0_1_0_boots_without_one_of_three_managers() {
    boots_without_a_manager("0.1.0");
}

#[test]
fn a_stopped_swarm_of_0_5_0_boots_with_its_services_secrets_and_volumes() {
    boots_whole("0.5.0");
}

#[test]
fn a_stopped_swarm_of_0_5_0_boots_without_one_of_three_managers() {
    boots_without_a_manager("0.5.0");
}

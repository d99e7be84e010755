//! A site of the previous release on three managers: WordPress, and a PostgreSQL with a standby
//! copy. It is upgraded as `docs/operate/upgrade.md` says, and today's build then moves, backs up
//! and restores the database that the previous release has made.

use std::{
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{lab::Plan, wait, walkthrough};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, Swarm, api,
    object_store::{ObjectStore, lab_with_restic},
    wordpress::Browser,
};

use super::wordpress::Blog;
use crate::volumes::{postgres::Writer, until_home};

const HOSTS: usize = 3;
const VERSION: &str = env!("CARGO_PKG_VERSION");
const VOLUME: &str = "shop";
/// The pause between two visits through one host.
const VISIT_PAUSE: Duration = Duration::from_millis(250);

/// A visitor who downloads an upload again and again, through nginx, PHP and MariaDB.
struct Visitor {
    /// Dropping it ends the visits.
    keeps_visiting: mpsc::Sender<()>,
    /// Returns the number of visits, or the error of the first that has failed.
    thread: JoinHandle<Result<usize>>,
}

impl Visitor {
    fn start(browser: Browser, (id, text): (u64, String)) -> Self {
        let (keeps_visiting, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut visits = 0;
            while stopped.recv_timeout(VISIT_PAUSE) == Err(RecvTimeoutError::Timeout) {
                visits += 1;
                let served = browser.download(id).context(format!("visit {visits}"))?;
                ensure!(served == text, "visit {visits} has got {served}");
            }
            Ok(visits)
        });
        Self {
            keeps_visiting,
            thread,
        }
    }

    fn stop(self) -> Result<usize> {
        drop(self.keeps_visiting);
        self.thread.join().unwrap()
    }
}

/// Runs a step while a visitor uses each host, and fails if any of their requests does.
fn under_visits(
    blog: &mut Blog,
    name: &str,
    step: impl FnOnce(&mut Swarm) -> Result<()>,
) -> Result<()> {
    let start = |browser| Visitor::start(browser, blog.first_upload());
    let visitors: Vec<Visitor> = blog.browsers().into_iter().map(start).collect();

    step(&mut blog.swarm).context(name.to_owned())?;
    blog.check(name)?;

    for (host, visitor) in (1..).zip(visitors) {
        let visits = visitor
            .stop()
            .context(format!("host{host} during {name}"))?;
        ensure!(visits > 0, "host{host} had no visit during {name}");
    }
    Ok(())
}

fn start_database(swarm: &Swarm) -> Result<Writer> {
    walkthrough::push_postgres(&swarm.lab)?;
    swarm.run(&format!(
        "service create --quiet --name=db --env=POSTGRES_PASSWORD=secret --stop-signal=SIGINT \
        --publish=5432:5432 --mount=src={VOLUME},dst=/var/lib/postgresql \
        --label=swarm.volume.policy=move --label=swarm.volume.standby=@yearly postgres"
    ))?;

    let writer = Writer::start(swarm, swarm.manager().ip());
    until_home(swarm, VOLUME, home(swarm)?, "ready");
    renew_standby(swarm)?;
    Ok(writer)
}

/// The number of the host that has the database.
fn home(swarm: &Swarm) -> Result<usize> {
    wait::until("the database's home", CONVERGE_TIMEOUT, || {
        let volume = api::get(swarm.manager(), &format!("/swarm.v1/volumes/{VOLUME}"))?;
        let name = volume["Home"].as_str().unwrap_or_default();
        name.trim_start_matches("host").parse().context(volume)
    })
}

fn renew_standby(swarm: &Swarm) -> Result<()> {
    let printed = swarm.run(&format!("volume sync {VOLUME}"))?;
    ensure!(printed.contains("is copied to"), "{printed}");
    Ok(())
}

/// Installs today's binaries as a package does, and waits for what the guide names.
fn upgrade_host(swarm: &mut Swarm, number: usize) -> Result<()> {
    let host = swarm.lab.host_mut(number);
    let old_manager = host.manager_pid()?;
    host.install(&Plan::from_environment(HOSTS)?);
    host.end_agent()?;
    host.spawn_agent()?;

    let host = swarm.lab.host(number);
    let format = "--format={{.Hostname}} {{.Status}} {{.EngineVersion}} {{.ManagerStatus}}";
    wait::until("the upgraded host", 2 * CONVERGE_TIMEOUT, || {
        ensure!(host.manager_pid()? != old_manager, "the old manager runs");
        let nodes = host.swarm(&["node", "ls", format])?;
        let is_upgraded = |node: &str| node.starts_with(host.name()) && node.contains(VERSION);
        ensure!(nodes.lines().any(is_upgraded), "{nodes}");
        ensure!(nodes.matches(" Ready ").count() == HOSTS, "{nodes}");
        ensure!(nodes.matches(" Reachable").count() == HOSTS - 1, "{nodes}");
        Ok(())
    })
}

/// Upgrades each host in turn. The standby copy is renewed after each, so also between releases.
fn upgrade(swarm: &mut Swarm, writer: &Writer) -> Result<()> {
    let tasks = swarm.tasks()?;
    for number in 1..=HOSTS {
        upgrade_host(swarm, number)?;
        renew_standby(swarm)?;
        writer.check(&format!("the upgrade of host{number}"));
    }

    for host in swarm.lab.hosts() {
        wait::until("the feature level to rise", CONVERGE_TIMEOUT, || {
            let seal = fs::read_to_string(host.state_dir().join("manager/seal.key"))?;
            ensure!(seal.contains(VERSION), "{} is at the old one", host.name());
            Ok(())
        })?;
    }
    assert_eq!(swarm.tasks()?, tasks, "a task was replaced");
    assert_eq!(writer.errors(), [""; 0]);
    Ok(())
}

fn move_database(swarm: &Swarm, writer: &Writer) -> Result<()> {
    let target = home(swarm)? % HOSTS + 1;
    swarm.run(&format!("volume move {VOLUME} host{target}"))?;
    until_home(swarm, VOLUME, target, "ready");

    writer.check("the move");
    renew_standby(swarm)
}

fn back_up(swarm: &Swarm) -> Result<()> {
    let printed = swarm.run("backup run")?;
    ensure!(printed.contains("The backup is complete."), "{printed}");
    Ok(())
}

/// Backs up under the writer, and again after its last row. Then drops the table, and restores it.
fn back_up_and_restore(swarm: &Swarm, writer: &mut Writer) -> Result<()> {
    let store = ObjectStore::start(&swarm.lab)?;
    swarm.run(&format!(
        "secret create --label=swarm.backup.schedule=@yearly offsite {}",
        store.file.display()
    ))?;
    back_up(swarm)?;
    writer.check("a backup");
    writer.stop();
    back_up(swarm)?;

    writer.sql("drop table rows")?;
    swarm.run(&format!("volume restore --force {VOLUME}"))?;
    writer.assert_no_row_is_lost("the restore");
    Ok(())
}

#[test]
fn a_site_is_upgraded_without_a_failed_request_then_moves_backs_up_and_restores_its_database()
-> Result<()> {
    let lab = lab_with_restic(&Plan::of_previous_release(HOSTS)?)?;
    let mut blog = Blog::install(Swarm::with_defaults(lab, HOSTS)?)?;
    let mut writer = start_database(&blog.swarm)?;

    under_visits(&mut blog, "the upgrade", |swarm| upgrade(swarm, &writer))?;
    under_visits(&mut blog, "the move", |swarm| move_database(swarm, &writer))?;
    under_visits(&mut blog, "the restore", |swarm| {
        back_up_and_restore(swarm, &mut writer)
    })?;

    wait::until("a status without problems", 2 * CONVERGE_TIMEOUT, || {
        let status = blog.swarm.run("status")?;
        ensure!(status.contains("No problems"), "{status}");
        Ok(())
    })
}

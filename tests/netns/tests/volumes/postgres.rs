//! A real PostgreSQL under a client that writes all the time.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    netns::{self, Netns},
    walkthrough,
};

use super::*;

const STACK: &str = r"
services:
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: secret}
    stop_signal: SIGINT
    ports: ['5432:5432']
    volumes: ['data:/var/lib/postgresql']
    deploy:
      labels: {swarm.volume.policy: move}
      update_config: {order: start-first, monitor: 1s}
      rollback_config: {monitor: 1s}
      restart_policy: {delay: 1s}
volumes:
  data:
";
const VOLUME: &str = "shop_data";
/// Twice the time after which the policy `none` starts a database empty.
const OUTAGE: Duration = Duration::from_mins(10);
/// Makes the first pass long enough for a kill to fall into it.
const BALLAST_BYTES: usize = 48 << 20;

fn sql(client: &Netns, server: Ipv4Addr, statement: &str) -> anyhow::Result<String> {
    let mut psql = client.command("timeout");
    psql.args(["5", "psql", "-qtA", "-U", "postgres", "-c", statement]);
    psql.env("PGHOST", server.to_string())
        .env("PGPASSWORD", "secret");
    netns::run(psql.env("PGCONNECT_TIMEOUT", "2"))
}

/// The outcomes of a [`Writer`]'s inserts.
#[derive(Default)]
struct Inserts {
    committed: Mutex<BTreeSet<u64>>,
    errors: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Inserts {
    fn run(&self, client: &Netns, server: Ipv4Addr) {
        for id in (0..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            match sql(client, server, &format!("insert into rows values ({id})")) {
                Ok(_) => self.committed.lock().unwrap().extend([id]),
                Err(error) => self.errors.lock().unwrap().push(format!("{error:#}")),
            }
        }
    }

    fn committed(&self) -> BTreeSet<u64> {
        self.committed.lock().unwrap().clone()
    }
}

/// Inserts one row after another, and remembers those that were committed.
pub(crate) struct Writer {
    inserts: Arc<Inserts>,
    thread: Option<JoinHandle<()>>,
    client: Netns,
    server: Ipv4Addr,
}

impl Writer {
    pub(crate) fn start(swarm: &Swarm, server: Ipv4Addr) -> Self {
        let client = swarm.lab.client();
        let create = || {
            sql(
                &client,
                server,
                "create table if not exists rows (id bigint)",
            )
        };
        wait::until("the table", 2 * CONVERGE_TIMEOUT, create).unwrap();

        let inserts = Arc::new(Inserts::default());
        let thread = thread::spawn({
            let inserts = Arc::clone(&inserts);
            let client = client.clone();
            move || inserts.run(&client, server)
        });
        Self {
            inserts,
            thread: Some(thread),
            client,
            server,
        }
    }

    /// Waits for a further commit, and finds every one so far in the table.
    pub(crate) fn check(&self, after: &str) {
        let before = self.inserts.committed().len();
        let writes = || self.inserts.committed().len() > before + 1;
        wait::until_true(after, 2 * CONVERGE_TIMEOUT, writes).unwrap();
        self.assert_no_row_is_lost(after);
    }

    /// Finds every committed row in the table.
    pub(crate) fn assert_no_row_is_lost(&self, after: &str) {
        let expected = self.inserts.committed();
        let select = || self.sql("select id from rows");
        let rows = wait::until(after, CONVERGE_TIMEOUT, select).unwrap();

        let rows: BTreeSet<u64> = rows.lines().map(|id| id.parse().unwrap()).collect();
        let lost: Vec<_> = expected.difference(&rows).collect();
        assert!(lost.is_empty(), "lost after {after}: {lost:?}");
    }

    /// The errors of the inserts that have failed so far.
    pub(crate) fn errors(&self) -> Vec<String> {
        self.inserts.errors.lock().unwrap().clone()
    }

    /// Runs a statement beside the inserts.
    pub(crate) fn sql(&self, statement: &str) -> anyhow::Result<String> {
        sql(&self.client, self.server, statement)
    }

    /// The rows that are committed during `failover` need not outlast it.
    pub(crate) fn losing_rows_of(&self, failover: impl FnOnce()) {
        let before = self.inserts.committed();
        failover();
        *self.inserts.committed.lock().unwrap() = before;
    }

    /// Returns when the last insert has ended.
    pub(crate) fn stop(&mut self) {
        self.inserts.is_over.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop();
    }
}

fn deploy(swarm: &Swarm, stack: &str) {
    let file = swarm.lab.directory().join("stack.yml");
    fs::write(&file, stack).unwrap();
    let deploy = format!("stack deploy --detach -c {} shop", file.display());
    swarm.run(&deploy).unwrap();
}

/// A swarm with the database on its last host.
fn shop(hosts: usize, managers: usize) -> (Swarm, Writer) {
    shop_of(hosts, managers, |_| STACK.to_owned())
}

fn shop_of(hosts: usize, managers: usize, stack: fn(&Swarm) -> String) -> (Swarm, Writer) {
    let swarm = Swarm::up_with_defaults(hosts, managers).unwrap();
    walkthrough::push_postgres(&swarm.lab).unwrap();
    run(swarm.lab.host(hosts), &format!("volume create {VOLUME}")).unwrap();
    let data = volumes_dir(&swarm, hosts).join(VOLUME).join("_data");
    fs::write(data.join("ballast"), vec![1; BALLAST_BYTES]).unwrap();
    std::os::unix::fs::chown(data, Some(70), Some(70)).unwrap();
    deploy(&swarm, &stack(&swarm));
    let writer = Writer::start(&swarm, swarm.manager().ip());
    until_home(&swarm, VOLUME, hosts, "ready");
    (swarm, writer)
}

#[test]
fn every_row_is_there_after_an_update_a_rollback_no_replicas_and_a_new_deployment() {
    let (swarm, writer) = shop(2, 1);
    // Without its data, the scheduler would choose the other host.
    swarm.start("load", 2, "").unwrap();
    swarm.run("service update --force --quiet shop_db").unwrap();
    writer.check("an update");

    let bad_tag = "service update --detach --no-resolve-image --image=postgres:typo shop_db";
    swarm.run(bad_tag).unwrap();
    until_prints(swarm.manager(), "service ps shop_db", "Rejected");
    swarm.run("service rollback --detach shop_db").unwrap();
    writer.check("a rollback");

    swarm.run("service scale --detach shop_db=0").unwrap();
    swarm.until_tasks(1).unwrap();
    swarm.run("service scale --detach shop_db=1").unwrap();
    writer.check("no replicas");

    swarm.run("stack rm --detach=false shop").unwrap();
    deploy(&swarm, STACK);
    writer.check("a new deployment");
    until_home(&swarm, VOLUME, 2, "ready");
}

#[test]
fn under_keep_every_row_outlasts_a_rename_with_a_new_tag_and_without_prune() {
    fn kept(_: &Swarm) -> String {
        STACK.replace("policy: move", "policy: keep")
    }
    let (swarm, writer) = shop_of(2, 1, kept);
    let (manager, old) = (swarm.manager(), swarm.until_tasks(1).unwrap());
    walkthrough::push_postgres_as(&swarm.lab, "postgres:new").unwrap();
    let renamed = kept(&swarm)
        .replace("  db:", "  database:")
        .replace("image: postgres", "image: postgres:new")
        .replace("secret}", "secret, TZ: UTC}");
    // The old service still has the published port.
    deploy(&swarm, &renamed.replace("5432:5432", "5433:5432"));
    let ps = "service ps --no-trunc --format={{.CurrentState}}:{{.Error}} shop_database";
    until_prints(manager, ps, &format!("volume {VOLUME}"));
    writer.check("a rename");
    assert_eq!(swarm.tasks().unwrap(), old);
    until_prints(manager, ps, "Pending");

    // The volume is free for a moment, and only one of the two may take it.
    let pid = Pid::from_raw(old[0].pid.try_into().unwrap());
    kill(pid, Signal::SIGKILL).unwrap();
    writer.check("a crash of the old service");
    assert_eq!(swarm.tasks().unwrap().len(), 1);

    swarm.run("service rm shop_db").unwrap();
    deploy(&swarm, &renamed);
    until_prints(manager, ps, "Running");
    writer.check("the removal of the old service");
    assert_eq!(swarm.until_tasks(1).unwrap()[0].host, 2);
}

fn unlabelled_stack() -> String {
    STACK.replace("labels: {swarm.volume.policy: move}", "replicas: 1")
}

/// Two hosts, with the database on the second, and no label of ours.
fn unlabelled_shop() -> (Swarm, Writer) {
    let (swarm, writer) = shop_of(2, 1, |swarm| {
        // Without a label, no search leads the first task to the volume.
        swarm.run("node update --availability=pause host1").unwrap();
        unlabelled_stack()
    });
    swarm
        .run("node update --availability=active host1")
        .unwrap();
    (swarm, writer)
}

#[test]
fn without_a_label_every_row_outlasts_a_pause_a_drain_a_reservation_and_a_rename() {
    let (swarm, writer) = unlabelled_shop();
    let manager = swarm.manager();

    swarm.run("node update --availability=pause host2").unwrap();
    let pid = swarm.until_tasks(1).unwrap()[0].pid;
    kill(Pid::from_raw(pid.try_into().unwrap()), Signal::SIGKILL).unwrap();
    writer.check("a crash on a paused node");
    until_home(&swarm, VOLUME, 2, "ready");

    swarm.run("node update --availability=drain host2").unwrap();
    until_home(&swarm, VOLUME, 1, "ready");
    writer.check("a drain");

    // Each of the two reservations takes most of a node.
    swarm
        .run("node update --availability=active host2")
        .unwrap();
    let memory = "node inspect --format={{.Description.Resources.MemoryBytes}} host1";
    let memory: u64 = swarm.run(memory).unwrap().trim().parse().unwrap();
    let reservation = format!("--reserve-memory={}", memory / 3 * 2);
    swarm.start("load", 1, &reservation).unwrap();
    swarm
        .run(&format!("service update --detach {reservation} shop_db"))
        .unwrap();
    until_home(&swarm, VOLUME, 2, "ready");
    writer.check("a larger reservation");
    swarm.run("service rm load").unwrap();

    let old = swarm.until_tasks(1).unwrap();
    let renamed = unlabelled_stack().replace("  db:", "  database:");
    // The old service still has the published port.
    deploy(&swarm, &renamed.replace("5432:5432", "5433:5432"));
    let ps = "service ps --no-trunc --format={{.CurrentState}}:{{.Error}} shop_database";
    until_prints(manager, ps, &format!("volume {VOLUME}"));
    assert_eq!(swarm.tasks().unwrap(), old);
    swarm.run("service rm shop_db").unwrap();
    deploy(&swarm, &renamed);
    until_prints(manager, ps, "Running");
    writer.check("a rename");
}

#[test]
fn without_a_label_every_row_outlasts_an_outage_a_prune_and_a_start_first_update() {
    let (swarm, writer) = unlabelled_shop();
    let (manager, task) = (swarm.manager(), swarm.until_tasks(1).unwrap()[0].pid);
    swarm.lab.partition(&[1], &[2]).unwrap();
    until_prints(
        manager,
        "node inspect --format={{.Status.State}} host2",
        "down",
    );
    swarm.lab.heal().unwrap();
    writer.check("an outage");
    for host in swarm.lab.hosts() {
        run(host, "volume prune --all --force").unwrap();
    }
    assert_eq!(swarm.until_tasks(1).unwrap()[0].pid, task);

    swarm.run("service update --force --quiet shop_db").unwrap();
    writer.check("a start-first update");
    until_home(&swarm, VOLUME, 2, "ready");
}

#[test]
fn without_a_label_every_row_outlasts_a_host_that_is_gone_for_ten_minutes() {
    let (swarm, mut writer) = unlabelled_shop();
    writer.check("the start");
    writer.stop();
    swarm.lab.set_connected(2, false).unwrap();
    let pid = swarm.until_tasks(1).unwrap()[0].pid;
    kill(Pid::from_raw(pid.try_into().unwrap()), Signal::SIGKILL).unwrap();

    let lost_at = Instant::now();
    let has_waited = || {
        let has_volume = volumes_dir(&swarm, 1).join(VOLUME).exists();
        assert!(!has_volume, "a task has started empty on host1");
        lost_at.elapsed() >= OUTAGE
    };
    wait::until_true("the outage", OUTAGE + CONVERGE_TIMEOUT, has_waited).unwrap();

    swarm.lab.set_connected(2, true).unwrap();
    until_prints(swarm.manager(), "service ls --format={{.Replicas}}", "1/1");
    writer.assert_no_row_is_lost("ten minutes");
}

#[test]
fn every_row_outlasts_a_drain_when_the_image_declares_a_volume_below_the_mount() {
    let (swarm, writer) = shop_of(2, 1, |swarm| {
        let (host, image) = (
            swarm.manager(),
            format!("{}/declaring", swarm.lab.registry()),
        );
        let data = "/var/lib/postgresql/data";
        let prepare = format!("mkdir -p -m 700 {data} && chown 70:70 {data}");
        host.docker(&[
            "run",
            "--name=base",
            "--user=0",
            "postgres",
            "sh",
            "-c",
            &prepare,
        ])
        .unwrap();
        let volume = format!("--change=VOLUME {data}");
        let changes = [
            &volume,
            "--change=USER postgres",
            r#"--change=CMD ["/bin/docker-entrypoint.sh", "postgres"]"#,
        ];
        host.docker(&[&["commit"], &changes[..], &["base", &image]].concat())
            .unwrap();
        host.docker(&["push", &image]).unwrap();
        STACK.replace("image: postgres", &format!("image: {image}"))
    });
    writer.check("the start");
    swarm.run("node update --availability=drain host2").unwrap();
    until_home(&swarm, VOLUME, 1, "ready");
    writer.check("a drain");

    swarm.run("stack rm shop").unwrap();
    swarm.until_tasks(0).unwrap();
    swarm.run("system prune --volumes --force").unwrap();
    let image = format!("image: {}/declaring", swarm.lab.registry());
    deploy(
        &swarm,
        &unlabelled_stack().replace("image: postgres", &image),
    );
    writer.check("a new deployment");
}

/// Kills the host's agent, manager and containers, and starts the agent again.
fn crash(swarm: &mut Swarm, number: usize) {
    let tasks = swarm.lab.tasks(swarm.lab.host(number)).unwrap();
    let host = swarm.lab.host_mut(number);
    let manager = host.manager_pid().unwrap();
    host.kill_agent().unwrap();
    let tasks = tasks.iter().map(|task| task.pid.try_into().unwrap());
    for pid in tasks.chain([manager]) {
        let _ended_meanwhile = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    host.spawn_agent().unwrap();
}

pub(super) fn leader(swarm: &Swarm) -> usize {
    wait::until("a leader", CONVERGE_TIMEOUT, || {
        let nodes = swarm.run("node ls --format={{.ManagerStatus}}:{{.Hostname}}")?;
        let leader = nodes.lines().find_map(|it| it.strip_prefix("Leader:host"));
        Ok(leader.unwrap_or_default().parse()?)
    })
    .unwrap()
}

#[test]
fn every_row_is_there_after_drains_with_the_source_the_target_and_the_leader_killed() {
    let (mut swarm, writer) = shop(3, 3);
    let set = |swarm: &Swarm, host: usize, availability: &str| {
        let update = format!("node update --availability={availability} host{host}");
        wait::until(&update, CONVERGE_TIMEOUT, || swarm.run(&update)).unwrap();
    };
    set(&swarm, 1, "pause");
    for (victim, source, target) in [("source", 3, 2), ("target", 2, 3), ("leader", 3, 2)] {
        let host = match victim {
            "source" => source,
            "target" => target,
            _ => leader(&swarm),
        };
        set(&swarm, target, "active");
        set(&swarm, source, "drain");
        let staging = volumes_dir(&swarm, target).join(".incoming").join(VOLUME);
        let has_begun = || {
            let has_moved = || swarm.tasks().unwrap().iter().any(|it| it.host == target);
            staging.join("_data/ballast").exists() || has_moved()
        };
        wait::until_true("the first pass", 2 * CONVERGE_TIMEOUT, has_begun).unwrap();
        crash(&mut swarm, host);
        until_home(&swarm, VOLUME, target, "ready");
        writer.check(&format!("a drain with the {victim} killed"));
    }
}

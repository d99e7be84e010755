//! The soak of a site: WordPress, PostgreSQL, etcd and Traefik on three managers. It begins on the
//! previous release and is upgraded under load. Then each round has a fault of one host and an
//! operator's changes, and ends when the site has settled.

mod clients;
mod faults;
mod idle;
mod journal;
mod operator;
mod stacks;
mod status;
mod usage;

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{Disk, Lab, Plan},
    wait,
};
use swarm_tests_netns::{
    Swarm, api,
    object_store::{ObjectStore, lab_with_restic},
    outside::Outside,
    wordpress::START_TIMEOUT,
};

use self::{
    clients::{Client, Machine, Target},
    idle::IdleConnections,
    journal::{check, note},
    operator::{Operator, Round, command},
    status::Observer,
    usage::Usage,
};

pub(crate) const HOSTS: [usize; 3] = [1, 2, 3];
/// The times from a round's start to its fault, and from that to its second and third change and to
/// its end. An outage has to last for more than a minute before `status` is judged.
const SCHEDULE: [Duration; 4] = [
    Duration::from_secs(2),
    Duration::from_secs(15),
    Duration::from_secs(30),
    Duration::from_secs(85),
];
/// Time for moves, rollbacks and retries after a fault. A node that failed starts is sick for five
/// minutes.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(7);
/// Time that the site runs after each host's upgrade, so that pushes cross both releases.
const MIXED_TIME: Duration = Duration::from_secs(20);
const FORBIDDEN_NAME: &str = "other.example.com";

struct Site {
    machine: Machine,
    clients: Vec<Client>,
    idle: IdleConnections,
    outside: Outside,
    /// The state directory of each host.
    disks: Vec<Disk>,
    store: ObjectStore,
    // Dropped last, because that takes the lab down.
    swarm: Swarm,
}

/// Runs rounds for `duration` after the upgrade to `plan`, and saves the daemons' logs in `logs`.
pub(crate) fn run(plan: &Plan, duration: Duration, seed: u64, logs: &Path) -> anyhow::Result<()> {
    note(format_args!("the site, with --seed {seed}"));
    let mut random = fastrand::Rng::with_seed(seed);
    let mut site = Site::start(random.fork())?;
    let operator = Operator::new(random);
    check(
        site.upgrade(plan)
            .and_then(|()| site.operate(operator, duration)),
    );
    check(save_logs(&site.swarm.lab, logs));
    journal::verdict().with_context(|| format!("the logs are in {}", logs.display()))
}

impl Site {
    /// Deploys the site on the previous release, and starts its clients.
    fn start(random: fastrand::Rng) -> anyhow::Result<Self> {
        let mut lab = lab_with_restic(&Plan::of_previous_release(HOSTS.len())?)?;
        // Started later, its mount namespace would keep the disks in use through a power cut.
        let store = ObjectStore::start(&lab)?;
        let mut disks = Vec::new();
        for host in lab.hosts_mut() {
            host.start_own_containerd()?;
            disks.push(Disk::with_inodes(&host.state_dir(), 8 << 10, 200_000)?);
        }
        let outside = Outside::start(&lab)?;
        stacks::push_images(&lab)?;
        let swarm = Swarm::with_defaults(lab, HOSTS.len())?;
        let (lab, machine) = (&swarm.lab, Machine::of(&swarm.lab));
        command(
            lab,
            1,
            &format!("swarm update --ingress-address={}", lab.free_ip()),
        )?;
        // The default would not compact the Raft log within an hour.
        command(lab, 1, "swarm update --snapshot-interval=500")?;
        for stack in stacks::FIRST {
            stack.deploy(lab, lab.host(1), 0)?;
        }
        machine.browser.install()?;
        let create = || machine.sql("create table if not exists rows (id bigint)");
        wait::until("PostgreSQL", START_TIMEOUT, create)?;
        let writers = [Target::PostgreSql, Target::Etcd, Target::WordPress];
        Ok(Self {
            clients: writers.map(|it| Client::start(&machine, it)).into(),
            idle: IdleConnections::start(lab, random)?,
            machine,
            outside,
            disks,
            store,
            swarm,
        })
    }

    /// Upgrades one host after the other, and then adds the tools and off-site backups.
    fn upgrade(&mut self, plan: &Plan) -> anyhow::Result<()> {
        self.settle(None)?;
        for number in HOSTS {
            note(format_args!("upgrading host{number}"));
            let host = self.swarm.lab.host_mut(number);
            host.end_agent()?;
            host.install(plan);
            host.spawn_agent()?;
            wait::until("the upgraded host", START_TIMEOUT, || {
                let nodes = self.swarm.nodes()?;
                let ready = nodes.lines().filter(|it| it.contains("Ready"));
                let upgraded = ready.filter(|it| it.contains(env!("CARGO_PKG_VERSION")));
                ensure!(
                    upgraded.count() == number && !nodes.contains("Unreachable"),
                    nodes
                );
                Ok(())
            })?;
            pause_until(Instant::now() + MIXED_TIME);
            self.settle(None)?;
        }
        let lab = &self.swarm.lab;
        let deploy = || stacks::TOOLS.deploy(lab, lab.host(1), 1);
        wait::until("the tools", START_TIMEOUT, deploy)?;
        let file = self.store.file.to_string_lossy();
        let label = "--label=swarm.backup.schedule=*/5 * * * *";
        lab.host(1)
            .swarm(&["secret", "create", label, "offsite", &file])?;
        let readers = [Target::Api, Target::Wiki];
        self.clients
            .extend(readers.map(|it| Client::start(&self.machine, it)));
        self.settle(None)
    }

    fn operate(&mut self, mut operator: Operator, duration: Duration) -> anyhow::Result<()> {
        let (began, mut usage) = (Instant::now(), Usage::default());
        let observer = Observer::start(&self.swarm.lab, &self.clients);
        while began.elapsed() < duration {
            let round = operator.next_round();
            note(format_args!("{:?} on host{}", round.fault, round.host));
            check(self.try_forbidden_calls());
            observer.set_faulty(Some(round.host));
            self.play(&round)?;
            self.settle(Some(round.host))?;
            observer.set_faulty(None);
            usage.sample(&self.swarm.lab)?;
        }
        match usage.growing() {
            None => note("the run is too short to show whether the usage levels off"),
            Some(all) => (all.iter()).for_each(|it| journal::fail(format_args!("growing: {it}"))),
        }
        self.finish()
    }

    fn play(&mut self, round: &Round) -> anyhow::Result<()> {
        let (lab, disk) = (&mut self.swarm.lab, &self.disks[round.host - 1]);
        let note_boot = || {
            if round.fault.ends_host() {
                self.idle.note_boot(round.host);
            }
        };
        let ([first, later @ ..], [lead, offsets @ .., end]) = (round.changes, SCHEDULE);
        check(round.apply(lab, first));
        pause_until(Instant::now() + lead);
        note("  the fault begins");
        note_boot();
        round.fault.begin(lab, round.host, disk)?;
        let began = Instant::now();
        for (change, offset) in later.into_iter().zip(offsets) {
            pause_until(began + offset);
            check(round.apply(lab, change));
        }
        pause_until(began + end);
        check(ensure_named(lab, round));
        note("  the fault ends");
        note_boot();
        round.fault.end(lab, round.host, disk)?;
        for change in round.changes {
            check(round.undo(lab, change));
        }
        Ok(())
    }

    /// Waits until everything serves and `status` says nothing. Then looks for losses.
    fn settle(&self, faulty: Option<usize>) -> anyhow::Result<()> {
        let (lab, began, mut last) = (&self.swarm.lab, Instant::now(), String::new());
        wait::until("the site to settle", SETTLE_TIMEOUT, || {
            let settled = self.ensure_settled(faulty);
            if let Err(reason) = &settled {
                last = format!("{reason:#}");
                pause_until(Instant::now() + Duration::from_secs(1));
            }
            settled
        })?;
        note(format_args!(
            "  settled after {:.0?}; the last to end: {last}",
            began.elapsed()
        ));
        self.idle.judge();
        self.look_for_lost_rows();
        for host in lab.hosts() {
            let compared = host
                .datapath(&["verify"])
                .unwrap_or_else(|it| format!("{it:#}"));
            if !compared.contains(", 0 differ") {
                journal::fail(format_args!("{}'s maps: {compared}", host.name()));
            }
        }
        Ok(())
    }

    fn ensure_settled(&self, faulty: Option<usize>) -> anyhow::Result<()> {
        let lab = &self.swarm.lab;
        for host in lab.hosts() {
            let problems = status::problems(&host.socket())?;
            for problem in &problems {
                operator::attend(lab, problem, faulty)?;
            }
            ensure!(problems.is_empty(), "{}", status::lines(&problems));
        }
        for service in api::list(lab.host(1), "/services?status=true")? {
            let (update, tasks) = (&service["UpdateStatus"]["State"], &service["ServiceStatus"]);
            let is_busy = update == "updating" || update == "rollback_started";
            let is_whole = tasks["RunningTasks"] == tasks["DesiredTasks"];
            ensure!(
                is_whole && !is_busy,
                "{}: {update}, {tasks}",
                service["Spec"]["Name"]
            );
        }
        let volumes = self.swarm.run("volume ls --all-nodes")?;
        ensure!(
            !volumes.contains("moving") && !volumes.contains("arriving"),
            volumes
        );
        self.clients.iter().try_for_each(Client::ensure_served)?;
        self.idle.ensure_all_open()
    }

    fn look_for_lost_rows(&self) {
        for client in &self.clients {
            let target = journal::lock(&client.record).target;
            match wait::until("the rows", START_TIMEOUT, || client.lost_rows()) {
                Ok(lost) if lost.is_empty() => {}
                Ok(lost) => journal::fail(format_args!("{target:?} has lost the rows {lost:?}")),
                Err(error) => journal::fail(error),
            }
        }
    }

    /// Has the API call a name and an address that its rule does not have.
    fn try_forbidden_calls(&self) -> anyhow::Result<()> {
        for host in [FORBIDDEN_NAME, &self.swarm.lab.client_ip().to_string()] {
            let report = self.machine.call(host)?;
            ensure!(
                report.trim().ends_with("failed"),
                "the API has reached {host}"
            );
        }
        let asked = self.outside.take_asked();
        let has_leaked = asked.iter().any(|it| it.starts_with(FORBIDDEN_NAME));
        ensure!(
            !has_leaked,
            "the name server got a query for {FORBIDDEN_NAME}"
        );
        Ok(())
    }

    /// Stops the clients, wakes the wiki once more, and replaces the databases by their backups.
    fn finish(&mut self) -> anyhow::Result<()> {
        note(self.idle.stop()?);
        for client in &mut self.clients {
            note(client.stop());
        }
        let lab = &self.swarm.lab;
        wait::until("the wiki to sleep", START_TIMEOUT, || {
            let listed = self.swarm.run("service ls --filter=name=tools_wiki")?;
            ensure!(listed.contains("asleep"), listed);
            Ok(())
        })?;
        self.machine.send(Target::Wiki, 0)?;
        command(lab, 1, "backup run")?;
        for volume in ["shop_data", "blog_db", "blog_html"] {
            command(lab, 1, &format!("volume restore --force {volume}"))?;
        }
        self.look_for_lost_rows();
        Ok(())
    }
}

/// Fails unless `status` names the round's faulty host.
fn ensure_named(lab: &Lab, round: &Round) -> anyhow::Result<()> {
    let problems = status::problems(&lab.host(round.console).socket())?;
    let (name, lines) = (lab.host(round.host).name(), status::lines(&problems));
    note(format_args!("  status says:{lines}"));
    let is_named = |kind| {
        problems
            .iter()
            .any(|it| it.kind == kind && it.text.contains(name))
    };
    let fault = round.fault;
    ensure!(
        fault.problem().is_none_or(is_named),
        "status does not name {fault:?} on {name}"
    );
    Ok(())
}

/// Keeps the schedule of a round.
fn pause_until(moment: Instant) {
    while let Some(left) = moment.checked_duration_since(Instant::now()) {
        thread::park_timeout(left);
    }
}

fn save_logs(lab: &Lab, directory: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    for host in lab.hosts() {
        for (log, daemon) in [
            (host.log(), "agent"),
            (host.state_dir().join("manager.log"), "manager"),
        ] {
            let copy = fs::copy(
                &log,
                directory.join(format!("{}-{daemon}.log", host.name())),
            );
            check(copy.with_context(|| format!("cannot save {}", log.display())));
        }
    }
    Ok(())
}

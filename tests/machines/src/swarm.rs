//! A manager and a worker, and the states that scenarios wait for.

use std::{fs, net::SocketAddr, path::Path, thread};

use anyhow::{Context as _, anyhow, ensure};
use swarm_testkit::netns;

use crate::{
    images::SCRIPTS,
    load::{self, WEB},
    machine::Machine,
    manual,
    report::note,
    run::Run,
};

/// The tasks of the getting-started page: two of `web`, `psql` and `drupal`.
pub(crate) const MANUAL_TASKS: usize = 4;

/// What a failure prints, of each machine.
const SUMMARY: &str = "set +e; exec 2>&1
    systemctl --no-pager --failed --no-legend
    timeout 20 swarm-manager node ls &&
        timeout 20 swarm-manager service ps --no-trunc $(timeout 20 swarm-manager service ls -q)
    timeout 20 ctr -n swarm tasks ls
    journalctl --no-pager -n 30 -u swarm-agent | cut -c 1-300
    true";
/// What a failure adds to the logs.
const DETAILS: &str = "set +e; exec 2>&1
    journalctl --no-pager -o short-precise
    tail -n 1000 /var/lib/swarm/manager.log
    timeout 20 swarm-agent datapath drops
    ip -d address
    ps -eo user:16,pid,ppid,time,args
    true";

#[derive(Debug)]
pub(crate) struct Swarm {
    pub(crate) manager: Machine,
    pub(crate) worker: Machine,
}

impl Swarm {
    /// Two new machines from `number` on, powered off, with `files` in root's home.
    pub(crate) fn create(run: &Run, number: u8, files: &[&Path]) -> anyhow::Result<Self> {
        Ok(Self {
            manager: Machine::create(run, number, files)?,
            worker: Machine::create(run, number + 1, files)?,
        })
    }

    /// Boots the machines that are off.
    pub(crate) fn boot(&mut self) -> anyhow::Result<()> {
        self.manager.power_on()?;
        self.worker.power_on()?;
        self.manager.until_up()?;
        self.worker.until_up()
    }

    pub(crate) fn cut_power(&mut self) -> anyhow::Result<()> {
        self.manager.cut_power()?;
        self.worker.cut_power()
    }

    /// Does the same on both machines at once. The manager's result is the first.
    pub(crate) fn both<T: Send>(
        &self,
        work: impl Fn(&Machine) -> anyhow::Result<T> + Sync,
    ) -> anyhow::Result<[T; 2]> {
        thread::scope(|scope| {
            let worker = scope.spawn(|| work(&self.worker));
            let manager = work(&self.manager);
            let worker = worker.join().map_err(|_| anyhow!("a thread panicked"))?;
            Ok([manager?, worker?])
        })
    }

    /// Fails unless a script prints exactly this on both machines.
    pub(crate) fn both_print(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        self.both(|machine| machine.prints(script, expected))
            .map(drop)
    }

    /// A block of the manual, with the addresses of these machines.
    pub(crate) fn block(&self, name: &str) -> anyhow::Result<String> {
        Ok(manual::block(name)?
            .replace(manual::MANAGER, &self.manager.address.to_string())
            .replace(manual::WORKER, &self.worker.address.to_string()))
    }

    /// Runs a block of the manual on the manager.
    pub(crate) fn follow(&self, name: &str) -> anyhow::Result<String> {
        self.manager.sh(&self.block(name)?)
    }

    /// Runs a block of the manual on both machines.
    pub(crate) fn both_follow(&self, name: &str) -> anyhow::Result<[String; 2]> {
        let block = self.block(name)?;
        self.both(|machine| machine.sh(&block))
    }

    pub(crate) fn worker_token(&self) -> anyhow::Result<String> {
        self.manager
            .sh("swarm-manager swarm join-token --quiet worker")
    }

    /// Points the worker to the manager, and waits until both are ready.
    pub(crate) fn join(&self, run: &Run, token: &str) -> anyhow::Result<()> {
        self.join_by(run, "join", token)
    }

    /// The same with another block of the manual.
    pub(crate) fn join_by(&self, run: &Run, block: &str, token: &str) -> anyhow::Result<()> {
        let joined = self.worker.sh(&self.block(block)?.replace("TOKEN", token));
        if let Err(error) = joined {
            // Under emulation the command's 20 s may pass first.
            ensure!(
                error.to_string().contains("continue in the background"),
                error
            );
            note("the join goes on in the background");
        }
        self.until_ready(run)
    }

    fn until_ready(&self, run: &Run) -> anyhow::Result<()> {
        run.until("both nodes to be ready", || {
            let nodes = self
                .manager
                .sh("swarm-manager node ls --format '{{.Hostname}} {{.Status}}'")?;
            for machine in [&self.manager, &self.worker] {
                ensure!(
                    nodes.contains(&format!("{} Ready", machine.name)),
                    "{nodes}"
                );
            }
            Ok(())
        })
    }

    /// Creates a service that runs a command of the image with the scripts. Does not wait.
    pub(crate) fn create_service(&self, flags: &str, command: &str) -> anyhow::Result<()> {
        let create = format!("swarm-manager service create --detach {flags} {SCRIPTS} {command}");
        self.manager.sh(&create).map(drop)
    }

    /// Waits until exactly `count` tasks run, and both machines serve `web`.
    pub(crate) fn until_converged(&self, run: &Run, count: usize) -> anyhow::Result<()> {
        self.until_ready(run)?;
        self.until_tasks(run, count)?;
        for machine in [&self.manager, &self.worker] {
            let server = SocketAddr::from((machine.address, WEB));
            let request = || run.lab.client().run(|| load::page(server));
            run.until(&format!("a page from {}", machine.name), request)?;
        }
        Ok(())
    }

    /// The manager and the machines must agree: after a boot, the manager's view is out of date.
    pub(crate) fn until_tasks(&self, run: &Run, count: usize) -> anyhow::Result<()> {
        const TASKS: &str = "swarm-manager service ps --no-trunc --filter desired-state=running \
            --format '{{.ID}} {{.CurrentState}} {{.Name}} {{.Node}} {{.Error}}' \
            $(swarm-manager service ls -q)";
        const CONTAINERS: &str = "swarm-manager container ls --format '{{.Names}}'";
        run.until(&format!("{count} running tasks"), || {
            let tasks = self.manager.sh(TASKS)?;
            let running = tasks
                .lines()
                .filter_map(|line| line.split_once(" Running "));
            let ids: Vec<_> = running.map(|(id, _)| id).collect();
            ensure!(
                ids.len() == count && tasks.lines().count() == count,
                "\n{tasks}"
            );
            let containers = self.both(|machine| machine.sh(CONTAINERS))?.join("\n");
            let agree = containers.split_whitespace().count() == count
                && ids.iter().all(|id| containers.contains(id));
            ensure!(agree, "\n{tasks}\nbut the containers are\n{containers}");
            Ok(())
        })
    }

    /// Returns to the end of the getting-started page, whatever the last scenario has left.
    pub(crate) fn reset(&mut self, run: &Run) -> anyhow::Result<()> {
        const REMOVE_OTHERS: &str = "names=$(swarm-manager service ls --format '{{.Name}}')
            echo \"$names\" | grep -vxE 'web|psql|drupal' | xargs -r swarm-manager service rm";
        self.boot()?;
        run.until("the manager", || self.manager.sh(REMOVE_OTHERS))?;
        self.until_converged(run, MANUAL_TASKS)
    }

    /// The containers of each machine with their process IDs, as containerd knows them.
    pub(crate) fn processes(&self) -> anyhow::Result<[String; 2]> {
        self.both(processes)
    }

    /// Fails unless the containers are still those of [`Self::processes`].
    pub(crate) fn has_processes(&self, before: &[String; 2]) -> anyhow::Result<()> {
        let now = self.processes()?;
        ensure!(
            now == *before,
            "before:\n{}\nnow:\n{}",
            before.join("\n"),
            now.join("\n")
        );
        Ok(())
    }

    /// Gives the web application the database's name and password, which a new task has not got.
    /// Returns the number of visits so far, with the one that proves the connection.
    pub(crate) fn set_up_application(&self, run: &Run) -> anyhow::Result<u32> {
        run.until("the application to reach its database", || {
            curl(run, &self.manager, "/?database=psql&password=mypass")?;
            visit(run, &self.manager)
        })
    }

    /// Prints the state of both machines, and writes their journals to the logs.
    pub(crate) fn dump(&self, run: &Run, scenario: &str) {
        for machine in [&self.manager, &self.worker] {
            let output = |script| {
                machine
                    .sh(script)
                    .unwrap_or_else(|error| format!("{error:#}"))
            };
            let path = run.logs.join(format!("{scenario}-{}.log", machine.name));
            let summary = output(SUMMARY);
            println!(
                "-- {}; its whole journal is in {}",
                machine.name,
                path.display()
            );
            note(&summary);
            if let Err(error) = fs::write(path, format!("{summary}\n\n{}\n", output(DETAILS))) {
                note(&format!("cannot write the journal: {error}"));
            }
        }
    }
}

/// The containers of a machine with their process IDs.
pub(crate) fn processes(machine: &Machine) -> anyhow::Result<String> {
    let list =
        machine.sh("ctr -n swarm tasks ls | awk '$3 == \"RUNNING\" {print $1, $2}' | sort")?;
    ensure!(!list.is_empty(), "no container runs on {}", machine.name);
    Ok(list)
}

/// Visits the web application through a machine; returns how many visits its database has.
pub(crate) fn visit(run: &Run, through: &Machine) -> anyhow::Result<u32> {
    let page = curl(run, through, "/")?;
    let count = page.trim().strip_prefix("visits in the database at psql: ");
    count
        .and_then(|count| count.parse().ok())
        .with_context(|| format!("the page through {} is {page:?}", through.name))
}

/// With a long timeout: each request starts psql and a PostgreSQL backend.
fn curl(run: &Run, through: &Machine, path: &str) -> anyhow::Result<String> {
    let mut curl = run.lab.client().command("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--max-time",
        "30",
    ]);
    netns::run(curl.arg(format!("http://{}{path}", through.address)))
}

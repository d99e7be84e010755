//! One stack on one side of the comparison: its steps, and what a user sees after each.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{Host, Lab, Layer, Start, busybox, write_script},
    netns::run,
    wait,
};

use super::table::Step;
use crate::stacks::{
    FILES,
    settled::{self, Task},
};

/// All rows take their steps at the same time.
const TIMEOUT: Duration = Duration::from_mins(2);

/// `serve ROLE`. The role only gives each service a command of its own, as real ones have.
const SERVE: &str = "#!/bin/sh
trap exit TERM
httpd -f &
wait
";

/// A server that leaves the file `overlapped` if its successor starts before it ends.
const SERVE_ALONE: &str = r#"#!/bin/sh
hostname >/data/.newest
trap '[ "$(cat /data/.newest)" = "$(hostname)" ] || touch /data/overlapped; exit' TERM
httpd -f &
wait
"#;

/// `once ROLE` leaves one more file at each run.
const ONCE: &str = r#"#!/bin/sh
touch "/data/$1@$(ls /data | grep -c "^$1@")"
"#;

/// Pushes `app:1` and `app:2`, the images of all rows.
pub(super) fn push_images(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("app");
    busybox(&root)?;
    write_script(&root, "bin/serve", SERVE)?;
    write_script(&root, "bin/postgres", SERVE)?;
    write_script(&root, "bin/serve-alone", SERVE_ALONE)?;
    write_script(&root, "bin/once", ONCE)?;
    for tag in ["1", "2"] {
        write_script(&root, "tag", tag)?;
        lab.push(&format!("app:{tag}"), &Layer::of(&root)?, &Start::default())?;
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TaskView {
    /// False for a task that is complete.
    is_running: bool,
    /// Whether the last step has started the task.
    is_new: bool,
    /// The names in `/data` of a running task.
    pub(super) files: BTreeSet<String>,
}

pub(super) struct Side<'l> {
    lab: &'l Lab,
    client: fn(&Host) -> Command,
    stack: &'static str,
    /// The tasks at the last view.
    pub(super) tasks: Vec<Task>,
}

impl<'l> Side<'l> {
    pub(super) fn new(lab: &'l Lab, client: fn(&Host) -> Command, stack: &'static str) -> Self {
        Self {
            lab,
            client,
            stack,
            tasks: Vec::new(),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut client = (self.client)(self.lab.host(1));
        client.current_dir(FILES).args(line.split(' '));
        client
    }

    pub(super) fn take(&self, step: Step) -> anyhow::Result<()> {
        let stack = self.stack;
        let execute = |line: String| run(&mut self.command(&line)).map(drop);
        match step {
            Step::Deploy(tag) => {
                let line = format!("stack deploy -c dockerd_parity/files/{stack}.yml {stack}");
                let image = format!("{}/app:{tag}", self.lab.registry());
                run(self.command(&line).env("IMAGE", image)).map(drop)
            }
            Step::Recreate(tag) => {
                self.remove()?;
                self.take(Step::Deploy(tag))
            }
            Step::Crash(name) => self.task(name)?.crash(self.lab),
            Step::CrashPaused(name) => self.with_node_set(name, "pause", |task| {
                task.crash(self.lab)?;
                self.until_scheduled()
            }),
            Step::Drain(name) => self.with_node_set(name, "drain", |task| {
                task.until_state(self.lab, "shutdown")?;
                self.until_scheduled()
            }),
            Step::Update(name) => execute(format!("service update -d --force {stack}_{name}")),
            Step::Scale(name, count) => execute(format!("service scale -d {stack}_{name}={count}")),
        }
    }

    pub(super) fn remove(&self) -> anyhow::Result<()> {
        run(&mut self.command(&format!("stack rm {}", self.stack)))?;
        // Docker cannot deploy a stack while its old network is being removed.
        wait::until("the removal", TIMEOUT, || {
            let left = settled::list(self.lab.host(1), "/networks", self.stack)?;
            ensure!(left.is_empty(), "{left:?}");
            Ok(())
        })
    }

    fn task(&self, name: &str) -> anyhow::Result<&Task> {
        let task = self.tasks.iter().find(|task| task.name == name);
        task.context("no such task")
    }

    /// Gives a task's node an availability for the time of `work`.
    fn with_node_set(
        &self,
        name: &str,
        availability: &str,
        work: impl FnOnce(&Task) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let task = self.task(name)?;
        let set = |availability| {
            let line = format!(
                "node update --availability {availability} {}",
                task.hostname
            );
            run(&mut self.command(&line)).map(drop)
        };
        set(availability)?;
        work(task)?;
        set("active")
    }

    /// Waits until every task has a node, or the scheduler has found none for it.
    fn until_scheduled(&self) -> anyhow::Result<()> {
        wait::until("the scheduler", TIMEOUT, || {
            for task in settled::list(self.lab.host(1), "/tasks", self.stack)? {
                let error = task["Status"]["Err"].as_str().unwrap_or_default();
                let is_wanted = task["DesiredState"] != "shutdown";
                let has_ended = task["Status"]["State"] == "failed";
                let is_decided = task["NodeID"].as_str().is_some_and(|id| !id.is_empty())
                    || error.starts_with("no suitable node")
                    || error.ends_with("is drained");
                ensure!(!is_wanted || (is_decided && !has_ended), "{task}");
            }
            Ok(())
        })
    }

    /// Waits for the stack to converge. Each task that can then writes the file `TASK@STEP`, so
    /// that the lists of files show who shares a volume, and who has lost one.
    pub(super) fn view(&mut self, step: usize) -> anyhow::Result<BTreeMap<String, TaskView>> {
        let tasks = wait::until("the stack", TIMEOUT, || {
            settled::tasks(self.lab, self.stack)
        })?;
        for task in tasks.iter().filter(|task| task.is_running) {
            let error = task.exec(self.lab, &format!("touch /data/{}@{step}", task.name))?;
            ensure!(error.is_empty() || error.contains("Read-only"), "{error}");
        }
        let mut views = BTreeMap::new();
        for task in &tasks {
            let mut view = TaskView {
                is_running: task.is_running,
                is_new: !self.tasks.contains(task),
                files: BTreeSet::new(),
            };
            if task.is_running {
                let listed = task.exec(self.lab, "ls /data | cat")?;
                view.files = listed.split_whitespace().map(str::to_owned).collect();
            }
            views.insert(task.name.clone(), view);
        }
        let mut files = views.values().flat_map(|view| &view.files);
        let is_written = files.any(|file| file.ends_with(&format!("@{step}")));
        let is_idle = tasks.iter().all(|task| !task.is_running);
        ensure!(is_written || is_idle, "no task has a new file: {views:?}");
        self.tasks = tasks;
        Ok(views)
    }
}

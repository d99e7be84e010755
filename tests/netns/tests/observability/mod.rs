//! The commands with which an operator inspects live traffic.

mod bundle;
mod capture;
mod guide;
mod matrix;
mod network_test;
mod reports;
pub(crate) mod status;
mod trace;

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command},
};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

/// A command that runs until it is dropped, with its output in a file.
struct Running {
    child: Child,
    output: PathBuf,
}

impl Running {
    fn start(swarm: &Swarm, command: &mut Command) -> Self {
        let output = swarm.lab.directory().join("output");
        let file = File::create(&output).unwrap();
        let child = command
            .stderr(file.try_clone().unwrap())
            .stdout(file)
            .spawn();
        Self {
            child: child.unwrap(),
            output,
        }
    }

    fn datapath(swarm: &Swarm, word: &str, flags: &[&str]) -> Self {
        let running = Self::start(swarm, swarm.manager().datapath_command(word).args(flags));
        running.until(&["\n"]);
        running
    }

    /// Waits until the output has all of these texts.
    fn until(&self, wanted: &[&str]) -> String {
        wait::until(&format!("{wanted:?}"), CONVERGE_TIMEOUT, || {
            let text = fs::read_to_string(&self.output)?;
            ensure!(wanted.iter().all(|part| text.contains(part)), "{text}");
            Ok(text)
        })
        .unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Two tasks of `web`, the first one on the manager, and their VIP.
fn web(swarm: &Swarm) -> (Vec<Task>, SocketAddr) {
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let vip = tasks[0].resolve("web").unwrap()[0];
    (tasks, (vip, 80).into())
}

/// The rows that a command prints with `--format json`.
fn json_rows(output: &str) -> Vec<Value> {
    let row = |line| serde_json::from_str(line).expect(output);
    output.lines().map(row).collect()
}

//! The logs and drop counters that outlive a test's lab. The teardown saves them, so a test that
//! returns an error or is killed at its timeout has them, too. `cargo xtask test` deletes those of
//! the tests that have passed.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{self, Command},
};

use super::{Plan, claim::Slot};

/// The file of a lab that has two lines: the destination, and the agent's binary.
const REQUEST: &str = "evidence";

/// Has the teardown save the lab's evidence, if the test runner has named a directory for it.
pub(super) fn request(slot: &Slot, plan: &Plan) -> io::Result<()> {
    let (Ok(all), Ok(test)) = (env::var("SWARM_TEST_LOGS"), env::var("NEXTEST_TEST_NAME")) else {
        return Ok(());
    };
    let (prefix, pid, agent) = (slot.prefix(), process::id(), plan.agent.display());
    let lines = format!("{all}/{test}/{prefix}{pid}\n{agent}");
    fs::write(slot.directory.join(REQUEST), lines)
}

#[derive(Debug)]
pub(super) struct Evidence<'a> {
    lab: &'a Path,
    destination: PathBuf,
    agent: PathBuf,
}

impl<'a> Evidence<'a> {
    /// `None` if the lab's owner has not requested any.
    pub(super) fn of(slot: &'a Slot) -> Option<Self> {
        let request = fs::read_to_string(slot.directory.join(REQUEST)).ok()?;
        let (destination, agent) = request.split_once('\n')?;
        Some(Self {
            lab: &slot.directory,
            destination: destination.into(),
            agent: agent.into(),
        })
    }

    /// Saves the counters of each host that has a data path. The pinned maps must still exist.
    pub(super) fn save_counters(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.lab)? {
            let host = entry?;
            let bpffs = host.path().join("bpf");
            if !bpffs.join("links").exists() {
                continue;
            }
            let mut agent = Command::new(&self.agent);
            agent.args(["datapath", "counters", "--bpffs"]).arg(bpffs);
            let output = agent.arg("--state-dir").arg(host.path().join("state"));
            let output = output
                .arg("--run-dir")
                .arg(host.path().join("run"))
                .output()?;
            let directory = self.destination.join(host.file_name());
            fs::create_dir_all(&directory)?;
            let text = [output.stdout, output.stderr].concat();
            fs::write(directory.join("counters.txt"), text)?;
        }
        Ok(())
    }

    /// Saves the logs of daemons and containers. Nothing may be mounted in the lab any more.
    pub(super) fn save_logs(&self) -> io::Result<()> {
        copy_logs(self.lab, &self.destination)
    }
}

fn copy_logs(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (name, path, kind) = (entry.file_name(), entry.path(), entry.file_type()?);
        // Images and volumes are large, and their logs are not the lab's.
        if kind.is_dir() && name != "snapshots" && name != "volumes" {
            copy_logs(&path, &to.join(name))?;
        } else if kind.is_file() && path.extension().is_some_and(|it| it == "log") {
            fs::create_dir_all(to)?;
            fs::copy(path, to.join(name))?;
        }
    }
    Ok(())
}

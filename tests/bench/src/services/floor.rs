//! containerd alone, driven by its own client: a peer of the engines.

use std::{panic, thread, time::Instant};

use anyhow::Context as _;
use swarm_testkit::lab::Lab;

/// Runs a command so many times at once. Returns how many seconds it took until all had ended.
pub(super) fn at_once(
    count: usize,
    command: impl Fn(usize) -> anyhow::Result<String> + Sync,
) -> anyhow::Result<f64> {
    let (start, command) = (Instant::now(), &command);
    thread::scope(|scope| {
        let running: Vec<_> = (0..count)
            .map(|number| scope.spawn(move || command(number).map(drop)))
            .collect();
        let mut ended = running.into_iter().map(thread::ScopedJoinHandle::join);
        ended.try_for_each(|end| end.unwrap_or_else(|panic| panic::resume_unwind(panic)))
    })?;
    Ok(start.elapsed().as_secs_f64())
}

/// The same containers without any orchestrator or network: nothing that uses containerd and runc
/// can be faster.
pub(super) struct Floor<'a> {
    lab: &'a Lab,
    image: String,
}

impl<'a> Floor<'a> {
    const NAMESPACE: [&'static str; 2] = ["--namespace", "floor"];

    /// Takes over an image that the first host has pulled.
    pub(super) fn new(lab: &'a Lab, image: &str) -> anyhow::Result<Self> {
        let archive = lab.directory().join("floor.tar").display().to_string();
        let host = lab.host(1).containerd_namespace();
        let listed = lab.ctr(&["--namespace", host, "images", "list", "--quiet"])?;
        let (_, digest) = image.split_once('@').context("an image with a digest")?;
        let mut names = listed.lines().filter(|name| name.ends_with(digest));
        let image = names.next().context("the image was pulled")?.to_owned();
        lab.ctr(&["--namespace", host, "images", "export", &archive, &image])?;
        let floor = Self { lab, image };
        floor.ctr(&["images", "import", &archive])?;
        Ok(floor)
    }

    /// Returns how many seconds it took to run `true` in so many containers at once, and to remove
    /// them.
    pub(super) fn run_true(&self, containers: usize) -> anyhow::Result<f64> {
        at_once(containers, |number| {
            let name = format!("true-{number}");
            self.ctr(&["run", "--rm", "--seccomp", &self.image, &name, "true"])
        })
    }

    fn ctr(&self, words: &[&str]) -> anyhow::Result<String> {
        self.lab.ctr(&[&Self::NAMESPACE, words].concat())
    }

    /// Returns how many seconds it took until all containers were started, as many at a time as
    /// there are CPUs.
    pub(super) fn start(&self, containers: usize) -> anyhow::Result<f64> {
        let names: Vec<String> = (0..containers)
            .map(|number| format!("floor-{number}"))
            .collect();
        let workers = thread::available_parallelism()?.get();
        let seconds = at_once(workers, |first| {
            let mut part = names.iter().skip(first).step_by(workers);
            part.try_fold(String::new(), |_, name| {
                self.ctr(&[
                    "run",
                    "--detach",
                    "--null-io",
                    "--seccomp",
                    &self.image,
                    name,
                ])
            })
        })?;
        for name in &names {
            self.ctr(&["tasks", "delete", "--force", name])?;
            self.ctr(&["containers", "delete", name])?;
        }
        Ok(seconds)
    }
}

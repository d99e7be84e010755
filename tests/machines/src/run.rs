//! What all scenarios share: the options, the report, and a lab without hosts. The lab provides
//! the switch, the registry and the client, and removes everything at the end.

use std::{
    fs,
    net::Ipv4Addr,
    path::PathBuf,
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    wait,
};

use crate::{Options, images, report::Report};

/// Each probe takes CPU time from the machine that is waited for.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) options: Options,
    pub(crate) report: Report,
    pub(crate) lab: Lab,
    /// Consoles and journals, which outlast the run.
    pub(crate) logs: PathBuf,
}

impl Run {
    pub(crate) fn start(mut options: Options) -> anyhow::Result<Self> {
        for path in [
            &mut options.image,
            &mut options.deb,
            &mut options.previous_deb,
        ] {
            *path = fs::canonicalize(&path).with_context(|| path.display().to_string())?;
        }
        let logs = options.image.with_file_name("logs");
        fs::create_dir_all(&logs)?;
        for entry in fs::read_dir(&logs)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                fs::remove_file(path)?;
            }
        }
        let report = Report::new();
        let lab = Lab::start(&Plan {
            hosts: 0,
            underlay: Underlay::Switch,
            agent: PathBuf::new(),
            manager: PathBuf::new(),
        })?;
        images::push(&lab)?;
        println!("logs are in {}", logs.display());
        println!(
            "a shell in machine N: {}/vmN/ssh",
            lab.directory().display()
        );
        Ok(Self {
            options,
            report,
            lab,
            logs,
        })
    }

    /// An address on the lab's switch, which has number 1.
    pub(crate) fn address(&self, number: u8) -> Ipv4Addr {
        let [a, b, c, _] = self.lab.client_ip().octets();
        Ipv4Addr::new(a, b, c, number)
    }

    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_secs(self.options.timeout)
    }

    /// Waits until `probe` succeeds.
    pub(crate) fn until<T>(
        &self,
        what: &str,
        probe: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        until(what, self.timeout(), probe)
    }

    pub(crate) fn finish(self) -> anyhow::Result<ExitCode> {
        let outcome = self.report.close();
        if self.options.keep {
            let directory = self.lab.directory().display();
            println!("kept: {directory}/vmN/ssh is a shell, `cargo xtask demo --stop` ends it all");
            self.lab.keep()?;
        }
        Ok(outcome)
    }
}

/// [`wait::until`] for expensive probes.
pub(crate) fn until<T>(
    what: &str,
    timeout: Duration,
    mut probe: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    wait::until(what, timeout, || {
        let result = probe();
        if result.is_err() {
            // A finished scoped thread leaves a wake-up behind, which ends one park early.
            let next = Instant::now() + PROBE_INTERVAL;
            while let Some(rest) = next.checked_duration_since(Instant::now()) {
                thread::park_timeout(rest);
            }
        }
        result
    })
}

//! The memory, descriptors and disk use of the daemons, which must level off.

use std::{fs, path::Path, process::Command};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Host, Lab},
    netns::run,
    processes::resident_kib,
};

use super::journal;

/// Each quantity with the growth that it may have beside a tenth. The volumes hold the clients' rows,
/// and the copies that moves leave for a day.
const QUANTITIES: [(&str, u64); 7] = [
    ("agent MiB", 4),
    ("manager MiB", 4),
    ("agent descriptors", 16),
    ("manager descriptors", 8),
    ("state MiB", 8),
    ("volumes MiB", 256),
    ("containerd MiB", 256),
];
/// The least number of samples whose thirds can be compared.
const MIN_SAMPLES: usize = 9;

type Sample = [u64; QUANTITIES.len()];

/// The largest value of any host, after each round. Tasks and the leadership move between hosts.
#[derive(Debug, Default)]
pub(super) struct Usage(Vec<Sample>);

impl Usage {
    pub(super) fn sample(&mut self, lab: &Lab) -> anyhow::Result<()> {
        let hosts: Vec<_> = lab
            .hosts()
            .iter()
            .map(measure)
            .collect::<anyhow::Result<_>>()?;
        let column = |index: usize| hosts.iter().map(move |it| it[index]);
        let names = QUANTITIES.iter().map(|it| it.0).enumerate();
        let shown =
            names.map(|(index, name)| format!("{name} {:?}", column(index).collect::<Vec<_>>()));
        journal::note(format_args!("  {}", shown.collect::<Vec<_>>().join(", ")));
        self.0.push(peak(&hosts));
        Ok(())
    }

    /// The quantities whose peak in the last third of the run exceeds the one before it, or `None` if
    /// the run was too short.
    pub(super) fn growing(&self) -> Option<Vec<String>> {
        let (earlier, later) = self.0.split_at(self.0.len() * 2 / 3);
        let peaks = peak(earlier).into_iter().zip(peak(later));
        let growing = QUANTITIES
            .iter()
            .zip(peaks)
            .filter(|((_, slack), (before, after))| *after > before + before / 10 + slack)
            .map(|((name, _), (before, after))| format!("{name} from {before} to {after}"));
        (self.0.len() >= MIN_SAMPLES).then(|| growing.collect())
    }
}

fn peak(samples: &[Sample]) -> Sample {
    std::array::from_fn(|index| samples.iter().map(|it| it[index]).max().unwrap_or_default())
}

fn measure(host: &Host) -> anyhow::Result<Sample> {
    let agent = host.agent_pid().context("no agent")?.cast_signed();
    let manager = host.manager_pid()?;
    let descriptors = |pid: i32| {
        anyhow::Ok(u64::try_from(
            fs::read_dir(format!("/proc/{pid}/fd"))?.count(),
        )?)
    };
    let state = host.state_dir();
    Ok([
        resident_kib(agent)? >> 10,
        resident_kib(manager)? >> 10,
        descriptors(agent)?,
        descriptors(manager)?,
        disk_mib(&state, "containers/volumes")?,
        disk_mib(&state.join("containers/volumes"), "")?,
        disk_mib(&host.containerd_root(), "")?,
    ])
}

fn disk_mib(directory: &Path, excluded: &str) -> anyhow::Result<u64> {
    // du fails when a file disappears under it, and still prints the sum.
    let script = r#"du -smx --exclude="$1" "$0" 2>/dev/null | cut -f1"#;
    let printed = run(Command::new("sh")
        .args(["-c", script])
        .arg(directory)
        .arg(excluded))?;
    let size = printed.trim().parse();
    size.with_context(|| format!("no size of {}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leak_is_found_and_a_cache_that_fills_is_not() {
        let agent = |mib: fn(u64) -> u64, rounds| {
            Usage((0..rounds).map(|it| [mib(it), 0, 0, 0, 0, 0, 0]).collect()).growing()
        };
        assert_eq!(
            agent(|it| 40 + 2 * it, 21).unwrap(),
            ["agent MiB from 66 to 80"]
        );
        assert_eq!(agent(|it| 40 + 2 * it.min(12), 21).unwrap(), [""; 0]);
        assert_eq!(agent(|it| 40 + 20 * it, 3), None);
    }
}

//! The rows of `overlay` for two builds of the agent in one run: `--against`.
//!
//! Three things keep the ratio of identical binaries near 1. The builds alternate after each step
//! of a quarter of a second or less, so other load affects both alike. Who goes first alternates
//! too (ABBA), which cancels drift and warm caches. And each round has two new swarms, started in
//! alternating order, so no lucky placement of maps or JIT code in memory lasts for the whole run.

use std::path::PathBuf;

use super::{
    overlay::{self, ROWS, STEPS, Samples, Targets},
    peers::Path,
};
use crate::table::Row;

/// Turns of each build in a round. Even, so that both go first equally often.
const TURNS: u32 = 8;
/// Within 2 %. CPU time is counted in ticks of 10 ms and p99 is a tail, so neither has a target.
const BASELINE: Targets = ("baseline", [Some(0.98), Some(0.98), None, Some(1.02), None]);

/// `builds` are the agent and the manager: ours, then those of the baseline.
pub(crate) fn measure(builds: &[(PathBuf, PathBuf); 2], rounds: u32) -> anyhow::Result<Vec<Row>> {
    // By frame size, then by build.
    let mut samples: [[Samples; 2]; 2] = Default::default();
    for round in 0..rounds {
        println!("round {} of {rounds}", round + 1);
        let start = |build: usize| {
            let (agent, manager) = builds[build].clone();
            overlay::two_hosts(agent, manager)
        };
        let [first, second] = order(round);
        let mut swarms = [start(first)?, start(second)?];
        swarms.swap(0, first);
        let paths = [overlay::ours(&swarms[0])?, overlay::ours(&swarms[1])?];
        paths.iter().try_for_each(overlay::until_open)?;
        take_turns(&paths, &mut samples[0])?;
        paths.iter().try_for_each(Path::shorten_frames)?;
        take_turns(&paths, &mut samples[1])?;
    }
    let rows = |(names, [ours, baseline]): (_, [Samples; 2])| {
        overlay::rows(names, &ours, &[(BASELINE, baseline)])
    };
    Ok(ROWS.into_iter().zip(samples).flat_map(rows).collect())
}

fn take_turns(paths: &[Path; 2], samples: &mut [Samples; 2]) -> anyhow::Result<()> {
    for step in STEPS {
        // A warm-up, so that each counted step follows one of its own kind.
        for path in paths {
            step(&mut Samples::default(), path)?;
        }
        for build in (0..TURNS).flat_map(order) {
            step(&mut samples[build], &paths[build])?;
        }
    }
    Ok(())
}

/// The order of the two builds in a turn or a round.
const fn order(turn: u32) -> [usize; 2] {
    if turn.is_multiple_of(2) {
        [0, 1]
    } else {
        [1, 0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linear_drift_favours_neither_build() {
        let mut positions = [0; 2];
        for (position, build) in (0..TURNS).flat_map(order).enumerate() {
            positions[build] += position;
        }
        assert_eq!(positions[0], positions[1]);
    }
}

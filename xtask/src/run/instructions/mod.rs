//! `cargo xtask bench ipvs`: counts a guest's instructions for plain veth, bare IPVS, a swarm of
//! dockerd and ours. `tests/bench/guest` has what runs in the guest.

mod guest;
mod report;
mod rows;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use clap::Args;

use self::{report::Report, rows::Row};
use crate::build::Binaries;

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[group(id = "counting")]
pub(super) struct Options {
    /// Count with the two binaries in this directory, instead of building them (ipvs)
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) binaries: Option<PathBuf>,
    /// Count no baseline (ipvs)
    #[arg(long)]
    ours: bool,
    /// Divide each of our counts among the functions that have run (ipvs)
    #[arg(long)]
    profile: bool,
}

/// Counts and prints the rows. In the file `json` they follow `earlier`.
pub(super) fn run(
    options: &Options,
    rows: &[String],
    binaries: &Binaries,
    json: Option<&Path>,
    earlier: &str,
) -> Result<()> {
    let rows = rows::selected(rows, !options.ours)?;
    let console = guest::run(binaries, &script(&rows, options.profile))?;
    let report = Report::new(&rows, &console);
    print!("\n{}", report.text);
    if let Some(file) = json {
        fs::write(file, format!("{earlier}{}", report.json))?;
    }
    ensure!(
        report.is_complete,
        "a count has failed: see the guest's output above"
    );
    ensure!(report.is_met, "a target was missed");
    Ok(())
}

/// The calls of `tests/bench/guest/hosts.sh`. A figure that rows share is counted once.
fn script(rows: &[Row], is_profiled: bool) -> String {
    let (mut sets, mut lines) = (Vec::new(), Vec::new());
    for row in rows {
        for (set, path) in row.cells() {
            let verb = if is_profiled && set == rows::OURS {
                "profile"
            } else {
                "count"
            };
            let line = format!("measure {verb} {set} {path} {}\n", row.mode);
            lines.extend((!lines.contains(&line)).then_some(line));
            sets.extend((!sets.contains(&set)).then_some(set));
        }
    }
    format!("start {}\n{}", sets.join(" "), lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guest_starts_and_counts_only_what_the_selected_rows_need() {
        let words = ["vip-packet/quiet", "vip/quiet"].map(str::to_owned);
        assert_eq!(
            script(&rows::selected(&words, true).unwrap(), true),
            "start ours plain ipvs docker\nmeasure profile ours vip quiet\n\
             measure count plain pair quiet\nmeasure count ipvs vip quiet\n\
             measure count docker vip quiet\nmeasure profile ours vip-packet quiet\n"
        );
        assert_eq!(
            script(&rows::selected(&words[1..], false).unwrap(), false),
            "start ours\nmeasure count ours vip quiet\n"
        );
        assert!(rows::selected(&["vip/".to_owned()], true).is_err());
    }
}

//! The lints in a process of their own, with the lowest priority: tests that run at the same time
//! do not notice.

use anyhow::Context as _;

use super::report::Count;
use crate::process;

/// Runs `cargo xtask verify` and counts its checks.
pub(super) fn run() -> anyhow::Result<Count> {
    let mut verify = process::low_priority("cargo");
    verify.args(["xtask", "verify"]);
    let output = verify.output().context("cannot start the lints")?;
    let mut text = String::from_utf8_lossy(&output.stderr).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stdout));
    Ok(count(text, output.status.success()))
}

/// Counts the checks in the table that `verify` prints. A run that fails without a failed check
/// counts as one failure.
fn count(text: String, passed: bool) -> Count {
    let ending = |word: &str| {
        let rows = text
            .lines()
            .filter(|line| line.starts_with("  ") && line.ends_with(word));
        u64::try_from(rows.count()).unwrap_or(u64::MAX)
    };
    let failed = ending(" FAILED");
    Count {
        passed: ending(" ok"),
        failed: failed.max(u64::from(!passed)),
        text,
        ..Count::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rows_of_verify_are_counted() {
        let table = "  formatting         ok\n  lints              FAILED\n  spelling           not checked\n";
        let counted = |text: &str, passed| {
            let count = count(text.to_owned(), passed);
            (count.passed, count.failed)
        };
        assert_eq!(counted(table, false), (1, 1));
        assert_eq!(counted("error: could not compile", false), (0, 1));
        assert_eq!(counted("  formatting         ok\n", true), (1, 0));
    }
}

//! Removal of the `policy-rc.d` that an interrupted set-up of 0.5.0 or earlier has left. While it
//! exists, no package starts or restarts its service, not even after a security update.

use std::{fs, path::Path};

use anyhow::Context as _;

use super::machine;
use crate::process;

const POLICY: &str = "/usr/sbin/policy-rc.d";
const OURS: &str = "#!/bin/sh\nexit 101\n";

#[derive(Debug, Clone, Copy)]
struct Policy<'a> {
    text: &'a str,
    /// A package or a diversion provides the file, or it is a link.
    is_managed: bool,
    /// Images for containers and chroots come with the same text, and run no systemd.
    has_systemd: bool,
}

impl Policy<'_> {
    fn is_stale(self) -> bool {
        self.text == OURS && !self.is_managed && self.has_systemd
    }
}

pub(super) fn remove() -> anyhow::Result<()> {
    let Ok(text) = fs::read_to_string(POLICY) else {
        return Ok(());
    };
    let mut search = process::command("dpkg-query");
    let is_known = process::output(search.args(["--search", POLICY])).is_ok();
    let policy = Policy {
        text: &text,
        is_managed: is_known || Path::new(POLICY).is_symlink(),
        has_systemd: Path::new("/run/systemd/system").exists(),
    };
    if policy.is_stale() && machine::is_root() {
        fs::remove_file(POLICY).context(POLICY)?;
        println!(
            "removed {POLICY} (\"exit 101\"), left by an interrupted set-up: packages start their services again"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_policy_file_is_stale() {
        for (text, is_managed, has_systemd, expected) in [
            (OURS, false, true, true),
            (OURS, true, true, false),
            (OURS, false, false, false),
            ("#!/bin/sh\n# by the admin\nexit 101\n", false, true, false),
        ] {
            let policy = Policy {
                text,
                is_managed,
                has_systemd,
            };
            assert_eq!(policy.is_stale(), expected, "{policy:?}");
        }
    }
}

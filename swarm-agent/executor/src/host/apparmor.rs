//! The AppArmor profile of tasks. It lives only in the kernel, so it is loaded before the first
//! process of each agent, and again whenever it has vanished (`aa-remove-unknown` does that).

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use parking_lot::Mutex;

use crate::Error;

pub const PROFILE: &str = "swarm-default";
const RULES: &str = include_str!("swarm-default.apparmor");

const ENABLED: &str = "sys/module/apparmor/parameters/enabled";
const LOADED: &str = "sys/kernel/security/apparmor/profiles";
const ABI: &str = "etc/apparmor.d/abi/3.0";
const PARSERS: [&str; 3] = [
    "usr/sbin/apparmor_parser",
    "sbin/apparmor_parser",
    "usr/bin/apparmor_parser",
];

#[derive(Debug, PartialEq, Eq)]
enum Support {
    /// The kernel has no AppArmor, or the operator wants none.
    Off,
    /// The kernel has it, but no profile can be loaded; with the warning for the operator.
    Unusable(&'static str),
    Parser(PathBuf),
}

#[derive(Debug)]
pub(crate) struct AppArmor {
    /// `/`, except in tests.
    root: PathBuf,
    wanted: bool,
    /// This agent has loaded its rules, which may differ from those of the previous release.
    replaced: Mutex<bool>,
}

impl AppArmor {
    pub(crate) fn new(root: &Path, wanted: bool) -> Self {
        Self {
            root: root.to_owned(),
            wanted,
            replaced: Mutex::new(false),
        }
    }

    /// Checks on every call, so that installing the parser needs no restart of the agent.
    fn support(&self) -> Support {
        let enabled = fs::read(self.root.join(ENABLED)).is_ok_and(|text| text.starts_with(b"Y"));
        if !enabled {
            return Support::Off;
        }
        if !self.root.join(LOADED).exists() {
            return Support::Unusable(
                "securityfs is not mounted on /sys/kernel/security: tasks run without an AppArmor \
                 profile",
            );
        }
        let parsers = PARSERS.map(|parser| self.root.join(parser));
        let missing = Support::Unusable(
            "apparmor_parser is not installed: tasks run without an AppArmor profile; install the \
             package apparmor",
        );
        let found = parsers.into_iter().find(|parser| parser.exists());
        found.map_or(missing, Support::Parser)
    }

    /// Why tasks are unconfined although the kernel could confine them.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        match self.support() {
            Support::Unusable(warning) => self.wanted.then_some(warning),
            Support::Off | Support::Parser(_) => None,
        }
    }

    /// The profile of a new container. Empty if the runtime is not to set one.
    pub(crate) fn profile(&self, disabled: bool) -> &'static str {
        match self.support() {
            Support::Parser(_) if self.wanted && disabled => "unconfined",
            Support::Parser(_) if self.wanted => PROFILE,
            Support::Off | Support::Unusable(_) | Support::Parser(_) => "",
        }
    }

    /// Makes sure that a process can be started with `profile`. Blocks while it is compiled.
    pub(crate) fn ensure(&self, profile: &str) -> Result<(), Error> {
        if profile != PROFILE {
            return Ok(());
        }
        let mut replaced = self.replaced.lock();
        let is_loaded = self.is_loaded();
        if is_loaded && *replaced {
            return Ok(());
        }
        let loaded = match self.support() {
            Support::Parser(parser) => load(&parser, &self.text()),
            Support::Unusable(_) | Support::Off => Err(io::Error::other("no apparmor_parser")),
        };
        match loaded {
            Ok(()) => tracing::info!(profile, "loaded the AppArmor profile"),
            Err(error) if is_loaded => {
                tracing::warn!(profile, %error, "cannot replace the AppArmor profile; it stays");
            }
            Err(error) => {
                let reason = error.to_string();
                return Err(Error::AppArmor { reason });
            }
        }
        *replaced = true;
        Ok(())
    }

    fn is_loaded(&self) -> bool {
        let loaded = fs::read_to_string(self.root.join(LOADED)).unwrap_or_default();
        let mut names = loaded.lines().filter_map(|line| line.rsplit_once(" ("));
        names.any(|(name, _mode)| name == PROFILE)
    }

    /// With ABI 3.0, AppArmor 4 and later mediate nothing that the rules do not know of, such as
    /// message queues. AppArmor 2 has neither the file nor the statement.
    fn text(&self) -> String {
        if self.root.join(ABI).exists() {
            format!("abi <abi/3.0>,\n{RULES}")
        } else {
            RULES.to_owned()
        }
    }
}

fn load(parser: &Path, text: &str) -> io::Result<()> {
    let mut child = Command::new(parser)
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // The text fits into the pipe. If the parser has ended early, its message says why.
    let input = child.stdin.take();
    let written = input.map_or(Ok(()), |mut input| input.write_all(text.as_bytes()));
    let output = child.wait_with_output()?;
    if output.status.success() {
        return written;
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(message.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn put(root: &Path, file: &str, content: &str) {
        fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        fs::write(root.join(file), content).unwrap();
    }

    /// A host with AppArmor whose parser is a script of `tests/apparmor`.
    fn host(parser: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        put(root.path(), ENABLED, "Y\n");
        put(root.path(), LOADED, "swarm-default-2 (enforce)\n");
        fs::create_dir(root.path().join("sbin")).unwrap();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/apparmor");
        symlink(script.join(parser), root.path().join(PARSERS[1])).unwrap();
        root
    }

    #[test]
    fn tasks_are_confined_where_the_host_can_and_the_operator_allows() {
        let root = host("accepting-parser");
        let seen = |wanted| {
            let apparmor = AppArmor::new(root.path(), wanted);
            let warns = apparmor.warning().is_some();
            (apparmor.profile(false), apparmor.profile(true), warns)
        };
        assert_eq!(seen(true), (PROFILE, "unconfined", false));
        assert_eq!(seen(false), ("", "", false));
        fs::remove_file(root.path().join(PARSERS[1])).unwrap();
        assert_eq!(seen(true), ("", "", true));
        assert_eq!(seen(false), ("", "", false));
        put(root.path(), ENABLED, "N\n");
        assert_eq!(seen(true), ("", "", false));
    }

    #[test]
    fn the_profile_is_loaded_once_and_again_when_it_has_vanished() {
        let root = host("accepting-parser");
        let apparmor = AppArmor::new(root.path(), true);
        let compiled = || fs::read_to_string(root.path().join("compiled")).unwrap_or_default();
        apparmor.ensure("unconfined").unwrap();
        assert_eq!(compiled(), "");
        apparmor.ensure(PROFILE).unwrap();
        apparmor.ensure(PROFILE).unwrap();
        assert_eq!(compiled(), RULES);
        put(root.path(), LOADED, "");
        put(root.path(), ABI, "");
        apparmor.ensure(PROFILE).unwrap();
        assert_eq!(compiled(), format!("{RULES}abi <abi/3.0>,\n{RULES}"));
    }

    #[test]
    fn a_failing_parser_stops_a_task_unless_the_profile_is_loaded() {
        let root = host("refusing-parser");
        let apparmor = AppArmor::new(root.path(), true);
        let error = apparmor.ensure(PROFILE).unwrap_err().to_string();
        assert!(error.contains("Permission denied"), "{error}");
        put(root.path(), LOADED, "swarm-default (enforce)\n");
        apparmor.ensure(PROFILE).unwrap();
    }
}

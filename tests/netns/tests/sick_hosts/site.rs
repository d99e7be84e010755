//! A swarm with something to lose, and the assertions that all rows share.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api, run_with_stdin};

/// The time within which `status` names a cause, and within which it stops doing so.
const NOTICED: Duration = Duration::from_mins(1);

/// Advice for the machine's service manager, which a lab does not have. All of it only reads.
const SYSTEMD_QUERIES: [&str; 3] = ["systemctl status ", "journalctl -", "timedatectl status"];

/// The routes that list the swarm's objects.
const OBJECTS: [&str; 3] = ["/services", "/secrets", "/nodes"];

/// A swarm with the published service `web`, a secret, and the volume `ledger` on each host.
pub(super) struct Site {
    pub(super) swarm: Swarm,
    objects: BTreeSet<String>,
    ledgers: Vec<String>,
}

impl Site {
    /// `web` gets a replica for each host, and at least two.
    pub(super) fn on(swarm: Swarm) -> Self {
        swarm.create_web(swarm.lab.hosts().len().max(2)).unwrap();
        swarm.until_served().unwrap();
        let words = ["secret", "create", "password", "-"];
        let created = run_with_stdin(swarm.manager().swarm_command(), &words, "sesame").unwrap();
        assert!(created.status.success(), "{created:?}");
        Self {
            objects: objects(swarm.manager()).unwrap(),
            ledgers: swarm.lab.hosts().iter().map(write_ledger).collect(),
            swarm,
        }
    }

    /// Waits until `status` on a host has a problem of this kind with all these words. Then runs the
    /// advised command of every problem, and checks that `web` serves. Returns the problem.
    pub(super) fn diagnose(&self, asked: usize, kind: &str, words: &[&str]) -> Value {
        let host = self.swarm.lab.host(asked);
        let (problem, all) = wait::until("status to name the cause", NOTICED, || {
            let all = problems(host)?;
            let found = all.iter().find(|it| {
                let text = format!("{}: {}: {}", it["Name"], it["Summary"], it["Cause"]);
                it["Kind"] == kind && words.iter().all(|word| text.contains(word))
            });
            let found = found.cloned().with_context(|| format!("{all:#?}"))?;
            Ok((found, all))
        })
        .unwrap();
        for one in &all {
            self.follow(host, one["Remedy"].as_str().unwrap());
        }
        self.assert_serving(asked);
        problem
    }

    /// Asserts that none of twenty requests to `web` through a host fails.
    pub(super) fn assert_serving(&self, through: usize) {
        for _ in 0..20 {
            self.swarm.page_from_outside(through).unwrap();
        }
    }

    /// Waits until there is no problem, and checks that nothing was lost.
    pub(super) fn until_healed(&self) {
        self.until_healed_but(|_| false);
    }

    /// The same, but some problems may outlast their cause.
    pub(super) fn until_healed_but(&self, may_stay: impl Fn(&Value) -> bool) {
        let manager = self.swarm.manager();
        wait::until("the problems to end", NOTICED, || {
            let all = problems(manager)?;
            ensure!(all.iter().all(&may_stay), "{all:#?}");
            Ok(())
        })
        .unwrap();
        let now = wait::until("the objects", CONVERGE_TIMEOUT, || objects(manager)).unwrap();
        assert!(
            now.is_superset(&self.objects),
            "{:?} became {now:?}",
            self.objects
        );
        for path in &self.ledgers {
            assert_eq!(std::fs::read_to_string(path).unwrap(), "kept");
        }
        self.swarm.until_served().unwrap();
    }

    /// Runs a command as printed, on the host that its comment names. A sick host may refuse it.
    fn follow(&self, asked: &Host, remedy: &str) {
        let (command, comment) = remedy.split_once(" # ").unwrap_or((remedy, ""));
        let mut hosts = self.swarm.lab.hosts().iter();
        let host = hosts.find(|it| comment.starts_with(&format!("on {}", it.name())));
        let host = host.unwrap_or(asked);
        let words: Vec<&str> = command.split_whitespace().collect();
        match words[..] {
            ["swarm-manager", ..] => {
                let output = host.swarm_command().args(&words[1..]).output().unwrap();
                let error = String::from_utf8_lossy(&output.stderr);
                assert!(!error.contains("--help"), "{remedy}: {error}");
            }
            ["swarm-agent", ..] => drop(host.agent_command(&words[1..]).output().unwrap()),
            ["cat" | "date" | "df" | "du" | "findmnt", ..] => {
                host.exec("sh", &["-c", command]).unwrap();
            }
            _ => assert!(
                SYSTEMD_QUERIES.iter().any(|it| command.starts_with(it)),
                "this advice cannot be run in a lab: {remedy}"
            ),
        }
    }
}

/// The list that `status` prints on a host.
pub(super) fn problems(host: &Host) -> anyhow::Result<Vec<Value>> {
    let status = api::get(host, "/swarm.v1/status")?;
    let all = status["Problems"].as_array().cloned();
    all.with_context(|| status.to_string())
}

fn objects(manager: &Host) -> anyhow::Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for route in OBJECTS {
        let listed = api::list(manager, route)?;
        all.extend(listed.iter().map(|it| format!("{route}/{}", it["ID"])));
    }
    Ok(all)
}

/// Returns the path of a file in a volume that no container uses.
fn write_ledger(host: &Host) -> String {
    host.swarm(&["volume", "create", "ledger"]).unwrap();
    let volume = api::get(host, "/volumes/ledger").unwrap();
    let path = format!("{}/entry", volume["Mountpoint"].as_str().unwrap());
    std::fs::write(&path, "kept").unwrap();
    path
}

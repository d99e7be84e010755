//! Programs that were written against a release keep working.
//!
//! `programs.txt` beside this file has the steps. `tests/releases/VERSION/programs.txt` has those
//! that succeeded with that release, each followed by the facts of its output after tabs. Today's
//! build must pass the same steps with at least these facts.
//!
//! `outcomes.txt` has programs for three hosts, with what they must bring about.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

/// Names the version that the binaries under test are recorded as.
const RECORD: &str = "SWARM_TEST_RECORD";
const PRELUDE: &str = r#"
swarm() { "$MANAGER" -H "$DOCKER_HOST" "$@"; }
api() { curl -sS --fail-with-body --unix-socket "${DOCKER_HOST#unix://}" -X "$1" \
    -H 'Content-Type: application/json' "http://engine$2" ${3:+--data "$3"}; }
create() { swarm service create -q --update-monitor 1ms --stop-grace-period 1s "$@"; }
nodes() { swarm service ps --format '{{.Node}} {{.CurrentState}}' "$1" | awk '/Running/ {print $1}' | sort; }
inside() { service=$1; shift; swarm service exec "$service" sh -c "$*"; }
"#;

type Facts = BTreeSet<String>;

struct Shell {
    lab: Lab,
    plan: Plan,
}

impl Shell {
    fn start(hosts: usize) -> Self {
        let plan = Plan::from_environment(hosts).unwrap();
        let mut lab = Lab::start(&plan).unwrap();
        for host in lab.hosts_mut() {
            host.set_variable("SWARM_METRICS_ADDR", "127.0.0.1:9323");
            if hosts > 1 {
                host.set_variable("SWARM_TLS_ADDR", "0.0.0.0:2376");
            }
            host.spawn_agent().unwrap();
        }
        Self { lab, plan }
    }

    fn output(&self, line: &str) -> anyhow::Result<String> {
        let (host, directory) = (self.lab.host(1), self.lab.directory());
        let others = (1..).zip(self.lab.hosts()).flat_map(|(number, host)| {
            let socket = format!("unix://{}", host.socket().display());
            [
                (format!("HOST{number}"), socket),
                (format!("ADDRESS{number}"), host.ip().to_string()),
            ]
        });
        run(host
            .netns()
            .command("sh")
            .args(["-ec", &format!("{PRELUDE}{line}")])
            .current_dir(directory)
            .envs([("AGENT", &self.plan.agent), ("MANAGER", &self.plan.manager)])
            .envs([("HOME", directory), ("DOCKER_CONFIG", directory)])
            .env("DOCKER_HOST", format!("unix://{}", host.socket().display()))
            .env("IMAGE", self.lab.web_image())
            .env("ADDRESS", host.ip().to_string())
            .envs(others)
            .env("BPFFS", host.bpffs())
            .env("no_proxy", "*"))
    }

    fn facts(&self, step: &str) -> anyhow::Result<Facts> {
        let (kind, line) = step.split_once(": ").unwrap();
        let output = self.output(line)?;
        Ok(match kind {
            "ok" => Facts::new(),
            "lines" => output
                .lines()
                .map(|it| it.split_whitespace().collect::<Vec<_>>().join(" "))
                .collect(),
            "json" => fields(&serde_json::from_str(&output)?),
            "flags" => flags(&output),
            _ => panic!("no such kind of step: {step}"),
        })
    }

    /// A step for the help of a command, and of each one below it.
    fn help_steps(&self, command: &str) -> Vec<String> {
        let line = format!("{command} --help");
        let help = self.output(&line).unwrap_or_default();
        let sections = help.split("Commands:\n").skip(1);
        let rows = sections.flat_map(|it| it.lines().take_while(|row| !row.is_empty()));
        let names = rows.filter_map(|row| row.split(' ').nth(2));
        let names = names.filter(|name| !["", "help"].contains(name));
        let below = names.flat_map(|name| self.help_steps(&format!("{command} {name}")));
        [format!("flags: {line}")]
            .into_iter()
            .chain(below)
            .collect()
    }
}

/// The path and the type of each value. A key that is an ID or an address counts as `*`.
fn fields(value: &Value) -> Facts {
    let below = |(key, value): (&String, _)| {
        let is_id = key.len() > 24 && !key.contains(char::is_uppercase) && !key.contains('.');
        let key = if is_id || key.starts_with(char::is_numeric) {
            "*"
        } else {
            key
        };
        fields(value)
            .iter()
            .map(|rest| format!(".{key}{rest}"))
            .collect::<Vec<_>>()
    };
    match value {
        Value::Null => Facts::new(),
        Value::Bool(_) => [":bool".into()].into(),
        Value::Number(_) => [":number".into()].into(),
        Value::String(_) => [":string".into()].into(),
        Value::Array(items) => items
            .iter()
            .flat_map(fields)
            .map(|it| format!("[]{it}"))
            .collect(),
        Value::Object(members) => members.iter().flat_map(below).collect(),
    }
}

/// The flags that a help text lists.
fn flags(help: &str) -> Facts {
    let rows = help
        .lines()
        .filter(|row| row.starts_with("  -") || row.starts_with("      --"));
    let words = rows.flat_map(|row| row.split_whitespace().take_while(|it| it.starts_with('-')));
    words
        .filter_map(|it| it.split([',', '[']).next())
        .map(str::to_owned)
        .collect()
}

fn record(file: &Path) {
    let shell = Shell::start(1);
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/cluster/upgrade/programs.txt"
    );
    let text = fs::read_to_string(path).unwrap();
    let steps = text
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
        .map(str::to_owned);
    let helps = ["$MANAGER", "$AGENT"]
        .map(|it| shell.help_steps(it))
        .concat();
    let of_agent = shell.facts("flags: $AGENT --help").unwrap();
    let lines = steps.chain(helps).filter_map(|step| {
        let mut facts = shell.facts(&step).ok()?;
        // The agent's subcommands take its options without listing them.
        if step.starts_with("flags: $AGENT") && step != "flags: $AGENT --help" {
            facts = &facts - &of_agent;
        }
        Some([vec![step], Vec::from_iter(facts)].concat().join("\t") + "\n")
    });
    fs::write(file, lines.collect::<String>()).unwrap();
}

/// Returns the steps that fail, or lack a fact.
fn replay(file: &PathBuf) -> Vec<String> {
    let (shell, text) = (Shell::start(1), fs::read_to_string(file).unwrap());
    let broken = text.lines().filter_map(|line| {
        let mut columns = line.split('\t');
        let step = columns.next()?;
        let problem = match shell.facts(step) {
            Err(error) => format!("{error:#}"),
            Ok(facts) => columns
                .filter(|it| !facts.contains(*it))
                .collect::<Vec<_>>()
                .join(" "),
        };
        (!problem.is_empty()).then(|| format!("{}: {step}\n    {problem}\n", file.display()))
    });
    broken.collect()
}

#[test]
fn the_recorded_programs_of_every_release_still_work() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases");
    let directories: Vec<_> = env::var_os(RECORD).map_or_else(
        || {
            fs::read_dir(&releases)
                .unwrap()
                .map(|it| it.unwrap().path())
                .collect()
        },
        |version| vec![releases.join(version)],
    );
    let mut files = directories
        .iter()
        .map(|it| it.join("programs.txt"))
        .collect::<Vec<_>>();
    if env::var_os(RECORD).is_some() {
        record(&files[0]);
    }
    files.sort();
    let files = files
        .iter()
        .skip_while(|file| !file.exists())
        .collect::<Vec<_>>();
    assert!(!files.is_empty());
    let broken: String = files.into_iter().flat_map(replay).collect();
    assert!(broken.is_empty(), "{broken}");
}

#[test]
fn the_programs_of_release_0_4_have_their_outcomes_on_three_hosts() {
    let shell = Shell::start(3);
    let steps = include_str!("outcomes.txt").lines();
    for step in steps.filter(|it| !it.is_empty() && !it.starts_with('#')) {
        let Some((line, expected)) = step.split_once(" => ") else {
            shell.output(step).expect(step);
            continue;
        };
        let outcome = || {
            let printed = shell.output(line)?;
            let words = printed.split_whitespace();
            ensure!(words.eq(expected.split_whitespace()), "{printed}");
            Ok(())
        };
        wait::until(step, CONVERGE_TIMEOUT, outcome).unwrap();
    }
}

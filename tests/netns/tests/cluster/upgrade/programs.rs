//! Programs that were written against a release, from 0.6.0 on, keep working.
//!
//! `programs.txt` beside this file has the steps. `tests/releases/VERSION/programs.txt` has those
//! of that release, each followed by the facts of its output after tabs. Today's build must pass
//! the same steps with at least these facts.

use std::{collections::BTreeSet, fs, iter, path::Path};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::run,
};
use swarm_tests_netns::{object_store::lab_with_restic, releases};

const AGENT_HELP: &str = "flags: $AGENT --help";
const PRELUDE: &str = r#"
swarm() { "$MANAGER" -H "$DOCKER_HOST" "$@"; }
api() { curl -sS --fail-with-body --unix-socket "${DOCKER_HOST#unix://}" -X "$1" \
    -H 'Content-Type: application/json' "http://engine$2" ${3:+--data "$3"}; }
"#;

/// The labels of recorded steps that are refused since 0.7.0, and their facts. The changelog's upgrade
/// step removes them.
const REFUSED_LABELS: [&str; 8] = [
    " -l swarm.cron.enable=true",
    " -l swarm.start.order=1",
    " -l swarm.volume.size=1g",
    " --container-label swarm.cron.schedule=@daily",
    "\t[].Spec.Labels.swarm.cron.enable:string",
    "\t[].Spec.Labels.swarm.start.order:string",
    "\t[].Spec.Labels.swarm.volume.size:string",
    "\t[].Spec.TaskTemplate.ContainerSpec.Labels.swarm.cron.schedule:string",
];

type Facts = BTreeSet<String>;

struct Shell {
    lab: Lab,
    plan: Plan,
}

impl Shell {
    fn start() -> anyhow::Result<Self> {
        let plan = Plan::from_environment(1)?;
        let mut lab = lab_with_restic(&plan)?;
        let host = lab.host_mut(1);
        host.set_variable("SWARM_METRICS_ADDR", "127.0.0.1:9323");
        host.spawn_agent()?;
        Ok(Self { lab, plan })
    }

    fn output(&self, line: &str) -> anyhow::Result<String> {
        let host = self.lab.host(1);
        let directory = self.lab.directory();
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
    fn help_steps(&self, command: &str) -> anyhow::Result<Vec<String>> {
        let line = format!("{command} --help");
        let help = self.output(&line)?;
        let sections = help.split("Commands:\n").skip(1);
        let rows = sections.flat_map(|section| section.lines().take_while(|row| !row.is_empty()));
        let names = rows.filter_map(|row| row.split(' ').nth(2));

        let mut steps = vec![format!("flags: {line}")];
        for name in names.filter(|name| !["", "help"].contains(name)) {
            steps.extend(self.help_steps(&format!("{command} {name}"))?);
        }
        Ok(steps)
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

/// Writes each step with its facts. A step that fails is an error, and nothing is written then.
fn record(file: &Path) -> anyhow::Result<()> {
    let shell = Shell::start()?;
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/upgrade/programs.txt");
    let text = fs::read_to_string(source)?;
    let is_step = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let mut steps: Vec<String> = text.lines().filter(is_step).map(str::to_owned).collect();
    steps.extend(shell.help_steps("$MANAGER")?);
    steps.extend(shell.help_steps("$AGENT")?);
    let agent_flags = shell.facts(AGENT_HELP)?;

    let mut recording = String::new();
    let mut failures = Vec::new();
    for step in steps {
        let mut facts = match shell.facts(&step) {
            Ok(facts) => facts,
            Err(error) => {
                failures.push(format!("{step}\n    {error:#}"));
                continue;
            }
        };
        // The agent's subcommands take its options without listing them.
        if step.starts_with("flags: $AGENT") && step != AGENT_HELP {
            facts = &facts - &agent_flags;
        }
        let columns: Vec<String> = iter::once(step).chain(facts).collect();
        recording += &(columns.join("\t") + "\n");
    }

    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(fs::write(file, recording)?)
}

/// Returns the steps that fail, or lack a fact.
fn replay(file: &Path) -> anyhow::Result<Vec<String>> {
    let recorded = fs::read_to_string(file)?;
    let text = (REFUSED_LABELS.iter()).fold(recorded, |text, label| text.replace(label, ""));
    let shell = Shell::start()?;

    let broken = text.lines().filter_map(|line| {
        let mut columns = line.split('\t');
        let step = columns.next()?;
        let problem = match shell.facts(step) {
            Err(error) => format!("{error:#}"),
            Ok(facts) => columns
                .filter(|fact| !facts.contains(*fact))
                .collect::<Vec<_>>()
                .join(" "),
        };
        (!problem.is_empty()).then(|| format!("{step}\n    {problem}"))
    });
    Ok(broken.collect())
}

#[test]
fn the_recorded_programs_of_every_release_still_work() {
    for file in releases::recorded("programs.txt", record).unwrap() {
        let broken = replay(&file).unwrap();
        assert!(
            broken.is_empty(),
            "{}:\n{}",
            file.display(),
            broken.join("\n")
        );
    }
}

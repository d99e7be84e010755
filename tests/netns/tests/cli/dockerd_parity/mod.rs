//! Events and inspections, compared with those of dockerd 28.5 for the same actions.
//!
//! `recorded.txt` is the output of `actions.sh bb:latest` on a one-node Docker Swarm whose node is
//! `host1`, without the events of health probes.

use std::{collections::BTreeSet, process::Command};

use serde_json::Value;
use swarm_testkit::netns::run;
use swarm_tests_netns::Swarm;

/// Facts that contain one of these differ between any two hosts or runs.
const VOLATILE: &[&str] = &[
    "Version.Index",
    ".PID ",
    ".Pid ",
    "Path = \"/",
    ".Mountpoint",
    ".SandboxKey",
    ".Health.Log",
    "container.Mounts.0.Source",
    "container.Mounts.1.Source",
    ".TLSInfo",
    ".Peers",
    "node.Status.Addr",
    "node.ManagerStatus.Addr",
    "node.Description.Resources",
    "node.Description.Platform",
    "node.Description.Engine",
    ".MaskedPaths",
    ".AppArmorProfile",
    ".CgroupnsMode",
    ".Config.Env",
    ".execDuration",
];

/// The differences that `docs/reference/compat.md` lists.
const DIFFERENT: &[&str] = &[
    ".GraphDriver",
    "container.Driver",
    ".lb-net",
    ".net.Aliases",
    ".net.Gateway",
    ".DriverConfig ",
    "new-volume.Options",
    ".Spec.IPAMOptions.Configs.0.Gateway",
    "local network create",
    "local network destroy",
];

/// Replaces identifiers and times, which are recognised by their form.
fn anonymous(text: &str) -> String {
    if text.starts_with("\"20") && text.ends_with("Z\"") {
        return "TIME".to_owned();
    }
    let tokens = text.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric());
    let tokens = tokens.map(|token| {
        let word = token.trim_end_matches(|letter: char| !letter.is_ascii_alphanumeric());
        let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_lower = !word.bytes().any(|byte| byte.is_ascii_uppercase());
        match word.len() {
            12 | 64 if is_hex => token.replace(word, "HEX"),
            25 if is_lower => token.replace(word, "ID"),
            _ => token.to_owned(),
        }
    });
    tokens.collect()
}

/// `path = value` for each value in `json`.
fn leaves(path: &str, json: &Value) -> Vec<String> {
    let children: Vec<(String, &Value)> = match json {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (anonymous(name), value))
            .collect(),
        Value::Array(items) => (0..)
            .map(|index: u32| index.to_string())
            .zip(items)
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    };
    if children.is_empty() {
        return vec![format!("{path} = {}", anonymous(&json.to_string()))];
    }
    let below = children.into_iter();
    below
        .flat_map(|(name, value)| leaves(&format!("{path}.{name}"), value))
        .collect()
}

/// One fact for each value of an inspection, and one for each distinct event.
fn facts(output: &str) -> BTreeSet<String> {
    let has = |parts: &[&str], fact: &String| parts.iter().any(|part| fact.contains(part));
    let mut facts = BTreeSet::new();
    for line in output.lines() {
        let (name, json) = line.split_once(' ').unwrap();
        let json: Value = serde_json::from_str(json).unwrap();
        let mut values = leaves(
            name,
            if name == "event" {
                &json["Actor"]
            } else {
                &json[0]
            },
        );
        // Docker's events have no author.
        values.retain(|value| !has(VOLATILE, value) && !value.contains(".Attributes.author "));
        if name == "event" {
            let head = ["scope", "Type", "Action"].map(|field| json[field].as_str().unwrap());
            values.sort();
            facts.insert(format!("{} {values:?}", head.join(" ")));
        } else {
            facts.extend(values);
        }
    }
    facts.retain(|fact| !has(DIFFERENT, fact));
    facts
}

#[test]
fn events_and_inspections_are_those_of_dockerd() {
    let swarm = Swarm::up_with_defaults(1, 1).unwrap();
    let (image, docker) = (swarm.lab.web_image(), swarm.manager().docker_command());
    let mut script = Command::new("sh");
    script.args(["-c", include_str!("actions.sh"), "actions.sh", &image]);
    script.envs(
        docker
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let ours = facts(&run(&mut script).unwrap().replace(&image, "bb:latest"));
    let dockerd = facts(include_str!("recorded.txt"));
    let missing: Vec<_> = dockerd.difference(&ours).collect();
    let extra: Vec<_> = ours.difference(&dockerd).collect();
    assert!(
        missing.is_empty() && extra.is_empty(),
        "only dockerd: {missing:#?}\nonly here: {extra:#?}"
    );
}

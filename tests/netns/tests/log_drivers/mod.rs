//! The log drivers that send to a collector. The collectors run in the namespace of the lab's
//! client, which has no route out of the lab.

mod awslogs;
mod mock_plugin;
mod plugins;
mod records;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    processes, wait,
};

use crate::background::Background;

const DEADLINE: Duration = Duration::from_mins(2);

/// A lab whose agents can find no proxy, no AWS keys and no metadata service of this machine.
fn lab() -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let missing = lab.directory().join("missing").display().to_string();
    let host = lab.host_mut(1);
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("AWS_")) {
        host.set_variable(&name, "");
    }
    host.set_variable("AWS_EC2_METADATA_DISABLED", "true");
    host.set_variable("AWS_CONFIG_FILE", &missing);
    host.set_variable("AWS_SHARED_CREDENTIALS_FILE", &missing);
    host.set_variable("NO_PROXY", "*");
    lab
}

/// A certificate for the collectors' address and the name `hec`, with its key.
fn write_certificate(lab: &Lab) -> PathBuf {
    let names = [lab.client_ip().to_string(), "hec".to_owned()];
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let path = lab.directory().join("collector.pem");
    fs::write(&path, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    path
}

struct Collectors(Background);

impl Collectors {
    /// Needs [`write_certificate`]. `keys` is what the mock of AWS's metadata service hands out.
    fn start(lab: &Lab, keys: &str) -> Self {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/node");
        let mut node = lab.client().command("node-with-dockerode");
        node.arg(format!("{directory}/collectors.js"))
            .env("HOST", lab.client_ip().to_string())
            .env("PEM", lab.directory().join("collector.pem"))
            .env("KEYS", keys);
        let output = lab.directory().join("collected");
        let collectors = Self(Background::start(&mut node, output));
        collectors.until("ready", "", 1);
        collectors
    }

    /// Waits until a collector has so many records that contain a text.
    fn until(&self, name: &str, text: &str, count: usize) -> Vec<Value> {
        let found = wait::until(&format!("{text} in {name}"), DEADLINE, || {
            let all = fs::read_to_string(&self.0.output)?;
            let lines = all.lines().filter(|line| line.contains(text));
            let found: Vec<Value> = lines
                .filter_map(|line| serde_json::from_str(line).ok())
                .filter(|pair: &Value| pair[0] == name)
                .map(|pair| pair[1].clone())
                .collect();
            ensure!(found.len() >= count, "{all:.3000}");
            Ok(found)
        });
        found.unwrap()
    }
}

/// The words of `run` or `service create` for a script that goes on after its output. `log` is the
/// driver and its options.
fn command(lab: &Lab, verb: &str, name: &str, log: &str, script: &str) -> Vec<String> {
    let mut words: Vec<String> = verb.split(' ').map(str::to_owned).collect();
    words.extend(["--detach".into(), format!("--name={name}")]);
    words.extend(["--label=tier=front", "--env=COLOUR=blue"].map(str::to_owned));
    words.extend(log.split_whitespace().map(|word| {
        let flag = if word.contains('=') { "opt" } else { "driver" };
        format!("--log-{flag}={word}")
    }));
    let script = format!("trap exit TERM; {script}; sleep 999 & wait");
    words.extend([
        "--entrypoint=sh".into(),
        lab.web_image(),
        "-c".into(),
        script,
    ]);
    words
}

/// Starts a container with Docker's client, and returns its identifier.
fn run(lab: &Lab, name: &str, log: &str, script: &str) -> anyhow::Result<String> {
    let words = command(lab, "run", name, log, script);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    Ok(lab.host(1).docker(&words)?.trim().to_owned())
}

/// Waits until the stdout or stderr of one of Docker's commands has a text.
fn until_printed(host: &Host, words: &str, text: &str) -> String {
    let printed = wait::until(&format!("{text} from {words}"), DEADLINE, || {
        let output = host.docker_command().args(words.split(' ')).output()?;
        let all = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        ensure!(all.contains(text), "{all:.3000}");
        Ok(all)
    });
    printed.unwrap()
}

/// A secret is in no command line, not in the agent's log, and not beside the containers' logs.
fn assert_hidden(host: &Host, secret: &str) {
    let table = processes::table().unwrap();
    let mut arguments = table.iter().flat_map(|row| &row.arguments);
    assert_eq!(arguments.find(|word| word.contains(secret)), None);
    let directories = fs::read_dir(host.state_dir().join("containers/containers")).unwrap();
    let files = directories.flat_map(|entry| fs::read_dir(entry.unwrap().path()).unwrap());
    for path in files.map(|entry| entry.unwrap().path()).chain([host.log()]) {
        let text = fs::read_to_string(&path).unwrap_or_default();
        assert!(!text.contains(secret), "{}", path.display());
    }
}

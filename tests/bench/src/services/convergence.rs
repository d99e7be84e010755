//! How long services take to start, to change and to stop, and how long `docker run` takes, beside
//! dockerd in swarm mode with the same image. Every round measures them in turn.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use swarm_testkit::{
    http,
    lab::{Dockerd, Host, Lab, Plan, Underlay},
    processes::{of_binary, pss_kib},
    wait,
};

use crate::{
    services::floor::{Floor, at_once},
    table::{Median, Peer, Row, Wanted},
};

const TIMEOUT: Duration = Duration::from_mins(5);
const SERVICE: &str = "web";
/// How many replicas the rows that create a service are about, with the place of the row.
const CREATED: [(usize, usize); 3] = [(0, 1), (1, 10), (2, 50)];
/// The same for the rows that run standalone containers.
const RUN: [(usize, usize); 2] = [(5, 1), (6, 20)];
/// Name, unit, and the target against dockerd.
const ROWS: [(&str, &str, Option<f64>); 7] = [
    ("1 replica runs", "s", Some(0.5)),
    ("10 replicas run", "s", Some(0.5)),
    ("50 replicas run", "s", Some(0.5)),
    ("scaled from 50 to 0", "s", None),
    ("rolling update of 20", "s", None),
    ("run --rm true", "s", Some(0.5)),
    ("20 of them at once", "s", Some(0.5)),
];
/// The target against containerd alone.
const FLOOR_TARGET: f64 = 1.1;
const LOG_SHIM_TARGET_MB: f64 = 1.0;

pub(crate) fn measure(
    agent: PathBuf,
    manager: PathBuf,
    dockerd: &Path,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    wait::end_on_time();
    let mut lab = Lab::start(&Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    lab.host_mut(1).spawn_agent()?;
    let _daemon = Dockerd::start(lab.host(2), dockerd, lab.registry())?;
    let image = pinned(lab.host(1), &lab.web_image())?;
    let directory = lab.directory();
    let engines = [
        Engine::start(lab.host(1), &image)?,
        Engine::start(lab.host(2), &image)?,
    ];
    let floor = Floor::new(&lab, &image)?;
    let mut log_shims = Vec::new();
    let mut floors: [Vec<f64>; ROWS.len()] = Default::default();
    let mut samples: [[Vec<f64>; ROWS.len()]; 2] = Default::default();
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        let ours = engines[0].round(|| log_shim_mb(directory, 50).map(|mb| log_shims.push(mb)))?;
        let turn = [ours, engines[1].round(|| Ok(()))?];
        for (values, sample) in samples.iter_mut().flatten().zip(turn.concat()) {
            values.push(sample);
        }
        for (row, containers) in CREATED {
            floors[row].push(floor.start(containers)?);
        }
        for (row, containers) in RUN {
            floors[row].push(floor.run_true(containers)?);
        }
    }
    let [ours, theirs] = samples;
    let samples = ours.into_iter().zip(theirs).zip(floors);
    let rows = ROWS.into_iter().zip(samples).map(row);
    Ok(rows.chain([log_shim_row(&log_shims)]).collect())
}

fn log_shim_row(samples: &[f64]) -> Row {
    Row {
        name: "a log shim of 50 (PSS)",
        unit: "MB",
        ours: Median::of(samples),
        peers: vec![Peer {
            name: "target",
            value: Median::fixed(LOG_SHIM_TARGET_MB),
            target: Some((Wanted::AtMost, 1.0)),
        }],
    }
}

/// The mean PSS of the log shims of the lab in `directory`, which has so many tasks.
#[expect(clippy::cast_precision_loss, reason = "far below 2^52 bytes")]
fn log_shim_mb(directory: &Path, tasks: usize) -> anyhow::Result<f64> {
    let mut shims = of_binary("swarm-agent", directory)?;
    shims.retain(|row| row.arguments.iter().any(|word| word == "log-shim"));
    ensure!(shims.len() == tasks, "{} log shims", shims.len());
    let sizes = shims.iter().map(|shim| pss_kib(shim.pid));
    let bytes = sizes.sum::<anyhow::Result<u64>>()? * 1024;
    Ok(bytes as f64 / 1e6 / tasks as f64)
}

type Samples = ((Vec<f64>, Vec<f64>), Vec<f64>);

fn row(
    ((name, unit, target), ((ours, theirs), floor)): (
        (&'static str, &'static str, Option<f64>),
        Samples,
    ),
) -> Row {
    let mut peers = vec![Peer {
        name: "dockerd",
        value: Median::of(&theirs),
        target: target.map(|ratio| (Wanted::AtMost, ratio)),
    }];
    if !floor.is_empty() {
        peers.push(Peer {
            name: "containerd alone",
            value: Median::of(&floor),
            target: Some((Wanted::AtMost, FLOOR_TARGET)),
        });
    }
    Row {
        name,
        unit,
        ours: Median::of(&ours),
        peers,
    }
}

/// The image with its digest, so that no node asks the registry when a task starts.
fn pinned(host: &Host, image: &str) -> anyhow::Result<String> {
    let path = format!("/distribution/{image}/json");
    let response = http::request_unix("GET", &host.socket(), &path, "")?;
    let found: Value = serde_json::from_slice(&response.body)?;
    let digest = found["Descriptor"]["digest"].as_str();
    Ok(format!(
        "{image}@{}",
        digest.with_context(|| response.text())?
    ))
}

/// One of the two swarms of one node.
struct Engine<'a> {
    host: &'a Host,
    image: String,
}

impl<'a> Engine<'a> {
    /// Makes a swarm, and pulls the image by running it once.
    fn start(host: &'a Host, image: &str) -> anyhow::Result<Self> {
        host.docker(&["swarm", "init", "--advertise-addr", &host.ip().to_string()])?;
        let engine = Self {
            host,
            image: image.to_owned(),
        };
        engine.create(1)?;
        engine.remove()?;
        engine.run_true(1)?;
        Ok(engine)
    }

    /// One value for each of [`ROWS`]. `with_fifty` is called while 50 replicas run.
    fn round(
        &self,
        with_fifty: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<[f64; ROWS.len()]> {
        let one = self.create(1)?;
        self.remove()?;
        let ten = self.create(10)?;
        self.remove()?;
        let fifty = self.create(50)?;
        with_fifty()?;
        let start = Instant::now();
        self.update(|spec| spec["Mode"]["Replicated"]["Replicas"] = json!(0))?;
        self.until("no replica", |tasks| !tasks.iter().any(runs))?;
        let stop = start.elapsed().as_secs_f64();
        self.remove()?;
        self.create(20)?;
        let start = Instant::now();
        self.update(|spec| spec["TaskTemplate"]["ForceUpdate"] = json!(1))?;
        let is_new = |task: &&Value| runs(task) && task["Spec"]["ForceUpdate"] == json!(1);
        self.until("20 new tasks", |tasks| {
            tasks.iter().filter(is_new).count() == 20
        })?;
        let rolled = start.elapsed().as_secs_f64();
        self.remove()?;
        let [alone, together] = RUN.map(|(_, containers)| self.run_true(containers));
        Ok([one, ten, fifty, stop, rolled, alone?, together?])
    }

    /// Returns how many seconds so many `docker run --rm IMAGE true` took at once.
    fn run_true(&self, containers: usize) -> anyhow::Result<f64> {
        at_once(containers, |_| {
            self.host.docker(&["run", "--rm", &self.image, "true"])
        })
    }

    /// Creates the service. Returns how many seconds it took until all of its tasks ran.
    fn create(&self, replicas: usize) -> anyhow::Result<f64> {
        let start = Instant::now();
        let spec = json!({
            "Name": SERVICE,
            "TaskTemplate": {"ContainerSpec": {"Image": self.image}},
            "Mode": {"Replicated": {"Replicas": replicas}},
        });
        self.call("POST", "/services/create", Some(&spec))?;
        self.until("the tasks to run", |tasks| {
            tasks.iter().filter(|task| runs(task)).count() == replicas
        })?;
        Ok(start.elapsed().as_secs_f64())
    }

    fn update(&self, change: impl FnOnce(&mut Value)) -> anyhow::Result<()> {
        let mut service = self.call("GET", &format!("/services/{SERVICE}"), None)?;
        change(&mut service["Spec"]);
        let version = &service["Version"]["Index"];
        let path = format!("/services/{SERVICE}/update?version={version}");
        self.call("POST", &path, Some(&service["Spec"])).map(drop)
    }

    /// Removes the service, and returns when nothing of it is left that could disturb the next
    /// benchmark.
    fn remove(&self) -> anyhow::Result<()> {
        self.call("DELETE", &format!("/services/{SERVICE}"), None)?;
        self.until("the tasks to be gone", <[Value]>::is_empty)?;
        wait::until("the containers to be gone", TIMEOUT, || {
            let left = self.call("GET", "/containers/json?all=1", None)?;
            ensure!(left == json!([]), "{left}");
            Ok(())
        })
    }

    /// Waits until the tasks of the swarm are as wanted.
    fn until(&self, what: &str, wanted: impl Fn(&[Value]) -> bool) -> anyhow::Result<()> {
        wait::until(what, TIMEOUT, || {
            let tasks = self.call("GET", "/tasks", None)?;
            let tasks = tasks.as_array().context("a list of tasks")?;
            ensure!(wanted(tasks), "{} tasks", tasks.len());
            Ok(())
        })
    }

    fn call(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let body = body.map_or_else(String::new, Value::to_string);
        let response = http::request_unix(method, &self.host.socket(), path, &body)?;
        if response.status >= 300 {
            bail!("{method} {path}: {}: {}", response.status, response.text());
        }
        if response.body.is_empty() {
            return Ok(Value::Null);
        }
        Ok(serde_json::from_slice(&response.body)?)
    }
}

fn runs(task: &Value) -> bool {
    task["Status"]["State"] == json!("running")
}

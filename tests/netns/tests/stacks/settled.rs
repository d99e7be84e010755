//! The tasks of a stack that has converged. Only Docker's Engine API is used, so the lab's hosts
//! may run our agents or dockerd.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use swarm_testkit::{
    http,
    lab::{Host, Lab},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, api};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Task {
    /// `SERVICE.SLOT`, without the stack's name. The slots of a job begin at 0.
    pub(super) name: String,
    id: String,
    pub(super) is_running: bool,
    pub(super) hostname: String,
    container: String,
}

impl Task {
    fn host<'l>(&self, lab: &'l Lab) -> anyhow::Result<&'l Host> {
        let host = lab.hosts().iter().find(|it| it.name() == self.hostname);
        host.with_context(|| format!("no host of {self:?}"))
    }

    fn post(&self, lab: &Lab, path: &str, body: &str) -> anyhow::Result<String> {
        let reply = http::request_unix("POST", &self.host(lab)?.socket(), path, body)?;
        ensure!(reply.status < 300, "{}: {}", self.name, reply.text());
        Ok(reply.text())
    }

    /// Runs a shell command in the container, and returns its output and its errors.
    pub(super) fn exec(&self, lab: &Lab, script: &str) -> anyhow::Result<String> {
        let exec = json!({"Cmd": ["sh", "-c", script], "AttachStdout": true, "Tty": true});
        let path = format!("/containers/{}/exec", self.container);
        let created: Value = serde_json::from_str(&self.post(lab, &path, &exec.to_string())?)?;
        let path = format!("/exec/{}/start", text(&created["Id"]));
        self.post(lab, &path, r#"{"Tty": true}"#)
    }

    /// Kills the container, and waits until the manager knows.
    pub(super) fn crash(&self, lab: &Lab) -> anyhow::Result<()> {
        self.post(lab, &format!("/containers/{}/kill", self.container), "")?;
        self.until_state(lab, "failed")
    }

    /// Waits until the manager shows the task in a state.
    pub(super) fn until_state(&self, lab: &Lab, state: &str) -> anyhow::Result<()> {
        wait::until(state, CONVERGE_TIMEOUT, || {
            let task = api::get(lab.host(1), &format!("/tasks/{}", self.id))?;
            ensure!(task["Status"]["State"] == state, "{task}");
            Ok(())
        })
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Lists a stack's objects of one kind.
pub(super) fn list(host: &Host, path: &str, stack: &str) -> anyhow::Result<Vec<Value>> {
    let label = format!("com.docker.stack.namespace%3D{stack}");
    let filters = format!("%7B%22label%22:%5B%22{label}%22%5D%7D");
    api::list(host, &format!("{path}?filters={filters}"))
}

/// The current task of each slot. Fails until all of them run or, if they are meant to end, are
/// complete, and no other task runs.
pub(super) fn tasks(lab: &Lab, stack: &str) -> anyhow::Result<Vec<Task>> {
    let manager = lab.host(1);
    let services = list(manager, "/services", stack)?;
    ensure!(!services.is_empty(), "the stack {stack} has no services");
    let all = list(manager, "/tasks", stack)?;
    let mut found = Vec::new();
    for service in &services {
        let name = &text(&service["Spec"]["Name"])[stack.len() + 1..];
        let own = all.iter().filter(|it| it["ServiceID"] == service["ID"]);
        let tasks = current(service, &own.collect::<Vec<_>>()).context(name.to_owned())?;
        found.extend(tasks.into_iter().map(|task| (name, task)));
    }
    let describe = |(service, task): (&str, &Value)| {
        let node = api::get(manager, &format!("/nodes/{}", text(&task["NodeID"])))?;
        Ok(Task {
            name: format!("{service}.{}", task["Slot"].as_u64().unwrap_or(0)),
            id: text(&task["ID"]).to_owned(),
            is_running: task["Status"]["State"] == "running",
            hostname: text(&node["Description"]["Hostname"]).to_owned(),
            container: text(&task["Status"]["ContainerStatus"]["ContainerID"]).to_owned(),
        })
    };
    found.into_iter().map(describe).collect()
}

fn current<'t>(service: &Value, tasks: &[&'t Value]) -> anyhow::Result<Vec<&'t Value>> {
    let (template, mode) = (&service["Spec"]["TaskTemplate"], &service["Spec"]["Mode"]);
    let job = mode.get("ReplicatedJob");
    let count = job.map_or(
        &mode["Replicated"]["Replicas"],
        |it| &it["TotalCompletions"],
    );
    let ends = job.is_some() || template["RestartPolicy"]["Condition"] == "none";
    let is_current = |task: &&Value| {
        let fields = ["/ContainerSpec/Image", "/ContainerSpec/Env", "/ForceUpdate"];
        (fields.iter()).all(|it| task["Spec"].pointer(it) == template.pointer(it))
            && task["JobIteration"]["Index"] == service["JobStatus"]["JobIteration"]["Index"]
            && task["Status"]["State"] == if ends { "complete" } else { "running" }
            && (ends || task["DesiredState"] == "running")
    };
    let (current, others): (Vec<_>, Vec<_>) = tasks.iter().copied().partition(is_current);
    let state = |task: &&Value| {
        let status = &task["Status"];
        format!("{} {}", text(&status["State"]), text(&status["Err"]))
    };
    ensure!(
        current.len() as u64 == count.as_u64().unwrap_or(1)
            && others.iter().all(|it| it["Status"]["State"] != "running")
            && service["UpdateStatus"]["State"] != "updating",
        "its tasks are {:?}, and its update is {}",
        tasks.iter().map(state).collect::<Vec<_>>(),
        service["UpdateStatus"]["State"]
    );
    Ok(current)
}

//! The container of a task: what the managers describe, completed with what only this node knows.

use std::{collections::BTreeMap, path::PathBuf};

use swarm_agent_core::worker::uses_host_network;
use swarm_agent_executor::{ContainerFile, ContainerSetup, PullRequest};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, FileInfo},
    devices::HostAccess,
    id::FileId,
    spec_templates::Context,
    types::{self, FileData, NodeDescription, Task},
};

use super::registry_auth::credentials;
use crate::network::names::NameFiles;

/// Container label that names the task; the agent finds its containers by it after a restart.
pub(crate) use swarm_api::container::TASK_ID_LABEL as TASK_LABEL;

/// Container label with the identifier of the task's service.
pub(crate) const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// The secrets and configs of a task.
pub(crate) type Files = BTreeMap<FileId, FileInfo>;

/// The container of a task in the network namespace at `netns`, without devices.
pub(crate) fn container_spec(task: &Task, netns: PathBuf, names: NameFiles) -> ContainerSetup {
    let mut spec = task.spec.container.clone();
    let host_network = uses_host_network(task);
    spec.hostname = names.hostname;
    spec.labels.extend(labels(task));
    spec.env
        .extend(types::resource_variables(&task.generic_resources));
    // The prepared namespace has them already.
    let of_netns = spec
        .sysctls
        .extract_if(.., |name, _| name.starts_with("net."));
    let netns_sysctls = of_netns.collect();
    ContainerSetup {
        name: task.container_name(),
        resources: task.spec.resources.clone(),
        netns: Some(netns),
        netns_sysctls,
        host_network,
        hosts: names.hosts,
        resolv_conf: names.resolv_conf,
        files: Vec::new(),
        secret_env: Vec::new(),
        log: None,
        log_driver: task.log_driver.clone(),
        spec,
        standalone: None,
        host_access: HostAccess::default(),
    }
}

/// Fills in the templates of a task's specification, and returns its secrets and configs.
pub(crate) fn complete(
    task: &mut Task,
    node: &NodeDescription,
    assigned: &Assignments,
) -> Result<Files, String> {
    task.spec.container = Context { task, node }.container()?;
    let files = task.spec.container.files().map(|(kind, reference)| {
        match assigned.get(&AssignmentKey::File(reference.file.clone())) {
            Some(Assignment::File(file)) => Ok((file.id.clone(), file.clone())),
            Some(_) | None => Err(format!("{} {} was removed", kind.name(), reference.name)),
        }
    });
    files.collect()
}

/// The files for a task's container, with their templates filled in.
pub(crate) fn files(
    task: &Task,
    node: &NodeDescription,
    files: &Files,
) -> Result<Vec<ContainerFile>, String> {
    let contents = |id: &FileId| files.get(id).map(|file| file.data.clone());
    // An error is stored with the task, and may quote a template or a secret that it reads.
    let has_driver = files.values().any(|file| file.has_driver);
    let withheld = "the reason is withheld, because it may quote a value from a secret driver";
    let files = task.spec.container.files().map(|(kind, reference)| {
        let file_name = format!("{} {}", kind.name(), reference.name);
        let file = files.get(&reference.file);
        let file = file.ok_or_else(|| format!("{file_name} was removed"))?;
        let data = if file.is_template {
            let filled = Context { task, node }.file(&file.data, &contents);
            filled.map_err(|error| {
                let reason = if has_driver { withheld } else { &error };
                format!("failed to expand templated {file_name}: {reason}")
            })?
        } else {
            file.data.clone()
        };
        Ok(ContainerFile {
            target: reference.path(kind),
            data,
            uid: reference.uid,
            gid: reference.gid,
            mode: reference.mode,
        })
    });
    files.collect()
}

/// The variables that read secrets. `files` is the result of [`files`].
pub(crate) fn secret_env(
    task: &Task,
    node: &NodeDescription,
    templates: &[String],
    files: &[ContainerFile],
) -> Result<Vec<FileData>, String> {
    let contents = |id: &FileId| {
        let mut all = task.spec.container.files().zip(files);
        let (_, file) = all.find(|((_, reference), _)| reference.file == *id)?;
        Some(file.data.clone())
    };
    Context { task, node }.secret_env(templates, &contents)
}

/// What to pull and as whom.
pub(crate) fn pull_request(task: &Task) -> PullRequest {
    let spec = &task.spec.container;
    PullRequest {
        image: spec.image.clone(),
        auth: credentials(&spec.registry_auth),
    }
}

/// The labels by which the agent, and Docker's tools, know whose container it is.
fn labels(task: &Task) -> [(String, String); 6] {
    [
        ("com.docker.swarm.node.id", task.node.to_string()),
        (SERVICE_LABEL, task.service.to_string()),
        (
            "com.docker.swarm.service.name",
            task.service_annotations.name.clone(),
        ),
        ("com.docker.swarm.task", String::new()),
        (TASK_LABEL, task.id.to_string()),
        ("com.docker.swarm.task.name", task.container_name()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}

#[cfg(test)]
mod tests {
    use swarm_model::{assignments::key_of, id::ID_LEN, types::FileReference};

    use super::*;

    fn id<T: std::str::FromStr<Err: std::fmt::Debug>>(letter: &str) -> T {
        letter.repeat(ID_LEN).parse().unwrap()
    }

    #[test]
    fn a_container_learns_which_resources_are_its_own() {
        let mut task = task();
        task.generic_resources =
            types::GenericResource::parse_all(&["gpu=a", "gpu=b", "ssd=2"]).unwrap();
        let setup = container_spec(&task, PathBuf::new(), NameFiles::default());
        let expected = ["DOCKER_RESOURCE_GPU=a,b", "DOCKER_RESOURCE_SSD=2"];
        assert_eq!(setup.spec.env, expected);
    }

    #[test]
    fn templates_of_a_task_and_its_files_are_filled_in() {
        let mut task = task();
        task.spec.container.env = vec!["HOST={{.Node.Hostname}}".to_owned()];
        task.spec.container.configs = vec![FileReference {
            file: id("c"),
            name: "motd".to_owned(),
            target: "/etc/motd".to_owned(),
            uid: 1,
            gid: 2,
            mode: 0o440,
        }];
        let node = NodeDescription {
            hostname: "h1".to_owned(),
            ..NodeDescription::default()
        };
        let missing = complete(&mut task.clone(), &node, &Assignments::new());
        assert_eq!(missing.unwrap_err(), "config motd was removed");
        let file = Assignment::File(FileInfo {
            id: id("c"),
            data: b"on {{env \"HOST\"}}".to_vec().into(),
            is_template: true,
            has_driver: false,
        });
        let assigned = [(key_of(&file), file)].into();
        let found = complete(&mut task, &node, &assigned).unwrap();
        let files = files(&task, &node, &found).unwrap();
        assert_eq!(task.spec.container.env, ["HOST=h1"]);
        let [file] = files.as_slice() else {
            panic!("{files:?}");
        };
        assert_eq!(file.data.bytes(), b"on h1");
        assert_eq!((file.target.as_str(), file.uid), ("/etc/motd", 1));
        assert_eq!((file.gid, file.mode), (2, 0o440));
    }

    fn task() -> Task {
        Task {
            id: id("t"),
            meta: types::Meta::default(),
            spec: types::TaskSpec::default(),
            spec_version: 1,
            service: id("s"),
            service_annotations: types::Annotations::default(),
            slot: 1,
            node: id("n"),
            status: types::TaskStatus::default(),
            desired_state: types::TaskState::Running,
            attachments: Vec::new(),
            endpoint: None,
            draining: false,
            start_after: swarm_model::time::Timestamp::default(),
            started: None,
            early_ends: 0,
            serves: false,
            job_iteration: None,
            log_driver: None,
            generic_resources: Vec::new(),
            missing_data: Vec::new(),
            volume_warning: String::new(),
            rebalanced: false,
            excused: false,
            is_canary: false,
            inherited_volumes: Vec::new(),
        }
    }
}

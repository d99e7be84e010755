//! The path of a secret from the operator to the tasks that use it, and what is left of it
//! afterwards.

use std::{fs, path::Path};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::refusal;

const SECRET: &str = "geheim-4711";

pub(super) fn contains(content: &[u8], secret: &str) -> bool {
    String::from_utf8_lossy(content).contains(secret)
}

/// Whether any file below a directory contains the secret. What is in memory, and the BPF file
/// system, are left out.
pub(super) fn is_written(directory: &Path, secret: &str) -> bool {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| {
        let (path, name) = (entry.path(), entry.file_name());
        let Ok(kind) = entry.file_type() else {
            return false;
        };
        if kind.is_dir() {
            return name != "files" && name != "bpf" && is_written(&path, secret);
        }
        kind.is_file() && fs::read(&path).is_ok_and(|content| contains(&content, secret))
    })
}

/// How many containers of a host have secrets.
fn holders(host: &Host) -> usize {
    let run = host.state_dir().with_file_name("run");
    let directory = run.join("containers/files");
    fs::read_dir(directory).map_or(0, Iterator::count)
}

#[test]
fn a_secret_is_only_where_its_tasks_are_and_outlives_agents_and_managers() {
    let mut swarm = Swarm::up(3).unwrap();
    let file = swarm.lab.directory().join("key");
    fs::write(&file, SECRET).unwrap();
    let manager = swarm.manager();
    let path = file.to_str().unwrap();
    manager.swarm(&["secret", "create", "key", path]).unwrap();
    fs::write(&file, "{{.Service.Name}} on {{.Node.Hostname}}").unwrap();
    let template = ["config", "create", "--template-driver", "golang"];
    manager
        .swarm(&[&template[..], &["where", path]].concat())
        .unwrap();
    fs::remove_file(&file).unwrap();
    let place = ["--constraint", "node.hostname==host2"];
    let files = ["--secret", "key", "--config", "where"];
    let name = ["--hostname", "{{.Node.Hostname}}-{{.Task.Slot}}"];
    let tasks = swarm.create("web", 1, &[place.as_slice(), &files, &name].concat());
    let tasks = tasks.unwrap();
    assert_eq!(tasks[0].exec(&["cat", "/where"]).unwrap(), "web on host2");
    assert_eq!(tasks[0].exec(&["hostname"]).unwrap().trim(), "host2-1");
    let read = |swarm: &Swarm| {
        assert_eq!(swarm.tasks().unwrap(), tasks);
        let found = tasks[0].exec(&["cat", "/run/secrets/key"]);
        assert_eq!(found.unwrap(), SECRET);
        let holding: Vec<usize> = swarm.lab.hosts().iter().map(holders).collect();
        assert_eq!(holding, [0, 1, 0]);
        assert!(
            !is_written(swarm.lab.directory(), SECRET),
            "the secret is on a disk"
        );
    };
    read(&swarm);
    let refused = refusal(manager, &["secret", "rm", "key"]);
    let text = "secret 'key' is in use by the following service: web";
    assert!(refused.contains(text), "{refused}");

    let process = manager.manager_pid().unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    kill(Pid::from_raw(process), Signal::SIGKILL).unwrap();
    swarm.lab.host_mut(2).kill_agent().unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    read(&swarm);

    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let manager = swarm.manager();
    wait::until("the service to be removed", CONVERGE_TIMEOUT, || {
        manager.swarm(&["service", "rm", "web"])
    })
    .unwrap();
    swarm.until_tasks(0).unwrap();
    wait::until(
        "the secret to be gone from its node",
        CONVERGE_TIMEOUT,
        || {
            anyhow::ensure!(holders(swarm.lab.host(2)) == 0, "it is still there");
            Ok(())
        },
    )
    .unwrap();
    manager.swarm(&["secret", "rm", "key"]).unwrap();
}

#[test]
fn neither_a_health_check_nor_a_mistyped_command_stores_a_secret() {
    let swarm = Swarm::up(1).unwrap();
    let manager = swarm.manager();
    let create = ["secret", "create", "key", "-"];
    swarm_tests_netns::run_with_stdin(manager.swarm_command(), &create, SECRET).unwrap();
    swarm.start("web", 1, "").unwrap();
    refusal(
        manager,
        &[
            "service",
            "exec",
            "web",
            &format!("PASSWORD={SECRET}"),
            "mysql",
        ],
    );

    let check = "--health-cmd=echo bad URL: $URL; exit 1";
    let variable = r#"--env=URL=db://app:{{secret "key"}}@db"#;
    let flags =
        "service create --detach --name=sick --secret=key --health-interval=1s --health-retries=1";
    let image = swarm.lab.web_image();
    let words = flags.split(' ').chain([check, variable, &image]);
    manager.swarm(&Vec::from_iter(words)).unwrap();
    let tasks = wait::until("the check's output", CONVERGE_TIMEOUT, || {
        let tasks = swarm.run("service ps --no-trunc sick")?;
        anyhow::ensure!(tasks.contains("bad URL: db://[redacted]@db"), "{tasks}");
        Ok(tasks)
    });
    assert!(!tasks.unwrap().contains(SECRET));
    assert!(!is_written(manager.state_dir().parent().unwrap(), SECRET));
}

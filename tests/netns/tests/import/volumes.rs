//! No order of moves, deploys and writes makes an import lose data, or part a service from it.

use std::{fs, path::PathBuf};

use anyhow::ensure;
use swarm_testkit::{wait, walkthrough};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use super::{Both, NEW, OLD, assert_says};

const CREATE: &str = "service create --detach --stop-grace-period 0s";

impl Both {
    fn with_images(releases: &'static [&'static str]) -> Self {
        let both = Self::up(releases);
        walkthrough::push(&both.swarm.lab).unwrap();
        both
    }

    /// The directories of volumes on host 1.
    fn docker_data(&self, volume: &str) -> PathBuf {
        let inspect = format!("volume inspect --format {{{{.Mountpoint}}}} {volume}");
        self.docker(1, &inspect).into()
    }

    fn own_data(&self, volume: &str) -> PathBuf {
        let volumes = self.host(1).state_dir().join("containers/volumes");
        volumes.join(volume).join("_data")
    }

    fn remove_own_service(&self, name: &str) {
        self.ours(&format!("service rm {name}"));
        wait::until("its containers to go", CONVERGE_TIMEOUT, || {
            ensure!(self.ours("ps --all --quiet").is_empty(), "one is left");
            Ok(())
        })
        .unwrap();
    }
}

fn add(directory: PathBuf, name: &str) {
    let mut path = directory;
    path.push(name);
    fs::write(path, name).unwrap();
}

fn names(directory: PathBuf) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

#[test]
fn an_import_overwrites_nothing_that_only_one_engine_has() {
    let both = Both::with_images(&[OLD]);
    let deploy = || {
        both.docker(
            1,
            &format!("{CREATE} --name db --mount src=db,dst=/data alpine sleep 999"),
        );
        both.until_docker_runs(&["db=1/1"]);
    };
    deploy();
    add(both.docker_data("db"), "first");
    both.docker(1, "create --name shell --volume db:/data alpine true");
    assert_says(
        &both.ours("import docker --all --dry-run"),
        &["stopped container shell"],
    );
    both.ours("import docker --all");
    add(both.own_data("db"), "here");

    // A pipeline deploys to Docker again, and the operator removes our service.
    both.docker(1, "service rm db");
    deploy();
    both.remove_own_service("db");
    both.ours("import docker --all");
    assert_eq!(names(both.own_data("db")), ["first", "here"]);

    add(both.docker_data("db"), "shell");
    let refusal = both.refused("--undo --all");
    assert_says(
        &refusal,
        &["changed in both engines on host1", "container shell"],
    );

    // Release 0.3.0 wrote no record.
    fs::remove_file(both.own_data("db").with_file_name("import.json")).unwrap();
    both.ours("import docker --undo --all");
    assert_eq!(names(both.docker_data("db")), ["first", "here"]);
    assert_eq!(names(both.docker_data("db-replaced-1")), ["first", "shell"]);

    both.ours("import docker --all");
    add(both.own_data("db"), "discarded");
    both.ours("import docker --undo --all --discard-changes");
    add(both.docker_data("db"), "last");
    both.ours("import docker --all");
    assert_eq!(names(both.own_data("db")), ["first", "here", "last"]);
    assert_eq!(both.ours("volume ls --quiet"), "db");
}

#[test]
fn anonymous_volumes_and_those_of_waiting_slots_are_imported() {
    let both = Both::with_images(&[NEW]);
    let mut create = both.client(1);
    let flags = "--name cache --mount dst=/data --mount dst=/unused alpine sh -c";
    create
        .args(["service", "create", "--detach"])
        .args(flags.split(' '));
    // The file is written during the stop, which takes long enough to interrupt the run.
    create.arg("trap 'sleep 2; echo rows >/data/dump; exit' TERM; echo ready; sleep 999 & wait");
    swarm_testkit::netns::run(&mut create).unwrap();
    let slots = "--replicas 2 --restart-delay 1h --mount src=db{{.Task.Slot}},dst=/data";
    both.docker(1, &format!("{CREATE} --name db {slots} alpine sleep 999"));
    both.until_docker_runs(&["cache=1/1", "db=2/2"]);
    let cache = both.docker(1, "ps --quiet --filter name=cache");
    wait::until("the trap", CONVERGE_TIMEOUT, || {
        ensure!(
            both.docker(1, &format!("logs {cache}")) == "ready",
            "no line"
        );
        Ok(())
    })
    .unwrap();
    add(both.docker_data("db2"), "table");
    let second = both.docker(1, "ps --quiet --filter name=db.2");
    both.docker(1, &format!("kill {second}"));
    both.until_docker_runs(&["cache=1/1", "db=1/2"]);

    assert_says(
        &both.refused("--service cache --timeout 0s"),
        &["to continue"],
    );
    both.ours("import docker --all");
    let volumes = both.ours("volume ls --quiet");
    // The new task has anonymous volumes of its own.
    let named: Vec<&str> = volumes.lines().filter(|name| name.len() < 64).collect();
    let [saved, "db1", "db2"] = named[..] else {
        panic!("{volumes}");
    };
    assert!(saved.starts_with("cache-data-"), "{saved}");
    both.ours("volume prune --force");
    assert_eq!(names(both.own_data(saved)), ["dump"]);
    assert_eq!(names(both.own_data("db2")), ["table"]);
    assert_eq!(
        both.docker(1, "ps --all --quiet --filter name=swarm-import"),
        ""
    );

    let cache = both.ours("ps --quiet --filter name=cache");
    both.ours(&format!("exec {cache} busybox touch /data/ours"));
    both.ours("import docker --undo --service cache");
    let kept = both.ours("volume ls --quiet --filter label=com.docker.volume.anonymous");
    assert!(names(both.own_data(&kept)).contains(&"ours".to_owned()));
}

#[test]
fn an_undo_starts_a_service_on_the_node_with_its_data() {
    let both = Both::with_images(&[OLD, OLD]);
    // Afterwards Docker prefers host 2, which has fewer tasks.
    both.docker(1, "node update --availability pause host2");
    both.docker(
        1,
        &format!("{CREATE} --name db --mount src=db,dst=/data alpine sleep 999"),
    );
    both.docker(1, &format!("{CREATE} --name other alpine sleep 999"));
    both.until_docker_runs(&["db=1/1", "other=1/1"]);
    both.docker(1, "node update --availability active host2");
    let spec = || {
        both.docker(
            1,
            "service inspect --format {{.Spec.TaskTemplate.Placement}} db",
        )
    };
    let before = spec();
    both.ours("import docker --service db");
    // A deploy of the stack file drops the constraint in the same way.
    both.ours("service update --detach --constraint-rm node.hostname==host1 db");
    let home = both.ours("volume ls --all-nodes --format {{.Home}}:{{.Policy}}");
    assert_eq!(home, "host1:keep");
    both.ours("import docker --undo --service db");
    let tasks = "service ps --filter desired-state=running --format {{.Node}} db";
    assert_eq!(
        (both.docker(1, tasks), spec()),
        ("host1".to_owned(), before)
    );
}

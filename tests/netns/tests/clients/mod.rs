//! Other people's clients of the Engine API. The scripts take the engine from `DOCKER_HOST`, so they
//! also run against dockerd.

mod host_tools;

use std::process::Stdio;

use swarm_tests_netns::Swarm;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients");

/// Runs a client in the namespace of the swarm's only host, and returns its output. It has no
/// deadline but the test's.
fn run(swarm: &Swarm, program: &str, words: &str) -> String {
    let host = swarm.manager();
    let mut client = host.netns().command(program);
    client
        .args(words.split(' '))
        .current_dir(DIRECTORY)
        .env("DOCKER_HOST", format!("unix://{}", host.socket().display()))
        .env("DOCKER_CONFIG", swarm.lab.directory())
        .env("ANSIBLE_HOME", swarm.lab.directory().join("ansible"))
        .env("ANSIBLE_REMOTE_TMP", swarm.lab.directory().join("ansible"))
        .env("IMAGE", swarm.lab.web_image())
        .env("LC_ALL", "C.UTF-8")
        .env("no_proxy", "*");
    let ended = client.stdin(Stdio::null()).output().unwrap();
    let output = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    assert!(ended.status.success(), "{program} {words}:\n{output}");
    output
}

/// Runs a file of Node's test runner, which has this many tests.
fn passes(swarm: &Swarm, file: &str, tests: usize) {
    let words = format!("--test-reporter=tap node/{file}.test.js");
    let report = run(swarm, "node-with-dockerode", &words);
    assert!(report.contains(&format!("# pass {tests}\n")), "{report}");
}

#[test]
fn dockerode_and_testcontainers_for_node_work() {
    let swarm = Swarm::up(1).unwrap();
    passes(&swarm, "dockerode", 5);
    passes(&swarm, "testcontainers", 1);
}

#[test]
fn the_requests_of_caprover_dokploy_portainer_and_docker_java_take_effect() {
    passes(&Swarm::up(1).unwrap(), "replays", 4);
}

#[test]
fn replies_have_dockerds_members_and_return_what_was_sent() {
    passes(&Swarm::up(1).unwrap(), "replies", 4);
}

#[test]
fn the_second_run_of_an_ansible_playbook_changes_nothing() {
    let swarm = Swarm::up(1).unwrap();
    let playbook =
        "-m ansible playbook --diff --inventory=localhost, --extra-vars=node=host1 playbook.yml";
    let play = || run(&swarm, "python-with-ansible", playbook);
    let counts = |report: &str| ["\nok: [", "\nchanged: ["].map(|it| report.matches(it).count());
    let tasks = include_str!("playbook.yml")
        .matches("- community.docker.")
        .count();
    let first = play();
    assert_eq!(counts(&first), [0, tasks], "{first}");
    let second = play();
    assert_eq!(counts(&second), [tasks, 0], "{second}");
}

//! New content for a secret and a config: with both clients' `stack deploy`, and by hand.

use std::{fs, process::Command};

use anyhow::ensure;
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, run_with_stdin};

/// The task of `web` is healthy unless its secret is `bad`.
const STACK: &str = r#"
version: "3.9"
services:
  web:
    image: ${IMAGE}
    secrets: [key]
    configs: [motd]
    healthcheck:
      test: [CMD, sh, -c, "case $$(cat /run/secrets/key) in bad) exit 1; esac"]
      interval: 500ms
      retries: 2
    deploy:
      update_config: {failure_action: rollback, monitor: 100ms}
      rollback_config: {monitor: 100ms}
secrets: {key: {file: ./key}}
configs: {motd: {file: ./motd}}
"#;

fn deploy(swarm: &Swarm, mut client: Command, key: &str, motd: &str) -> String {
    let directory = swarm.lab.directory();
    for (name, content) in [("st.yml", STACK), ("key", key), ("motd", motd)] {
        fs::write(directory.join(name), content).unwrap();
    }
    client.current_dir(directory);
    client.env("IMAGE", swarm.lab.web_image());
    run(client.args("stack deploy -d --resolve-image=never -c st.yml st".split(' '))).unwrap()
}

/// Whether `secret update` or `config update` succeeds, and all that it prints.
fn update(swarm: &Swarm, words: &str, content: &str) -> (bool, String) {
    let words: Vec<&str> = words.split(' ').chain(["-"]).collect();
    let output = run_with_stdin(swarm.manager().swarm_command(), &words, content).unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), printed)
}

/// Waits until no update is under way, and the task reads these two contents. Returns its
/// container.
fn until_read(swarm: &Swarm, wanted: &str) -> String {
    let found = wait::until(wanted, CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        ensure!(tasks.len() == 1, "{tasks:?}");
        let read = tasks[0].exec(&["cat", "/run/secrets/key", "/motd"])?;
        ensure!(read == wanted, "{read}");
        let service = swarm.run("service inspect st_web")?;
        let is_over = |state| !service.contains(&format!("\"State\": \"{state}\""));
        ensure!(
            is_over("updating") && is_over("rollback_started"),
            "{service}"
        );
        Ok(tasks[0].container.clone())
    });
    found.unwrap()
}

/// A job with the secret, which has run. Returns a function that tells its run and its tasks.
fn job(swarm: &Swarm) -> impl Fn() -> String {
    let image = swarm.lab.web_image();
    let flags = "-d --name=job --mode=replicated-job --secret=st_key --entrypoint=true";
    let create = format!("service create {flags} {image}");
    swarm.run(&create).unwrap();
    let ran = wait::until("the job to complete", CONVERGE_TIMEOUT, || {
        let tasks = swarm.run("service ps job")?;
        ensure!(tasks.contains("Complete"), "{tasks}");
        ensure!(swarm.run("service ls")?.contains("1/1 completed"));
        Ok(())
    });
    ran.unwrap();
    move || {
        let iteration = "service inspect --format={{.JobStatus.JobIteration.Index}} job";
        swarm.run(iteration).unwrap() + &swarm.run("service ps -q job").unwrap()
    }
}

#[test]
fn new_content_rolls_services_with_both_clients_and_by_hand_and_rolls_back() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let current = || swarm.run("secret ls -q").unwrap();
    deploy(&swarm, host.docker_command(), "1", "a");
    until_read(&swarm, "1a");
    let first = current();

    deploy(&swarm, host.docker_command(), "2", "b");
    until_read(&swarm, "2b");
    let second = current();
    assert!(second != first && second.lines().count() == 1, "{second}");
    let retired = swarm.run(&format!("secret inspect {first}")).unwrap();
    assert!(retired.contains("\"Retired\": true"), "{retired}");
    host.docker(&["service", "rollback", "-d", "st_web"])
        .unwrap();
    until_read(&swarm, "1a");

    // The secret has this content already, and the service gets it again.
    let said = deploy(&swarm, host.swarm_command(), "2", "c");
    assert!(said.contains("Updating config st_motd\n"), "{said}");
    assert!(!said.contains("Updating secret"), "{said}");
    until_read(&swarm, "2c");
    assert_eq!(current(), second);
    let said = deploy(&swarm, host.swarm_command(), "3", "c");
    assert!(said.contains("Updating secret st_key\n"), "{said}");
    let container = until_read(&swarm, "3c");
    let third = current();
    deploy(&swarm, host.docker_command(), "3", "c");
    let (succeeded, said) = update(&swarm, "secret update st_key", "3");
    assert!(succeeded && said.contains("content already"), "{said}");
    assert!(!said.contains("Updating"), "{said}");
    assert_eq!((current(), until_read(&swarm, "3c")), (third, container));

    let runs = job(&swarm);
    let before = runs();
    let (succeeded, said) = update(&swarm, "secret update -q st_key", "bad");
    assert!(!succeeded && said.contains("Job job gets"), "{said}");
    let rolled_back = "the update of st_web was rolled back\nlast error of a task of st_web: ";
    assert!(said.contains(rolled_back), "{said}");
    assert!(said.contains("fail at their next run: job."), "{said}");
    until_read(&swarm, "3c");
    let (succeeded, said) = update(&swarm, "config update -d st_motd", "d");
    assert!(
        succeeded && said.contains("Updating service st_web"),
        "{said}"
    );
    until_read(&swarm, "3d");
    assert_eq!(runs(), before, "the job has run again");

    swarm.run("service rm job").unwrap();
    let refused = swarm.run("secret rm st_key").unwrap_err();
    assert!(
        format!("{refused:#}").contains("service: st_web"),
        "{refused:#}"
    );
    host.docker(&["stack", "rm", "st"]).unwrap();
    assert_eq!(current(), "");
    assert!(swarm.run(&format!("secret inspect {first}")).is_err());
}

//! Secrets in environment variables: where their values arrive, and where they never are.

use std::fs;

use anyhow::ensure;
use swarm_testkit::{
    lab::{self, Layer, Start},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, run_with_stdin};

use super::secrets::is_written;
use crate::refusal;

const PLANTED: &str = "geheim-4711";

/// The image has no shell. `web` is healthy only if its check gets the variable.
const STACK: &str = r#"
version: "3.9"
services:
  web:
    image: bare:1
    user: "1234"
    read_only: true
    stop_grace_period: 0s
    environment:
      URL: 'db://app:{{secret "password"}}@db'
    secrets: [{source: key, target: password}]
    healthcheck:
      test: [CMD, busybox, awk, 'BEGIN { exit ENVIRON["URL"] !~ /^db:..app:geheim/ }']
      interval: 300ms
      retries: 2
    deploy:
      update_config: {monitor: 1ms}
      rollback_config: {monitor: 1ms}
secrets: {key: {external: true}}
"#;

fn push_image(swarm: &Swarm) {
    let root = swarm.lab.directory().join("bare");
    lab::busybox(&root).unwrap();
    fs::remove_file(root.join("bin/sh")).unwrap();
    let start = Start {
        command: &["sleep", "1000"],
        environment: &["PATH=/bin", "URL=of-the-image"],
        user: "",
    };
    (swarm
        .lab
        .push_to_hub_mirror("bare:1", &Layer::of(&root).unwrap(), &start))
    .unwrap();
}

/// Returns whether `secret VERB key` has succeeded, and its errors.
fn set_secret(swarm: &Swarm, verb: &str, content: &str) -> (bool, String) {
    let words = ["secret", verb, "key", "-"];
    let output = run_with_stdin(swarm.manager().swarm_command(), &words, content).unwrap();
    (
        output.status.success(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// Waits for the one healthy container whose process 1 is `program`, and has the password.
fn until_running(swarm: &Swarm, program: &str, password: &str) -> String {
    let found = wait::until("a healthy task with the variable", CONVERGE_TIMEOUT, || {
        let listed = swarm.run("ps --quiet --filter=health=healthy")?;
        let container = listed.trim();
        ensure!(
            swarm.run("ps --quiet")? == listed && listed.lines().count() == 1,
            "{listed}"
        );
        let first = swarm.run(&format!(
            "exec {container} cat /proc/1/cmdline /proc/1/environ"
        ))?;
        let variable = format!("URL=db://app:{password}@db\0");
        ensure!(
            first.starts_with(program) && first.contains(&variable),
            "{first:?}"
        );
        Ok(container.to_owned())
    });
    found.unwrap()
}

#[test]
fn a_value_reaches_command_check_and_exec_and_is_stored_nowhere() {
    let mut swarm = Swarm::up(1).unwrap();
    push_image(&swarm);
    assert!(set_secret(&swarm, "create", &format!("{PLANTED}\n")).0);
    let file = swarm.lab.directory().join("st.yml");
    fs::write(&file, STACK).unwrap();
    let deploy = ["stack", "deploy", "-c", file.to_str().unwrap(), "st"];
    swarm.manager().docker(&deploy).unwrap();
    let container = until_running(&swarm, "sleep\0", PLANTED);
    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    assert_eq!(until_running(&swarm, "sleep\0", PLANTED), container);

    let variable = |flags: &str| {
        let all = swarm
            .run(&format!("exec {flags} {container} busybox env"))
            .unwrap();
        all.lines()
            .find_map(|it| it.strip_prefix("URL="))
            .map(str::to_owned)
    };
    let value = Some(format!("db://app:{PLANTED}@db"));
    assert_eq!([variable("-w/"), variable("-u0")], [value.clone(), value]);
    assert_eq!(
        [variable("-eURL=own"), variable("-u99")],
        [Some("own".into()), None]
    );
    let missing = swarm
        .manager()
        .swarm_command()
        .args(["exec", &container, "nosuch"])
        .output()
        .unwrap();
    let said = String::from_utf8([missing.stdout, missing.stderr].concat()).unwrap();
    assert!(
        said.contains("\"nosuch\": executable file not found in $PATH"),
        "{said}"
    );

    let directory = swarm.lab.directory();
    swarm.run(&format!("commit {container} committed")).unwrap();
    let bundle = directory.join("bundle.tar.gz");
    swarm
        .run(&format!("status --bundle {}", bundle.display()))
        .unwrap();
    let mut shown = run(std::process::Command::new("tar").arg("-xzOf").arg(bundle)).unwrap();
    for words in [
        &format!("inspect {container} st_web committed"),
        "events --since=1h --until=0s",
        &format!("{} --dry-run", deploy.join(" ")),
    ] {
        shown += &swarm.run(words).unwrap();
    }
    assert!(
        shown.contains("{{secret ") && !shown.contains(PLANTED),
        "{shown}"
    );
    assert!(swarm.manager().containerd_root().starts_with(directory));
    assert!(!is_written(directory, PLANTED), "the value is on a disk");

    updates_roll_the_task(&swarm);
}

fn updates_roll_the_task(swarm: &Swarm) {
    let (is_done, error) = set_secret(swarm, "update", "geheim\0");
    assert!(
        !is_done && error.contains("variable URL: the secret key has a NUL byte"),
        "{error}"
    );
    assert!(set_secret(swarm, "update", "geheim-2\r\n").0);
    until_running(swarm, "sleep\0", "geheim-2");
    swarm.run("service rollback -d st_web").unwrap();
    until_running(swarm, "sleep\0", PLANTED);
    swarm.run("service update -d --init st_web").unwrap();
    until_running(swarm, "/sbin/docker-init\0", PLANTED);
    let refused = refusal(
        swarm.manager(),
        &["service", "update", "--secret-rm=key", "st_web"],
    );
    assert!(
        refused.contains("no secret with the target password"),
        "{refused}"
    );

    swarm
        .run("service update -d --init=false --entrypoint=nosuch st_web")
        .unwrap();
    wait::until(
        "the runtime's error for a missing command",
        CONVERGE_TIMEOUT,
        || {
            let tasks = swarm.run("service ps --no-trunc --format={{.Error}} st_web")?;
            ensure!(
                tasks.contains("starting container failed: ")
                    && tasks.contains("executable file not found in $PATH"),
                "{tasks}"
            );
            Ok(())
        },
    )
    .unwrap();
}

//! An application starts after its migration, whichever client deploys the two.

use std::{fs, path::PathBuf, process::Command};

use anyhow::ensure;
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stacks/start_order.yml");
const MIGRATING: &str = "waiting for st_migrate to complete";

/// The directory whose files end the migrations.
fn gate(swarm: &Swarm) -> PathBuf {
    swarm.lab.directory().join("gate")
}

/// A command of our client about a release of the stack.
fn ours(swarm: &Swarm, release: &str, words: &str) -> anyhow::Result<String> {
    let mut client = swarm.manager().swarm_command();
    client
        .env("IMAGE", swarm.lab.web_image())
        .env("GATE", gate(swarm))
        .env("RELEASE", release)
        .arg("stack");
    run(client.args(words.split(' ')).args(["-c", FILE]))
}

/// Waits until exactly one task of the application runs, which is of this release and is not the
/// process `but`. Returns its process.
fn until_running(swarm: &Swarm, release: &str, but: u32) -> u32 {
    let what = format!("release {release} to run alone");
    let pid = wait::until(&what, CONVERGE_TIMEOUT, || {
        let mut found = Vec::new();
        for task in swarm.tasks()? {
            let variables = fs::read_to_string(format!("/proc/{}/environ", task.pid))?;
            let own = variables.split('\0').find_map(|it| it.strip_prefix("APP="));
            found.extend(own.map(|own| (own.to_owned(), task.pid)));
        }
        let is_it = matches!(&found[..], [(own, pid)] if own == release && *pid != but);
        ensure!(is_it, "{found:?}");
        Ok(found[0].1)
    })
    .unwrap();
    swarm.until_served().unwrap();
    pid
}

/// Waits until Docker's client shows the application's only task with this state and error.
fn until_shown(swarm: &Swarm, state: &str, error: &str) {
    let format = "--format={{.CurrentState}}|{{.Error}}";
    let wanted = "--filter=desired-state=running";
    let words = ["service", "ps", "--no-trunc", wanted, format, "st_app"];
    wait::until(error, CONVERGE_TIMEOUT, || {
        let shown = swarm.manager().docker(&words)?;
        let is_it = shown.starts_with(state) && shown.trim().ends_with(&format!("|\"{error}\""));
        ensure!(is_it && shown.lines().count() == 1, "{shown}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn an_application_starts_after_its_migration_and_serves_while_the_next_one_fails() {
    let swarm = Swarm::up(1).unwrap();
    fs::create_dir(gate(&swarm)).unwrap();
    let end_migration = |name: &str| fs::write(gate(&swarm).join(name), "").unwrap();
    let said = ours(&swarm, "1", "deploy st").unwrap();
    let created = "Creating service st_store\nCreating service st_migrate\n  starts after: store:healthy\n\
        Creating service st_app\n  starts after: migrate:completed\n";
    assert!(said.ends_with(created), "{said}");
    until_shown(&swarm, "Pending", MIGRATING);
    end_migration("ok1");
    let first = until_running(&swarm, "1", 0);
    let cycle = "--label-add=swarm.start.after=app:healthy";
    let update = ["service", "update", "--detach", cycle, "st_store"];
    let error = format!("{:#}", swarm.manager().docker(&update).unwrap_err());
    let expected = "st_store -> st_app -> st_migrate -> st_store";
    assert!(error.contains(expected), "{error}");

    // Docker's client submits the services in any order.
    let translated = swarm.lab.directory().join("translated.yml");
    fs::write(&translated, ours(&swarm, "2", "config").unwrap()).unwrap();
    let deploy = ["stack", "deploy", "-c", translated.to_str().unwrap(), "st"];
    swarm.manager().docker(&deploy).unwrap();
    until_shown(&swarm, "Running", &format!("update {MIGRATING}"));
    assert_eq!(until_running(&swarm, "1", 0), first);
    run(Command::new("kill").args(["-KILL", &first.to_string()])).unwrap();
    let second = until_running(&swarm, "1", first);

    end_migration("bad3");
    let failed = ours(&swarm, "3", "deploy --detach=false st").unwrap_err();
    let reason = format!("{MIGRATING}: it has failed with exit code 3");
    let expected = format!("the rollout of st_app is blocked: {reason}");
    assert!(format!("{failed:#}").contains(&expected), "{failed:#}");
    let again = [
        "service",
        "update",
        "--quiet",
        "--env-add=AGAIN=1",
        "st_app",
    ];
    let failed = format!("{:#}", swarm.manager().docker(&again).unwrap_err());
    let expected = format!("service update paused: {reason}");
    assert!(failed.contains(&expected), "{failed}");
    until_shown(&swarm, "Running", &format!("update {reason}"));
    assert_eq!(until_running(&swarm, "1", 0), second);

    end_migration("ok4");
    let said = ours(&swarm, "4", "deploy --detach=false st").unwrap();
    assert!(said.contains("Waiting for service st_migrate\n"), "{said}");
    until_running(&swarm, "4", 0);
    let format = "--format={{.PreviousSpec.TaskTemplate.ContainerSpec.Env}}";
    let previous = swarm.run(&format!("service inspect {format} st_app"));
    assert_eq!(previous.unwrap().trim(), "[APP=1]");
}

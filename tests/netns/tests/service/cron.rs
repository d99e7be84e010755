//! Jobs with a schedule, through both clients.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, run_with_stdin};

/// One second of every leap day.
const RARE: &str = "--label=swarm.cron.schedule=7 7 7 29 2 *";
const OFTEN: &str = "swarm.cron.schedule=*/2 * * * * *";
const STACK: &str = "
services:
  report:
    image: IMAGE
    command: ['true']
    deploy:
      mode: replicated-job
      labels: {swarm.cron.schedule: '7 7 7 29 2 *', swarm.cronjob.enable: 'true'}
";

fn inspect(host: &Host, service: &str) -> Value {
    let text = host.swarm(&["service", "inspect", service]).unwrap();
    serde_json::from_str::<Value>(&text).unwrap()[0].take()
}

fn runs(service: &Value) -> u64 {
    let number = &service["JobStatus"]["JobIteration"]["Index"];
    number.as_u64().unwrap_or_default()
}

fn create(swarm: &Swarm, name: &str, flags: &[&str], script: &str) -> anyhow::Result<String> {
    let image = swarm.lab.web_image();
    let mut words = vec![
        "service",
        "create",
        "--stop-grace-period=0s",
        "--name",
        name,
    ];
    words.extend(flags);
    words.extend([&image, "sh", "-c", script]);
    swarm.manager().swarm(&words)
}

fn until_last_run(host: &Host, service: &str, state: &str, at_least: u64) -> Value {
    wait::until(state, CONVERGE_TIMEOUT, || {
        let found = inspect(host, service);
        let is_there = found["CronStatus"]["LastRun"]["State"] == state;
        ensure!(is_there && runs(&found) >= at_least, "{found}");
        Ok(found)
    })
    .unwrap()
}

#[test]
fn a_cron_job_runs_on_its_schedule_or_by_force_and_no_client_waits_for_it() {
    let swarm = Swarm::up(1).unwrap();
    labels_are_refused(&swarm);
    deployments_run_nothing(&swarm);
    the_schedule_starts_runs(&swarm);
    a_run_outlives_an_update_and_not_its_timeout(&swarm);
}

fn labels_are_refused(swarm: &Swarm) {
    let job = "--mode=replicated-job";
    for (flags, expected) in [
        (
            &[job, "-l", "swarm.cron.schedule=0 3 * *"][..],
            "needs the fields",
        ),
        (
            &[job, "-l", "swarm.cron.schedule=0 0 30 2 *"],
            "never fires",
        ),
        (
            &[job, RARE, "-l", "swarm.cron.timezone=Rome"],
            "not a time zone",
        ),
    ] {
        let error = format!("{:#}", create(swarm, "bad", flags, "true").unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}

/// None of the commands has `--detach`.
fn deployments_run_nothing(swarm: &Swarm) {
    let host = swarm.manager();
    let stack = STACK.replace("IMAGE", &swarm.lab.web_image());
    let deploy = ["stack", "deploy", "--detach=false", "-c", "-", "shop"];
    for client in [host.swarm_command(), host.docker_command()] {
        let output = run_with_stdin(client, &deploy, &stack).unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let zone = "--label-add=swarm.cron.timezone=Asia/Kathmandu";
    host.docker(&["service", "update", zone, "shop_report"])
        .unwrap();
    let found = inspect(host, "shop_report");
    let next = found["CronStatus"]["NextRun"].as_str().unwrap();
    assert!(next.ends_with("-02-29T01:22:07Z"), "{found}");
    let said = swarm.run("service rollback shop_report").unwrap();
    assert!(said.ends_with("job scheduled\n"), "{said}");
    assert_eq!(swarm.run("service ps --quiet shop_report").unwrap(), "");
    let listed = swarm.run("service ls").unwrap();
    assert!(listed.contains("never run, next in "), "{listed}");

    host.docker(&["service", "update", "--force", "shop_report"])
        .unwrap();
    assert_eq!(
        runs(&until_last_run(host, "shop_report", "succeeded", 1)),
        1
    );
    let failing = "service update --force --args=false --restart-condition=none shop_report";
    let failing: Vec<&str> = failing.split(' ').collect();
    let error = format!("{:#}", host.docker(&failing).unwrap_err());
    assert!(error.contains("the forced run has failed"), "{error}");
}

fn the_schedule_starts_runs(swarm: &Swarm) {
    let host = swarm.manager();
    let flags = ["--mode=global-job", "--label", OFTEN];
    create(swarm, "tick", &flags, "echo $(hostname) works").unwrap();
    wait::until("two runs", CONVERGE_TIMEOUT, || {
        ensure!(runs(&inspect(host, "tick")) >= 2, "not yet");
        Ok(())
    })
    .unwrap();
    (swarm.run("service update --label-add=swarm.cron.suspend=true tick")).unwrap();
    let found = until_last_run(host, "tick", "succeeded", 2);
    let logs = swarm.run("service logs --raw tick").unwrap();
    let lines: BTreeSet<&str> = logs.lines().filter(|it| it.ends_with(" works")).collect();
    assert_eq!(lines.len() as u64, runs(&found).min(5), "{logs}");
    let page = swarm.run("service inspect --pretty tick").unwrap();
    for line in [
        " Next run:\tsuspended",
        "Z (succeeded ",
        "started the run of ",
    ] {
        assert!(page.contains(line), "{page}");
    }
}

fn a_run_outlives_an_update_and_not_its_timeout(swarm: &Swarm) {
    let host = swarm.manager();
    let flags = ["--mode=replicated-job", "--label", OFTEN];
    create(swarm, "slow", &flags, "sleep 600").unwrap();
    let tasks = swarm.until_tasks(1).unwrap();
    swarm.run("service update --env-add=A=b slow").unwrap();
    wait::until("the next run to wait", CONVERGE_TIMEOUT, || {
        let found = inspect(host, "slow");
        ensure!(found["CronStatus"]["Delayed"] == true, "{found}");
        Ok(())
    })
    .unwrap();
    assert_eq!(swarm.tasks().unwrap(), tasks);
    let labels = "--label-add=swarm.cron.timeout=1s --label-add=swarm.cron.suspend=true";
    swarm.run(&format!("service update {labels} slow")).unwrap();
    assert_eq!(runs(&until_last_run(host, "slow", "timed-out", 1)), 1);
    swarm.until_tasks(0).unwrap();
}

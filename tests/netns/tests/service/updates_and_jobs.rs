//! What a service does over time: it is updated to a version that does not work, and it runs to its
//! end as a job.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, TcpStream},
};

use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

fn replicas(host: &Host, service: &str) -> String {
    let format = "{{.Name}} {{.Mode}} {{.Replicas}}";
    let listed = host
        .swarm(&["service", "ls", "--format", format])
        .unwrap_or_default();
    let mut lines = listed.lines().filter_map(|line| line.split_once(' '));
    let line = lines.find(|(name, _)| *name == service);
    line.map_or_else(String::new, |(_, rest)| rest.to_owned())
}

/// The short identifiers of containers, which are their host names.
fn names(tasks: &[Task]) -> BTreeSet<String> {
    tasks
        .iter()
        .map(|task| task.container[..12].to_owned())
        .collect()
}

/// The container of the new version runs, and serves its page. Only the health check knows that it
/// does not work.
#[test]
fn an_update_to_an_unhealthy_version_rolls_back_and_none_of_its_tasks_ever_serves() {
    let swarm = Swarm::up(2).unwrap();
    let host = swarm.manager();
    let good = swarm
        .create(
            "web",
            2,
            &[
                "--publish=8080:80",
                "--env=VERSION=good",
                "--health-cmd=case $VERSION in bad) exit 1;; esac",
                "--health-interval=300ms",
                "--health-retries=3",
                "--update-order=start-first",
                "--update-failure-action=rollback",
                "--rollback-monitor=1s",
            ],
        )
        .unwrap();
    swarm.until_served().unwrap();
    let shown = host.docker(&["ps", "--format", "{{.Status}}"]).unwrap();
    assert!(shown.contains("(healthy)"), "{shown}");

    host.swarm(&[
        "service",
        "update",
        "--detach",
        "--env-add=VERSION=bad",
        "web",
    ])
    .unwrap();
    let good = names(&good);
    let (mut seen, mut pages) = (BTreeSet::new(), 0);
    let state = "{{.UpdateStatus.State}}";
    wait::until("the end of the rollback", CONVERGE_TIMEOUT, || {
        for number in [1, 2] {
            let page = swarm.page_from_outside(number).unwrap();
            assert!(good.contains(&page.hostname), "{page:?} of {good:?}");
            pages += 1;
        }
        seen.extend(names(&swarm.tasks()?));
        let state = host.swarm(&["service", "inspect", "--format", state, "web"])?;
        anyhow::ensure!(state.trim() == "rollback_completed", "{state}");
        Ok(())
    })
    .unwrap();
    assert!(pages >= 6, "only {pages} pages were asked for");
    assert!(seen.len() > good.len(), "no task of the new version ran");
    let history = host.swarm(&["service", "ps", "--no-trunc", "web"]).unwrap();
    assert!(
        history.contains("dockerexec: unhealthy container"),
        "{history}"
    );
    assert_eq!(names(&swarm.until_tasks(2).unwrap()), good);
}

#[test]
fn a_job_runs_to_its_end_and_again_with_every_update() {
    let swarm = Swarm::up(2).unwrap();
    let host = swarm.manager();
    let image = swarm.lab.web_image();
    let create = |name: &str, flags: &[&str]| {
        let mut words = vec!["service", "create", "--name", name];
        words.extend(flags);
        words.extend([&image, "sh", "-c", "echo $(hostname) works; sleep 1"]);
        host.swarm(&words).unwrap()
    };
    let flags = [
        "--mode=replicated-job",
        "--replicas=3",
        "--max-concurrent=2",
    ];
    let said = create("count", &flags);
    assert!(said.ends_with("job complete\n"), "{said}");
    let complete = "replicated job 0/2 (3/3 completed)";
    assert_eq!(replicas(host, "count"), complete);
    let tasks = [
        "service",
        "ps",
        "--format",
        "{{.ID}} {{.DesiredState}}",
        "count",
    ];
    let first = host.swarm(&tasks).unwrap();
    assert_eq!(first.matches("Complete").count(), 3, "{first}");

    host.swarm(&["service", "update", "--force", "count"])
        .unwrap();
    assert_eq!(replicas(host, "count"), complete);
    let second = host.swarm(&tasks).unwrap();
    let id = first.split(' ').next().unwrap();
    assert!(second.contains(id), "the tasks of the first run stay");
    let logs = host.swarm(&["service", "logs", "count"]).unwrap();
    assert_eq!(logs.matches(" works").count(), 6, "{logs}");

    create("each", &["--mode=global-job"]);
    assert_eq!(replicas(host, "each"), "global job 0/0 (2/2 completed)");
    let logs = host.swarm(&["service", "logs", "each"]).unwrap();
    assert_eq!(logs.matches(" works").count(), 2, "{logs}");

    let never = "--restart-condition=none";
    let failing = ["service", "update", "--entrypoint=false", never, "each"];
    let error = format!("{:#}", host.swarm(&failing).unwrap_err());
    let expected = "job each failed: 2 out of 2 tasks failed and will not be restarted";
    assert!(error.contains(expected), "{error}");
    let again = host.docker(&["service", "update", "--force", "each"]);
    let error = format!("{:#}", again.unwrap_err());
    let expected = "service update paused: the run has failed";
    assert!(error.contains(expected), "{error}");
}

#[test]
fn an_update_of_the_placement_that_moves_no_task_returns() {
    let swarm = Swarm::up(1).unwrap();
    let tasks = swarm.create("web", 1, &["--update-monitor=1ms"]).unwrap();
    let constraint = "--constraint-add=node.role==manager";
    let update = ["service", "update", "--quiet", constraint, "web"];
    swarm.manager().swarm(&update).unwrap();
    assert_eq!(swarm.tasks().unwrap(), tasks);
}

#[test]
fn a_prune_spares_the_container_that_an_update_has_prepared() {
    let swarm = Swarm::up(1).unwrap();
    let until_listed = |command: &str, part: &str| {
        let is_listed = || swarm.run(command).is_ok_and(|it| it.contains(part));
        wait::until_true(part, CONVERGE_TIMEOUT, is_listed).unwrap();
    };
    // As process 1, `sleep` ignores its stop signal.
    let words = format!("--stop-grace-period=1h {} sleep 1h", swarm.lab.web_image());
    let old = swarm.start("slow", 1, &words).unwrap();
    swarm.run("service update --detach --force slow").unwrap();
    until_listed("service ps slow --format={{.CurrentState}}", "Ready");
    swarm.run("system prune --all --force").unwrap();
    // On a full disk the agent cannot store its assignments.
    std::fs::remove_file(swarm.manager().state_dir().join("assignments.json")).unwrap();
    swarm.run("container prune --force").unwrap();
    swarm.run(&format!("kill {}", old.container)).unwrap();
    until_listed(
        "service inspect slow --format={{.UpdateStatus.State}}",
        "completed",
    );
    let pruned = swarm.run("container prune --force").unwrap();
    assert!(pruned.contains(&old.container), "{pruned}");
}

#[test]
fn old_tasks_serve_at_their_own_target_port_until_they_are_replaced() {
    let swarm = Swarm::up(2).unwrap();
    let host = swarm.manager();
    let image = swarm.lab.web_image();
    let flags = "service create --name=web --replicas=2 --update-order=start-first \
                 --update-monitor=1s --stop-signal=KILL --env=PORT=80 --publish=8080:80";
    let mut words: Vec<&str> = flags.split_whitespace().collect();
    words.extend([&image, "sh", "-c", "exec httpd -f -p $PORT -h /"]);
    host.swarm(&words).unwrap();
    let assert_serves = || {
        let outside = swarm.lab.client();
        let inside = host.netns();
        let others = swarm.lab.hosts().iter().map(|host| (&outside, host.ip()));
        for (client, to) in others.chain([(inside, host.ip()), (inside, Ipv4Addr::LOCALHOST)]) {
            for _ in 0..20 {
                let connect = || {
                    Ok(TcpStream::connect_timeout(
                        &(to, 8080).into(),
                        CONVERGE_TIMEOUT,
                    )?)
                };
                client.run(connect).unwrap();
            }
        }
    };

    let update = "service update --publish-rm=80 --publish-add=8080:81 --env-add=PORT=none web";
    swarm.run(update).unwrap_err();
    assert_serves();
    swarm.run("service update --env-add=PORT=81 web").unwrap();
    assert_serves();
}

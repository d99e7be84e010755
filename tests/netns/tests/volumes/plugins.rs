//! Volume plugins, with a mock: the calls that it gets, and what its faults do.

use std::{thread, time::Instant};

use serde_json::json;
use swarm_testkit::plugin::Reply;

use super::mock_plugin::{Fault, Mock, refuse};
use super::*;

fn docker(host: &Host, line: &str) -> String {
    let words: Vec<_> = line.split_whitespace().collect();
    host.docker(&words).unwrap().trim().to_owned()
}

#[track_caller]
fn assert_refused(host: &Host, line: &str, reason: &str) {
    let refused = refusal(host, line);
    assert!(refused.contains(reason), "{line}: {refused}");
}

fn local_volumes(host: &Host) -> String {
    docker(
        host,
        "system df --verbose --format {{range.Volumes}}{{.Name}},{{end}}",
    )
}

#[test]
fn a_plugin_gets_the_calls_of_dockerd_and_only_a_name_removes_its_volumes() {
    let swarm = Swarm::up(1).unwrap();
    let (host, image) = (swarm.manager(), swarm.lab.web_image());
    let mock = Mock::on(host);
    docker(
        host,
        "volume create -d mock -o size=1 --label a=b share/data",
    );
    assert_eq!(mock.take_calls(), "Capabilities Get Create");
    let shown = "{{.Driver}},{{.Scope}},{{.Labels.a}},{{.Options.size}},{{.Status.options.size}}";
    let inspected = docker(host, &format!("volume inspect -f {shown} share/data"));
    assert_eq!(inspected, "mock,global,b,1,1");

    let mounts =
        "--mount=src=share/data,dst=/www --mount=src=share/data,dst=/part,volume-subpath=cgi-bin";
    run(host, &format!("create --name=web {mounts} {image}")).unwrap();
    mock.take_calls();
    docker(host, "start web");
    assert_eq!(mock.take_calls(), "Get Mount");
    assert!(mock.data("share/data/cgi-bin/index.cgi").exists());
    assert_eq!(docker(host, "exec web ls /part"), "index.cgi");
    let driver = docker(host, "inspect -f {{range.Mounts}}{{.Driver}},{{end}} web");
    assert_eq!(driver, "mock,mock,");
    let file = swarm.lab.directory().join("copied");
    fs::write(&file, "1").unwrap();
    docker(host, &format!("cp {} web:/www/running", file.display()));
    docker(host, "stop -t0 web");
    mock.until_has(0, 1);
    assert_eq!(mock.take_calls(), "Get Unmount");
    docker(host, &format!("cp {} web:/www/stopped", file.display()));
    for name in ["share/data/running", "share/data/stopped"] {
        assert_eq!(fs::read_to_string(mock.data(name)).unwrap(), "1");
    }
    mock.until_has(0, 1);
    assert_refused(host, "volume rm -f share/data", "volume is in use");
    docker(host, "rm -v web");

    let flags = "--volume-driver=mock -v named:/a -v /anonymous";
    docker(host, &format!("run --rm {flags} {image} true"));
    mock.until_has(0, 2);
    swarm
        .start("job", 1, "--mount=dst=/a,volume-driver=mock")
        .unwrap();
    mock.until_has(1, 3);
    swarm.run("service rm job").unwrap();
    mock.until_has(0, 2);

    run(host, "volume create own").unwrap();
    assert_refused(
        host,
        "volume create -d mock own",
        "driver 'local' already has",
    );
    assert_refused(host, "volume create named", "driver 'mock' already has");
    let mount = "--mount=src=own,dst=/a,volume-driver=mock";
    assert_refused(
        host,
        &format!("create {mount} {image}"),
        "driver 'local' already has",
    );
    assert_eq!(local_volumes(host), "own,");
    mock.take_calls();
    docker(host, "volume prune --all --force");
    let listed = docker(host, "volume ls --format {{.Driver}}:{{.Name}}");
    assert_eq!(listed, "mock:named\nmock:share/data");
    run(host, "volume rm named share/data").unwrap();
    assert_eq!(mock.take_calls(), "List Get Remove Get Remove");

    let events = "events --since=0 --until=-1s --filter=type=volume --format={{.Action}}:{{.Actor.ID}}:{{.Actor.Attributes.driver}}";
    let events = docker(host, events);
    for action in ["create", "mount", "unmount", "destroy"] {
        assert!(events.contains(&format!("{action}:named:mock")), "{events}");
    }
}

#[test]
fn a_failing_plugin_never_becomes_a_directory_and_a_crash_leaks_no_mount() {
    let mut swarm = Swarm::up(1).unwrap();
    let (host, image) = (swarm.manager(), swarm.lab.web_image());
    let mut mock = Mock::on(host);
    let line = format!("create --volume-driver=none -v data:/a {image}");
    assert_refused(host, &line, "plugin \"none\" not found");
    run(host, "volume create -d mock data").unwrap();
    run(host, &format!("create --name=web -v data:/a {image}")).unwrap();
    let faults: [(Fault, &str); 5] = [
        (refuse, "it is not there"),
        (|| Reply::Close, "plugin mock"),
        (|| Reply::Json(json!({"Mountpoint": 1})), "plugin mock"),
        (|| Reply::Json(json!({})), "plugin mock"),
        (
            || Reply::Json(json!({"Mountpoint": "/no/such"})),
            "cannot open /no/such",
        ),
    ];
    for (fault, reason) in faults {
        mock.fail("Mount", fault);
        assert_refused(host, "start web", reason);
        mock.until_has(0, 1);
    }
    mock.fail("Get", refuse);
    assert_refused(host, "volume rm --force data", "volume is in use");
    mock.fail("List", refuse);
    let (new, unknown) = (
        format!("create -v new:/a {image}"),
        "cannot tell whether the plugin mock has this volume",
    );
    assert_refused(host, &new, unknown);
    assert_refused(host, "volume inspect new", "no such volume");
    mock.stop();
    assert_refused(host, &new, unknown);
    assert_refused(
        host,
        &format!("create -v data:/a {image}"),
        "volume plugin mock",
    );
    assert_eq!(run(host, "volume ls -q").unwrap(), "data\n");
    assert_eq!(local_volumes(host), "");

    // One container runs on, one ends without an agent, and one is cut off in its `Mount`.
    mock.restart();
    for name in ["stays", "ends"] {
        run(host, &format!("run -d --name={name} -v data:/a {image}")).unwrap();
    }
    let ends = docker(host, "inspect -f {{.State.Pid}} ends");
    mock.fail("Mount", || Reply::Hang);
    let mut start = host.swarm_command();
    let output = swarm.lab.directory().join("start");
    let _starting = crate::background::Background::start(start.args(["start", "web"]), output);
    mock.until_has(3, 1);
    swarm.lab.host_mut(1).kill_agent().unwrap();
    let ends = nix::unistd::Pid::from_raw(ends.parse().unwrap());
    nix::sys::signal::kill(ends, nix::sys::signal::SIGKILL).unwrap();
    mock.stop();
    swarm
        .lab
        .host_mut(1)
        .add_option("--orphaned-call-timeout=5");
    let crashed = Instant::now();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    mock.restart();
    mock.until_has(1, 1);
    // The `Unmount` has not overtaken a slow `Mount`.
    assert!(crashed.elapsed().as_secs() >= 5);
    let host = swarm.manager();
    run(host, "rm -f stays ends web").unwrap();
    mock.until_has(0, 1);

    mock.stop();
    assert_refused(host, "volume rm data", "volume plugin mock");
    run(host, "volume rm --force data").unwrap();
    assert_eq!(run(host, "volume ls -q").unwrap(), "");
    assert!(mock.data("data").exists());
}

/// The plugin's calls would end only after a minute or two, when the waits here have failed.
#[test]
fn a_plugin_that_hangs_blocks_no_stop_no_listing_and_no_other_container() {
    let swarm = Swarm::up(1).unwrap();
    let (host, image) = (swarm.manager(), swarm.lab.web_image());
    let mut mock = Mock::on(host);
    for (verb, name) in [("run -d", "runs"), ("create", "starts")] {
        let flags = format!("--name={name} --volume-driver=mock -v {name}:/a");
        run(host, &format!("{verb} {flags} {image}")).unwrap();
    }
    for method in ["Mount", "Unmount", "List"] {
        mock.fail(method, || Reply::Hang);
    }
    run(host, "volume create --driver=local own").unwrap();
    let mount = "--mount=src=task,dst=/a,volume-driver=mock";
    swarm
        .run(&format!("service create -d --name=db {mount} {image}"))
        .unwrap();
    thread::scope(|scope| {
        let new = format!("create -v new:/a {image}");
        scope.spawn(move || assert_refused(host, &new, "no reply within 15s"));
        let start = scope.spawn(|| refusal(host, "start starts"));
        mock.until_has(3, 3);
        let others = [
            "stop -t0 runs".to_owned(),
            "rm -f starts".to_owned(),
            "service rm db".to_owned(),
            format!("run --rm -v own:/a {image} true"),
        ];
        let others = others.map(|line| scope.spawn(move || run(host, &line).unwrap()));
        let listed = api::get(host, "/volumes").unwrap();
        assert_eq!(listed["Warnings"], json!(["list mock: no reply within 5s"]));
        assert!(listed["Volumes"].to_string().contains("\"starts\""));
        wait::until("the other commands", CONVERGE_TIMEOUT, || {
            ensure!(
                others.iter().all(thread::ScopedJoinHandle::is_finished),
                "one still waits"
            );
            let left = run(host, "ps --all --format={{.Names}}")?;
            ensure!(left == "runs\n", "{left}");
            Ok(())
        })
        .unwrap();
        let refused = start.join().unwrap();
        assert!(
            refused.contains("stopped before the plugin mock replied"),
            "{refused}"
        );
    });
    mock.restart();
    mock.until_has(0, 3);
}

//! Log plugins, on a socket and managed.

use std::{fs, process::Stdio};

use anyhow::Context as _;
use serde_json::json;
use swarm_testkit::{
    lab::{Host, Lab, find_binary},
    wait,
};
use swarm_tests_netns::Swarm;

use super::{
    DEADLINE, assert_hidden, command, lab,
    mock_plugin::{LogPlugin, fields, text},
    run, until_printed,
};

fn docker(host: &Host, words: &str) -> anyhow::Result<String> {
    host.docker(&words.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_refused(result: anyhow::Result<String>, expected: &str) {
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains(expected), "{error}");
}

fn serve(lab: &Lab) -> LogPlugin {
    LogPlugin::serve(&lab.host(1).plugin_dir().join("mock.sock"), "")
}

#[test]
fn a_log_plugin_gets_the_lines_of_containers_and_of_tasks_that_wait_for_it() {
    let mut lab = lab();
    lab.host_mut(1).set_variable("SWARM_LOG_DRIVER", "mock");
    lab.host_mut(1)
        .set_variable("SWARM_LOG_OPTS", "key=hidden-key");
    let swarm = Swarm::on(lab).unwrap();
    let (lab, host) = (&swarm.lab, swarm.manager());

    let missing = "error looking up logging plugin mock: plugin \"mock\" not found";
    assert_refused(run(lab, "missing", "", ":"), missing);
    assert_refused(run(lab, "google", "gcplogs", ":"), "is not supported");
    let create = command(lab, "service create", "web", "mock", "echo of-task");
    let create: Vec<_> = create.iter().map(String::as_str).collect();
    host.docker(&create).unwrap();
    until_printed(
        host,
        "service ps --no-trunc web",
        "missing plugin on 1 node",
    );

    let plugin = serve(lab);
    let mut task = plugin.stream("web.1.");
    let labels = &task.request["Info"]["ContainerLabels"];
    assert_eq!(labels["com.docker.swarm.service.name"], "web");
    assert_eq!(task.lines(1), ["of-task"]);
    until_printed(host, "service logs web", "of-task");
    until_printed(host, "node inspect --pretty self", "local, mock, splunk");
    until_printed(host, "info", "local mock splunk");
    assert_hidden(host, "hidden-key");

    entries_are_dockers(lab, &plugin);
    let refusal = "failed to initialize logging driver: \
        plugin mock: LogDriver.StartLogging: url is required";
    assert_refused(run(lab, "refused", "start=refuse", "echo ran"), refusal);
    assert_eq!(docker(host, "logs refused").unwrap(), "");

    // These two have log shims that are started in other ways.
    for flags in ["-i", "-t"] {
        let image = lab.web_image();
        let words = format!("run -d {flags} --name x{flags} --entrypoint echo {image} short");
        docker(host, &words).unwrap();
        let mut stream = plugin.stream(&format!("x{flags}"));
        assert_eq!(stream.lines(1)[0].trim_end(), "short");
        plugin.until_stopped(&stream);
    }
    let fifos = fs::read_dir(task.path.parent().unwrap()).unwrap();
    assert_eq!(fifos.count(), 1, "only the task runs");
}

/// The container has the node's default driver.
fn entries_are_dockers(lab: &Lab, plugin: &LogPlugin) {
    let script = "echo one; printf %020000d 0; echo; echo two >&2";
    let id = run(lab, "plain", "tag={{.Own}} max-size=1", script).unwrap();
    let mut stream = plugin.stream("plain");
    let info = stream.request["Info"].clone();
    let options = json!({"key": "hidden-key", "max-size": "1", "tag": "{{.Own}}"});
    assert_eq!(info["Config"], options);
    assert_eq!(info["ContainerID"], id);
    assert_eq!(info["ContainerEntrypoint"], "sh");
    assert_eq!(info["ContainerArgs"][0], "-c");
    assert_eq!(info["ContainerImageName"], lab.web_image());
    assert_eq!(info["ContainerLabels"]["tier"], "front");
    assert!(info["ContainerEnv"].to_string().contains("\"COLOUR=blue\""));

    let mut entries = stream.entries(4);
    entries.sort_by_key(|entry| text(entry, 1));
    let shown = entries.iter().map(|entry| {
        let part = fields(entry.get(&5).map_or(&[][..], Vec::as_slice));
        let (source, partial, length) = (text(entry, 1), text(entry, 4), text(entry, 3).len());
        let (last, ordinal) = (text(&part, 1), text(&part, 3));
        format!("{source} {length} [{partial}] [{last}] [{ordinal}]")
    });
    let expected = [
        "stderr 3 [] [] []",
        "stdout 3 [] [] []",
        "stdout 16384 [1] [] [1]",
        "stdout 3616 [1] [1] [2]",
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    assert_eq!(fields(&entries[2][&5])[&2], fields(&entries[3][&5])[&2]);
    assert_eq!(text(&entries[0], 2).len(), 19, "nanoseconds");
    until_printed(lab.host(1), "logs plain", "one\n");
    docker(lab.host(1), "stop plain").unwrap();
    plugin.until_stopped(&stream);
    wait::until_true("the FIFO's end", DEADLINE, || stream.has_ended()).unwrap();
}

#[test]
fn a_log_plugin_that_hangs_or_dies_blocks_nothing_and_gets_its_lines_without_the_agent() {
    let mut lab = lab();
    lab.host_mut(1).spawn_agent().unwrap();
    docker(lab.host(1), &format!("pull {}", lab.web_image())).unwrap();
    let plugin = serve(&lab);
    let mut hanging = lab.host(1).docker_command();
    hanging.args(command(&lab, "run", "hanging", "mock start=hang", ":"));
    let hanging = hanging.stdout(Stdio::null()).stderr(Stdio::piped());
    let hanging = hanging.spawn().unwrap();

    let mut streams = Vec::new();
    for (name, log) in [("stalled", "mock stop=hang"), ("kept", "mock")] {
        run(&lab, name, log, "seq 5000").unwrap();
        until_printed(lab.host(1), &format!("logs --tail=1 {name}"), "5000");
        streams.push(plugin.stream(name));
    }
    docker(lab.host(1), "stop stalled").unwrap();
    plugin.until_stopped(&streams[0]);
    let warning = "the last log lines did not reach the log plugin mock";
    until_printed(lab.host(1), "logs --tail=2 stalled", warning);
    let error = String::from_utf8(hanging.wait_with_output().unwrap().stderr).unwrap();
    let expected = "plugin mock: LogDriver.StartLogging: no reply within 10s";
    assert!(error.contains(expected), "{error}");

    lab.host_mut(1).kill_agent().unwrap();
    drop((plugin, streams));
    let plugin = serve(&lab);
    let mut stream = plugin.stream("kept");
    let expected: Vec<_> = (1..=5000).map(|number| number.to_string()).collect();
    assert_eq!(stream.lines(5000), expected);
    lab.host_mut(1).spawn_agent().unwrap();
    docker(lab.host(1), "rm -f kept").unwrap();
    plugin.until_stopped(&stream);
}

/// The plugin's process only waits. The mock serves its socket and opens its FIFOs, through that
/// process's view of the files.
fn enable(lab: &Lab) -> LogPlugin {
    let mut enable = lab.host(1).docker_command();
    let mut enabling = enable.args(["plugin", "enable", "own"]).spawn().unwrap();
    let namespace = format!("{}-plugins", lab.host(1).containerd_namespace());
    let root = wait::until("the plugin's process", DEADLINE, || {
        let tasks = lab.ctr(&["--namespace", &namespace, "tasks", "list"])?;
        let row = tasks.lines().find(|row| row.contains("RUNNING"));
        let pid = row.and_then(|row| row.split_whitespace().nth(1));
        Ok(format!("/proc/{}/root", pid.context("none runs")?))
    });
    let root = root.unwrap();
    let socket = format!("{root}/run/docker/plugins/own.sock");
    let plugin = LogPlugin::serve(socket.as_ref(), &root);
    assert!(enabling.wait().unwrap().success());
    plugin
}

#[test]
fn a_managed_log_plugin_is_in_use_while_its_containers_run() {
    let mut lab = lab();
    lab.host_mut(1).spawn_agent().unwrap();
    let (host, directory) = (lab.host(1), lab.directory().join("plugin"));
    fs::create_dir_all(directory.join("rootfs")).unwrap();
    let busybox = find_binary("busybox").unwrap();
    fs::copy(busybox, directory.join("rootfs/busybox")).unwrap();
    let config = json!({
        "entrypoint": ["/busybox", "sh", "-c", "trap exit TERM; /busybox sleep 999 & wait"],
        "interface": {"socket": "own.sock", "types": ["docker.logdriver/1.0"]},
    });
    fs::write(directory.join("config.json"), config.to_string()).unwrap();
    let remote = format!("{}/own", lab.registry());
    for words in [
        format!("create {remote} {}", directory.display()),
        format!("push {remote}"),
        format!("rm {remote}"),
        format!("install --disable --grant-all-permissions --alias own {remote}"),
    ] {
        docker(host, &format!("plugin {words}")).unwrap();
    }
    assert_refused(run(&lab, "early", "own", ":"), "found but disabled");

    let plugin = enable(&lab);
    let script = "trap 'echo again' USR1; echo first; sleep 999 & wait";
    run(&lab, "user", "own cache-disabled=true", script).unwrap();
    let mut stream = plugin.stream("user");
    let file = stream.request["File"].as_str().unwrap();
    assert!(file.starts_with("/run/docker/logging/"), "{file}");
    assert_eq!(stream.lines(1), ["first"]);
    assert_refused(docker(host, "logs user"), "does not support reading");
    let log = fs::read_to_string(host.log()).unwrap();
    assert!(log.contains("cache-disabled is set"), "{log}");
    let used = "plugin own:latest is in use by these containers: user";
    assert_refused(docker(host, "plugin disable own"), used);
    assert_refused(docker(host, "plugin rm own"), used);

    drop((plugin, stream));
    docker(host, "plugin disable --force own").unwrap();
    docker(host, "kill --signal USR1 user").unwrap();
    docker(host, "plugin upgrade --grant-all-permissions own").unwrap();
    let plugin = enable(&lab);
    let mut stream = plugin.stream("user");
    assert_eq!(stream.lines(1), ["again"]);
    docker(host, "stop user").unwrap();
    plugin.until_stopped(&stream);
    drop(plugin);
    docker(host, "plugin disable own").unwrap();
    docker(host, "plugin rm own").unwrap();
}

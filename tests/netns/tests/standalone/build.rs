//! Builds with the `buildkitd` that the agent starts.

use std::{
    fs,
    os::unix::fs::symlink,
    process::{Child, Command, Stdio},
    time::UNIX_EPOCH,
};

use anyhow::Context as _;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use swarm_testkit::{
    lab::{Host, Lab, Plan, find_binary, write_script},
    netns::run,
    processes, wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// A lab of one host. The agent does not run yet.
fn lab() -> Lab {
    Lab::start(&Plan::from_environment(1).unwrap()).unwrap()
}

/// Writes files to a directory of the lab, and returns its path.
fn context(lab: &Lab, name: &str, files: &[(&str, &str)]) -> String {
    let directory = lab.directory().join("contexts").join(name);
    fs::create_dir_all(&directory).unwrap();
    for (name, text) in files {
        fs::write(directory.join(name), text).unwrap();
    }
    directory.display().to_string()
}

fn docker(host: &Host, line: &str) -> Command {
    let mut docker = host.docker_with_plugins().unwrap();
    docker.args(line.split_whitespace());
    docker
}

fn classic(host: &Host, line: &str) -> Command {
    let mut docker = docker(host, line);
    docker.env("DOCKER_BUILDKIT", "0");
    docker
}

#[track_caller]
fn output(mut command: Command) -> String {
    run(&mut command).unwrap().trim().to_owned()
}

#[track_caller]
fn assert_fails_with(mut command: Command, parts: &[&str]) {
    let said = format!("{:#}", run(&mut command).unwrap_err());
    assert!(parts.iter().all(|part| said.contains(part)), "{said}");
}

fn id_of(host: &Host, image: &str) -> String {
    output(docker(host, &format!("inspect -f {{{{.Id}}}} {image}")))
}

/// Posts a context, compressed with gzip.
fn post(host: &Host, directory: &str, query: &str) -> Command {
    let archive = format!("{directory}.tgz");
    run(Command::new("tar").args(["-czf", &archive, "-C", directory, "."])).unwrap();
    let mut curl = curl(host, &format!("build?{query}"));
    curl.args(["--data-binary", &format!("@{archive}")]);
    curl
}

fn curl(host: &Host, path: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--request", "POST", "--unix-socket"]);
    curl.arg(host.socket()).arg(format!("http://engine/{path}"));
    curl
}

fn messages(text: &str) -> Vec<Value> {
    let lines = text.lines();
    lines.map(|it| serde_json::from_str(it).unwrap()).collect()
}

/// Starts a build whose step is `sleep SECONDS`, and waits for that step.
fn start_sleeping(mut client: Command, seconds: &str) -> Child {
    let client = client.stdout(Stdio::piped()).stderr(Stdio::null());
    let child = client.spawn().unwrap();
    wait::until_true("the step", CONVERGE_TIMEOUT, || sleeps(seconds)).unwrap();
    child
}

fn sleeps(seconds: &str) -> bool {
    let table = processes::table().unwrap();
    let mut steps = table.iter().filter(|row| row.name == "sleep");
    steps.any(|row| row.arguments.iter().any(|word| word == seconds))
}

#[test]
fn docker_build_uses_local_images_and_secrets_and_a_service_runs_the_result() {
    let swarm = Swarm::on(lab()).unwrap();
    let (lab, host) = (&swarm.lab, swarm.manager());
    let base = format!("FROM {}\nRUN echo base > /base\n", lab.web_image());
    let base = context(lab, "base", &[("Dockerfile", &base)]);
    output(docker(host, &format!("build -t base {base}")));

    let stages = "FROM base AS first\nARG WORD\nCOPY note /\n\
                  RUN --mount=type=secret,id=key cat /base /note /run/secrets/key > /all\n\
                  RUN echo $WORD >> /all\nFROM base\nCOPY --from=first /all /all\n";
    let files = [("Dockerfile", stages), ("note", "note\n"), ("key", "key\n")];
    let app = context(lab, "app", &files);
    let build = format!("build -q -t app --secret id=key,src={app}/key {app} --build-arg WORD=");
    let printed = output(docker(host, &format!("{build}old")));
    let old = id_of(host, "app");
    assert_eq!(printed, old);
    output(docker(host, &format!("{build}new")));
    let untagged = output(docker(host, "images -q --no-trunc -f dangling=true"));
    assert_eq!(untagged, old);
    let until = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    let name = "{{.Actor.Attributes.name}}";
    let events = format!("events --since 1 --until {until} -f event=tag --format {name}");
    let tags = "base:latest\napp:latest\napp:latest";
    assert_eq!(output(docker(host, &events)), tags);

    let create = "service create --quiet --no-resolve-image --name app app";
    output(docker(host, create));
    let task = swarm.until_tasks(1).unwrap().remove(0);
    let all = task.exec(&["cat", "/all"]).unwrap();
    assert_eq!(all, "base\nnote\nkey\nnew\n");

    let files = [("Dockerfile", "FROM base\n\nRUN exit 3\n")];
    let broken = docker(host, &format!("build {}", context(lab, "broken", &files)));
    assert_fails_with(broken, &["Dockerfile:3", ">>> RUN exit 3", "exit code: 3"]);
}

#[test]
fn the_build_cache_outlives_the_agent_until_it_is_pruned() {
    let mut lab = lab();
    lab.host_mut(1).spawn_agent().unwrap();
    let build = |lab: &Lab, command: &str| {
        let step = format!("RUN --mount=type=cache,target=/cache {command}");
        let text = format!("FROM {}\n{step}\n", lab.web_image());
        let directory = context(lab, "cached", &[("Dockerfile", &text)]);
        docker(lab.host(1), &format!("build {directory}"))
    };
    output(build(&lab, "echo kept > /cache/file"));
    lab.host_mut(1).kill_agent().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    output(build(&lab, "cat /cache/file"));

    let host = lab.host(1);
    let filter = r#"filters={"type":["exec.cachemount"]}"#;
    let usage = || output(docker(host, "system df --verbose"));
    assert!(usage().contains("exec.cachemount"), "{}", usage());
    wait::until("the cache mount to be pruned", CONVERGE_TIMEOUT, || {
        // BuildKit releases it after it has replied.
        let pruned = run(curl(host, "build/prune").args(["--url-query", filter]))?;
        let deleted = messages(&pruned)[0]["CachesDeleted"].clone();
        deleted.as_array().map(drop).context(pruned)
    })
    .unwrap();
    assert!(!usage().contains("exec.cachemount") && usage().contains("regular"));
    assert_fails_with(
        build(&lab, "cat /cache/file /etc/passwd"),
        &["exit code: 1"],
    );
}

#[test]
fn post_build_serves_clients_of_both_versions_and_ends_with_them() {
    let mut lab = lab();
    lab.host_mut(1).spawn_agent().unwrap();
    let host = lab.host(1);
    let from = format!("FROM {}", lab.web_image());
    let text = format!("{from}\nARG A\nCOPY . /src\nRUN echo $A: $(ls -A /src)\nRUN exit $A\n");
    let ignored = "Dockerfile\n.dockerignore\n";
    let files = [
        ("Dockerfile", &*text),
        (".dockerignore", ignored),
        ("a", ""),
    ];
    let app = context(&lab, "app", &files);
    let said = output(classic(
        host,
        &format!("build -t app --build-arg A=0 {app}"),
    ));
    let id = id_of(host, "app");
    let end = format!("built {}\nSuccessfully tagged app:latest", &id[7..19]);
    let is_complete = said.contains("Step 2/4 : COPY . /src\n") && said.ends_with(&end);
    assert!(is_complete && said.contains("\n0: a\n"), "{said}");
    let quiet = classic(host, &format!("build -q --build-arg A=0 {app}"));
    assert_eq!(output(quiet), id);
    let failing = classic(host, &format!("build --build-arg A=7 {app}"));
    assert_fails_with(failing, &["exit status: 7", "non-zero code: 7"]);
    let limited = classic(host, &format!("build --memory 1g {app}"));
    assert_fails_with(limited, &["memory (a resource limit of a build)"]);

    let empty = context(&lab, "empty", &[("Dockerfile", "FROM scratch\nUSER a")]);
    let sent = messages(&output(post(host, &empty, "version=2&t=empty")));
    let (last, traces) = sent.split_last().unwrap();
    assert!(traces.iter().all(|it| it["id"] == "moby.buildkit.trace") && !traces.is_empty());
    assert_eq!(last["id"], "moby.image.id");
    assert_eq!(last["aux"]["ID"], id_of(host, "empty"));

    let seconds = format!("1{}", host.agent_pid().unwrap());
    let text = format!("{from}\nRUN [\"/bin/sleep\", \"{seconds}\"]\n");
    let slow = context(&lab, "slow", &[("Dockerfile", &text)]);
    let ended = || wait::until_true("the step's end", CONVERGE_TIMEOUT, || !sleeps(&seconds));
    let mut client = start_sleeping(post(host, &slow, ""), &seconds);
    client.kill().unwrap();
    client.wait().unwrap();
    ended().unwrap();
    let client = start_sleeping(post(host, &slow, "buildid=slow"), &seconds);
    output(curl(host, "build/cancel?id=slow"));
    let sent = messages(&String::from_utf8(client.wait_with_output().unwrap().stdout).unwrap());
    assert_eq!(sent.last().unwrap()["error"], "the build was cancelled");
    ended().unwrap();
}

fn daemons(lab: &Lab) -> Vec<i32> {
    let found = processes::of_binary("buildkitd", lab.directory()).unwrap();
    found.iter().map(|row| row.pid).collect()
}

#[test]
fn the_agent_says_how_to_get_buildkitd_and_starts_it_when_a_build_needs_it() {
    let mut lab = lab();
    let directory = lab.directory().join("bin");
    let host = lab.host_mut(1);
    host.add_option(&format!(
        "--buildkitd-path={}/buildkitd",
        directory.display()
    ));
    host.spawn_agent().unwrap();
    let app = context(&lab, "app", &[("Dockerfile", "FROM scratch\nUSER a")]);
    let build = format!("build {app}");
    let host = lab.host(1);
    let advice = ["buildkitd is not installed", "moby/buildkit/releases"];
    assert_fails_with(docker(host, &build), &advice);
    assert_fails_with(classic(host, &build), &advice);
    output(docker(host, "system df"));
    assert!(output(curl(host, "build/prune")).contains(r#""SpaceReclaimed":0"#));

    let broken = "#!/bin/sh\necho 'buildkitd: no such snapshotter' >&2\nexit 1\n";
    write_script(&directory, "buildkitd", broken).unwrap();
    assert_fails_with(docker(host, &build), &["no such snapshotter"]);

    fs::remove_file(directory.join("buildkitd")).unwrap();
    symlink(
        find_binary("buildkitd").unwrap(),
        directory.join("buildkitd"),
    )
    .unwrap();
    output(docker(host, &build));
    let first = daemons(&lab);
    output(classic(host, &build));
    assert_eq!((first.len(), &daemons(&lab)), (1, &first));

    let none_runs = |lab: &Lab| {
        let is_gone = || daemons(lab).is_empty();
        wait::until_true("buildkitd to end", CONVERGE_TIMEOUT, is_gone).unwrap();
    };
    kill(Pid::from_raw(first[0]), Signal::SIGKILL).unwrap();
    none_runs(&lab);
    output(classic(host, &build));
    lab.host_mut(1).kill_agent().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    none_runs(&lab);
    output(classic(lab.host(1), &build));
    assert_eq!(daemons(&lab).len(), 1);
    lab.host_mut(1).end_agent().unwrap();
    none_runs(&lab);
}

#[test]
fn steps_use_the_network_and_compose_keeps_the_container_of_an_unchanged_build() {
    let mut lab = lab();
    lab.host_mut(1).spawn_agent().unwrap();
    let (host, image, registry) = (lab.host(1), lab.web_image(), lab.registry());
    let text = format!(
        "FROM {image}\nRUN busybox wget -O /reply http://{registry}/v2/ && busybox ip address >/own\n"
    );
    let compose = "services: {web: {build: ., stop_grace_period: 0s}}";
    let app = context(
        &lab,
        "app",
        &[("Dockerfile", &text), ("compose.yml", compose)],
    );
    let compose = |words| {
        output(docker(
            host,
            &format!("compose -f {app}/compose.yml {words}"),
        ))
    };
    let containers = ["up -d", "up -d", "up -d --build", "build", "up -d"].map(|words| {
        compose(words);
        compose("ps -q")
    });
    assert!(
        containers.iter().all(|it| *it == containers[0]),
        "{containers:?}"
    );
    let seen = compose("exec web cat /reply /own");
    assert!(
        seen.starts_with("{}") && seen.contains("inet 172.17."),
        "{seen}"
    );

    // The lab's containerd runs in the machine's own namespace, so this step must send nothing.
    let own = fs::read_link("/proc/self/ns/net").unwrap();
    let step = format!(
        "test $(busybox readlink /proc/self/ns/net) = {}",
        own.display()
    );
    let text = format!("FROM {image}\nRUN {step}\n");
    let on_host = context(&lab, "on-host", &[("Dockerfile", &text)]);
    output(docker(
        host,
        &format!("buildx build --network host {on_host}"),
    ));
    let isolated = docker(host, &format!("buildx build --network none {app}"));
    assert_fails_with(isolated, &["Network is unreachable"]);
}

#[test]
fn the_exporters_attributes_decide_what_is_pushed_stored_and_unpacked() {
    let mut lab = lab();
    lab.host_mut(1).spawn_agent().unwrap();
    let (host, registry) = (lab.host(1), lab.registry());
    let text = format!("FROM {}\nARG N\nRUN echo $N >/name\n", lab.web_image());
    let app = context(&lab, "app", &[("Dockerfile", &text)]);
    let build = |name: &str, flags: &str| {
        let image = format!("{registry}/{name}");
        output(docker(
            host,
            &format!("buildx build -t {image} --build-arg N={name} {flags} {app}"),
        ));
        image
    };
    let name_in = |image: &str| {
        output(docker(
            host,
            &format!("run --rm --entrypoint cat {image} /name"),
        ))
    };

    let image = build(
        "pushed",
        &format!("--push --metadata-file {app}.json --iidfile {app}.id"),
    );
    let written = |suffix| fs::read_to_string(format!("{app}.{suffix}")).unwrap();
    assert_eq!(written("id"), id_of(host, &image));
    let metadata: Value = serde_json::from_str(&written("json")).unwrap();
    let pinned = format!(
        "{image}@{}",
        metadata["containerimage.digest"].as_str().unwrap()
    );
    let digests = docker(host, &format!("inspect -f {{{{.RepoDigests}}}} {image}"));
    assert_eq!(output(digests), format!("[{pinned}]"));
    output(docker(host, &format!("rmi {image}")));
    assert_eq!(name_in(&pinned), "pushed");

    let image = build("remote", "--output type=image,push=true,store=false");
    assert_eq!(output(docker(host, &format!("images -q {image}"))), "");
    assert_eq!(name_in(&image), "remote");
    let fixed = "--build-arg SOURCE_DATE_EPOCH=1 --output type=image,rewrite-timestamp=true";
    assert_eq!(name_in(&build("a", fixed)), "a");
    assert_eq!(name_in(&build("b", &format!("{fixed},unpack=false"))), "b");
}

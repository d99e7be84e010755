//! A standalone container from `create` to `rm`, with Docker's client. The expected codes and texts
//! are those of dockerd 28.5.

use std::{fs, thread};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::{
    http,
    lab::{Host, Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

pub(super) struct Client<'a> {
    host: &'a Host,
    image: String,
}

impl<'a> Client<'a> {
    pub(super) fn of(lab: &'a Lab) -> Self {
        let (host, image) = (lab.host(1), lab.web_image());
        Self { host, image }
    }

    /// The exit code and all output of a command. `IMAGE` is the image, and `_` a space within a
    /// word.
    fn exit(&self, line: &str) -> (i32, String) {
        let word = |word: &str| word.replace('_', " ").replace("IMAGE", &self.image);
        let mut docker = self.host.docker_command();
        let output = docker.args(line.split(' ').map(word)).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text.trim().to_owned())
    }

    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        let (code, text) = self.exit(line);
        assert_eq!(code, 0, "{line}: {text}\n{}", self.host.log_tail());
        text
    }

    #[track_caller]
    pub(super) fn fails(&self, line: &str, code: i32, part: &str) {
        let found = self.exit(line);
        assert!(
            found.0 == code && found.1.contains(part),
            "{line}: {found:?}"
        );
    }

    #[track_caller]
    pub(super) fn until(&self, line: &str, expected: &str) {
        let reached = wait::until(line, CONVERGE_TIMEOUT, || {
            let (_, text) = self.exit(line);
            ensure!(text == expected, "{text}\n{}", self.host.log_tail());
            Ok(())
        });
        reached.unwrap();
    }

    fn status(&self, method: &str, path: &str) -> u16 {
        let reply = http::request_unix(method, &self.host.socket(), path, "");
        reply.unwrap().status
    }
}

fn lab() -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    Client::of(&lab).ok("pull IMAGE");
    lab
}

#[test]
fn a_container_is_started_changed_and_removed_with_dockers_codes_and_events() {
    let lab = lab();
    let docker = Client::of(&lab);
    let id = docker.ok("create --name=web --label=tier=front --memory=64m IMAGE");
    docker.fails(
        "create --name=web IMAGE",
        1,
        "is already in use by container",
    );
    for (method, path, status) in [
        ("POST", "/containers/web/stop", 304),
        ("POST", "/containers/web/kill", 409),
        ("POST", "/containers/web/pause", 409),
        ("POST", "/containers/web/wait", 200),
        ("POST", "/containers/web/start", 204),
        ("POST", "/containers/web/start", 304),
        ("POST", "/containers/web/stop?signal=NOSUCH", 400),
        ("DELETE", "/containers/web", 409),
        ("POST", "/containers/web/pause", 204),
        ("POST", "/containers/web/pause", 409),
        ("POST", "/containers/web/start", 409),
        ("POST", "/containers/web/unpause", 204),
        ("POST", "/containers/web/rename?name=a/b", 400),
        ("POST", "/containers/web/rename?name=site", 204),
        ("POST", "/containers/web/start", 404),
    ] {
        assert_eq!(docker.status(method, path), status, "{method} {path}");
    }
    docker.ok("update --memory=96m --memory-swap=-1 --restart=unless-stopped site");
    let format = "{{.Name}},{{.HostConfig.Memory}},{{.HostConfig.RestartPolicy.Name}}";
    let shown = docker.ok(&format!("inspect --format={format} {}", &id[..12]));
    assert_eq!(shown, "/site,100663296,unless-stopped");
    docker.ok("exec site sh -c echo_kept_>/tmp/file");
    docker.until("exec site ps -o comm", "COMMAND\nstart\nhttpd\nps");
    docker.ok("restart site");
    assert_eq!(docker.ok("exec site cat /tmp/file"), "kept");
    assert_eq!(docker.ok("diff site").matches("/etc").count(), 0);
    docker.ok("create --name=linked --link=site:db IMAGE env");
    assert!(docker.ok("start -a linked").contains("DB_NAME=/linked/db"));
    docker.ok("rm --link linked/db");
    docker.fails("rm --link linked/db", 1, "No such container: linked/db");
    assert!(!docker.ok("start -a linked").contains("DB_NAME"));
    docker.ok("rm --force site");
    let expected =
        "create start pause unpause rename update kill stop die start restart kill die destroy";
    let events = "events --since=1 --until=0s --filter=label=tier=front --format={{.Action}}";
    // The client rounds `--until` down to a second.
    wait::until("all events", CONVERGE_TIMEOUT, || {
        let events = docker.ok(events);
        let events: Vec<_> = events
            .lines()
            .filter(|it| !it.starts_with("exec"))
            .collect();
        ensure!(events.join(" ") == expected, "{events:?}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_run_that_fails_or_removes_itself_leaves_nothing() {
    let lab = lab();
    let docker = Client::of(&lab);
    docker.fails("run --rm -v /data IMAGE sh -c echo_out;exit_7", 7, "out");
    docker.fails(
        "run --rm -v /data -p 8080:80 IMAGE nosuch",
        127,
        "executable file not found",
    );
    docker.fails("run --rm IMAGE /etc/passwd", 126, "permission denied");
    docker.fails(
        "run --rm --network=nosuch IMAGE true",
        125,
        "network nosuch not found",
    );
    docker.fails(
        "run --rm --volumes-from=nosuch IMAGE true",
        125,
        "No such container",
    );
    docker.ok("run -d --rm --name=first -p 8080:80 IMAGE");
    docker.fails(
        "run --rm -v /data -p 8080:80 IMAGE true",
        125,
        "already allocated",
    );
    let shared = docker.ok("run --rm --network=container:first IMAGE hostname -i");
    assert_eq!(shared, docker.ok("exec first hostname -i"));
    docker.ok("restart -t 0 first");
    docker.ok("stop -t 0 first");
    thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| docker.ok("run --rm -P --expose=80 IMAGE true"));
        }
    });
    assert_eq!(docker.ok("ps -aq") + &docker.ok("volume ls -q"), "");
    let state = lab.host(1).state_dir();
    assert_eq!(fs::read_dir(state.join("standalone")).unwrap().count(), 0);
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let namespaces = lab.host(1).socket().with_file_name("netns");
    wait::until("the namespaces to be gone", CONVERGE_TIMEOUT, || {
        let names = fs::read_dir(&namespaces)?.map(|file| file.unwrap().file_name());
        let left: Vec<_> = names.filter(|name| name != ".host").collect();
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .unwrap();
    assert!(!mounts.contains(&state.display().to_string()), "{mounts}");

    // A volume that the user has named stays, even if it once was anonymous.
    docker.ok("run --name=owner -v /data IMAGE sh -c echo_kept_>/data/file");
    let volume = docker.ok("volume ls -q");
    assert_eq!(
        docker.ok("run --rm --volumes-from=owner IMAGE cat /data/file"),
        "kept"
    );
    docker.ok("rm owner");
    docker.ok(&format!("run --rm -v {volume}:/data IMAGE true"));
    assert_eq!(docker.ok("volume ls -q"), volume);
}

#[test]
fn the_state_and_the_usage_of_a_container_are_complete() {
    let lab = lab();
    let docker = Client::of(&lab);
    let get = |path: &str| -> Value {
        let reply = http::request_unix("GET", &lab.host(1).socket(), path, "").unwrap();
        serde_json::from_slice(&reply.body).unwrap()
    };
    // The first process moves to a child of its cgroups, as systemd does, and leaves one behind.
    let script = "sleep_999_&_cd_/sys/fs/cgroup;for_c_in_._memory_pids;do_mkdir_$c/own_&&_\
                  echo_1_>$c/own/cgroup.procs;done_2>/dev/null;echo_ready;exec_sleep_999";
    docker.ok(&format!(
        "run -d --name=box --privileged --pids-limit=50 --cpus=0.5 -v data:/data:ro \
         --entrypoint=sh IMAGE -c {script}"
    ));
    let started_at = "inspect --format={{.State.StartedAt}} box";
    let since = docker.ok(started_at);
    docker.until(&format!("logs --since={since} box"), "ready");
    let pid = docker.ok("inspect --format={{.State.Pid}} box");
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    assert!(cgroups.contains("/own\n"), "{cgroups}");
    let top = get("/containers/box/top");
    assert_eq!(top["Processes"].as_array().unwrap().len(), 2, "{top}");
    let stats = get("/containers/box/stats?stream=0&one-shot=1");
    assert_eq!(stats["pids_stats"], json!({"current": 2, "limit": 50}));
    for member in [
        "/cpu_stats/throttling_data/throttled_periods",
        "/cpu_stats/cpu_usage/usage_in_usermode",
        "/memory_stats/max_usage",
        "/blkio_stats/io_serviced_recursive",
        "/blkio_stats/sectors_recursive",
        "/num_procs",
        "/storage_stats",
    ] {
        assert!(stats.pointer(member).is_some(), "no {member} in {stats}");
    }
    docker.fails("cp /etc/passwd box:/data", 1, "volume is marked read-only");
    docker.ok("pause box");
    let counts = "info --format={{.ContainersRunning}},{{.ContainersPaused}},{{.Containers}}";
    assert_eq!(docker.ok(counts), "0,1,1");
    docker.ok("kill box");
    assert_eq!(docker.ok(started_at), since);
}

/// Names and states of all containers, by name.
const STATES: &str =
    "inspect --format={{.Name}}={{.State.Status}} always no stopped-always stopped-unless unless";

#[test]
fn restart_policies_hold_across_exits_agents_shutdowns_and_power_cuts() {
    let mut lab = lab();
    let docker = Client::of(&lab);
    docker.ok("run -d --name=failing --restart=on-failure:2 IMAGE sh -c exit_3");
    let format = "--format={{.State.Status}},{{.State.ExitCode}},{{.RestartCount}}";
    docker.until(&format!("inspect {format} failing"), "exited,3,2");
    for (name, policy) in [
        ("always", "always -p 8080:80"),
        ("unless", "unless-stopped -v /data"),
        ("no", "no"),
        ("stopped-always", "always"),
        ("stopped-unless", "unless-stopped"),
    ] {
        docker.ok(&format!("run -d --name={name} --restart={policy} IMAGE"));
    }
    docker.ok("run -d --rm --name=once IMAGE");
    docker.ok("stop -t 0 stopped-always stopped-unless");
    docker.ok("exec unless sh -c echo_kept_>/data/file");
    let pid = |name: &str| docker.ok(&format!("inspect --format={{{{.State.Pid}}}} {name}"));
    let (kept, killed) = (pid("no"), pid("always"));

    lab.host_mut(1).kill_agent().unwrap();
    lab.host(1).exec("kill", &["-9", &killed]).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let docker = Client::of(&lab);
    let expected = "/always=running\n/no=running\n/stopped-always=exited\n/stopped-unless=exited\n/unless=running";
    docker.until(STATES, expected);
    assert_eq!(docker.ok("inspect --format={{.State.Pid}} no"), kept);

    let after_boot = |lab: &mut Lab| {
        lab.host_mut(1).spawn_agent().unwrap();
        let docker = Client::of(lab);
        let expected = "/always=running\n/no=exited\n/stopped-always=running\n/stopped-unless=exited\n/unless=running";
        docker.until(STATES, expected);
        docker.fails("inspect once", 1, "once");
        assert_eq!(
            docker.ok(&format!("inspect {format} failing")),
            "exited,3,0"
        );
        assert_eq!(docker.ok("exec unless cat /data/file"), "kept");
        let page = || {
            lab.client()
                .run(|| http::get((lab.host(1).ip(), 8080).into(), "/"))
        };
        wait::until("the published port", CONVERGE_TIMEOUT, page).unwrap();
    };
    lab.cut_power().unwrap();
    after_boot(&mut lab);

    run(&mut lab.host(1).agent_command(&["shutdown"])).unwrap();
    assert!(lab.tasks(lab.host(1)).unwrap().is_empty());
    assert!(!lab.host(1).exec("ip", &["link"]).unwrap().contains(": sw"));
    lab.host_mut(1).end_agent().unwrap();
    after_boot(&mut lab);
}

#[test]
fn the_container_of_a_task_is_changed_only_through_its_service() {
    let swarm = Swarm::up(1).unwrap();
    let task = swarm.create("web", 1, &[]).unwrap().remove(0).container;
    let docker = Client::of(&swarm.lab);
    for command in ["start", "restart", "pause", "update --memory=64m"] {
        let (_, text) = docker.exit(&format!("{command} {task}"));
        assert!(text.contains("docker service update"), "{command}: {text}");
    }
    docker.fails(
        &format!("network connect bridge {task}"),
        1,
        "--network-add",
    );
    let beside = format!("run --rm --network=container:{task} IMAGE wget -qO- localhost");
    assert!(docker.ok(&beside).contains("saw client"));

    docker.ok("run -d --name=alone IMAGE");
    docker.ok("swarm leave --force");
    assert_eq!(
        docker.ok("ps -a --format={{.Names}},{{.State}}"),
        "alone,running"
    );
    // The gateways of containers are no addresses to advertise.
    docker.ok("swarm init");
}

#[test]
fn a_container_returns_with_containerds_disk() {
    let mut lab = lab();
    let docker = Client::of(&lab);
    docker.ok("run --name=app -v /data IMAGE sh -c echo_line_>>/data/file;cat_/data/file");
    let [root, away] = ["containerd/root", "away"].map(|name| lab.directory().join(name));
    let boot = |lab: &mut Lab, change: &dyn Fn()| {
        lab.host_mut(1).kill_agent().unwrap();
        lab.kill_containerd().unwrap();
        change();
        lab.start_containerd().unwrap();
        lab.host_mut(1).spawn_agent().unwrap();
    };
    boot(&mut lab, &|| fs::rename(&root, &away).unwrap());
    let docker = Client::of(&lab);
    assert_eq!(docker.ok("ps -aq"), "");
    docker.ok("volume prune -f");
    boot(&mut lab, &|| {
        fs::remove_dir_all(&root).unwrap();
        fs::rename(&away, &root).unwrap();
    });
    let docker = Client::of(&lab);
    assert_eq!(docker.ok("logs app"), "line");
    assert_eq!(docker.ok("start -a app"), "line\nline");
}

#[test]
fn the_anonymous_volume_of_a_task_outlives_rm_and_leave_but_not_rm_with_volumes() {
    let swarm = Swarm::up(1).unwrap();
    let flags = ["--mount=dst=/data", "--restart-condition=none"];
    let tasks = swarm.create("db", 3, &flags).unwrap();
    let docker = Client::of(&swarm.lab);
    for (task, text) in tasks.iter().zip(["removed", "with-volumes", "left"]) {
        let id = &task.container;
        docker.ok(&format!("exec {id} sh -c echo_{text}_>/data/file"));
    }
    docker.fails(&format!("rm {}", tasks[1].container), 1, "running");
    docker.ok(&format!("rm -f {}", tasks[0].container));
    docker.ok(&format!("rm -fv {}", tasks[1].container));
    docker.ok("swarm leave --force");
    docker.ok("pull IMAGE");
    let read = |name| docker.ok(&format!("run --rm -v {name}:/data IMAGE cat /data/file"));
    let volumes = docker.ok("volume ls -q");
    let mut kept: Vec<_> = volumes.lines().map(read).collect();
    kept.sort();
    assert_eq!(kept, ["left", "removed"]);
}

//! `swarm-agent datapath capture` and `swarm-manager capture`, as `tshark` reads them.

use std::{
    fs::{self, File},
    io,
    net::{SocketAddr, UdpSocket},
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::ensure;
use aya::maps::{Array, Map, MapData};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_abi::{
    layout::PIN_DIRECTORY,
    maps::{Traced, names},
};
use swarm_testkit::{http, netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task};

use super::{Running, web};

/// A capture into a file.
struct Capture {
    running: Running,
    file: PathBuf,
}

impl Capture {
    fn start(swarm: &Swarm, mut command: Command, words: &str) -> Self {
        let file = swarm.lab.directory().join("capture.pcapng");
        fs::write(&file, "").unwrap();
        command.args(words.split(' ')).arg("--write").arg(&file);
        let running = Running::start(swarm, &mut command);
        let capture = Self { running, file };
        capture.until_written("\n\r\r\n", 1);
        capture
    }

    fn until_written(&self, text: &str, times: usize) {
        wait::until(text, CONVERGE_TIMEOUT, || {
            let found = String::from_utf8_lossy(&fs::read(&self.file)?)
                .matches(text)
                .count();
            ensure!(found >= times, "{found}: {}", self.running.until(&[]));
            Ok(())
        })
        .unwrap();
    }

    fn interrupt(&mut self) {
        let pid = Pid::from_raw(self.running.child.id().try_into().unwrap());
        kill(pid, Signal::SIGINT).unwrap();
        assert!(self.running.child.wait().unwrap().success());
    }

    /// The fields of the packets that match a display filter, as sorted lines.
    fn tshark(&self, filter: &str, fields: &str) -> Vec<String> {
        let mut tshark = Command::new("tshark");
        tshark
            .args(["-n", "-Tfields", "-Eseparator=/s", "-Y", filter, "-r"])
            .arg(&self.file);
        tshark.args(fields.split(' ').flat_map(|field| ["-e", field]));
        let mut lines: Vec<_> = run(&mut tshark)
            .unwrap()
            .lines()
            .map(String::from)
            .collect();
        lines.sort();
        lines
    }
}

fn traced(swarm: &Swarm, host: usize) -> Traced {
    let pins = swarm.lab.host(host).bpffs().join(PIN_DIRECTORY);
    let map = Map::from_map_data(MapData::from_pin(pins.join(names::TRACED)).unwrap());
    let traced: Array<_, Traced> = map.unwrap().try_into().unwrap();
    traced.get(&0, 0).unwrap()
}

fn until_switched(swarm: &Swarm, host: usize, on: bool) {
    let is_reached = || (traced(swarm, host).wanted != 0) == on;
    wait::until_true(
        &format!("capturing to be {on}"),
        CONVERGE_TIMEOUT,
        is_reached,
    )
    .unwrap();
}

/// Sends datagrams of 1,000 bytes that end with `text` to a port of the lab's client.
fn send(swarm: &Swarm, task: &Task, port: u16, text: &str, times: usize) {
    let socket = task
        .netns()
        .run(|| Ok(UdpSocket::bind("0.0.0.0:0")?))
        .unwrap();
    let (data, to) = (format!("{text:>1000}"), (swarm.lab.client_ip(), port));
    for _ in 0..times {
        socket.send_to(data.as_bytes(), to).unwrap();
    }
}

fn request(swarm: &Swarm, path: &str) {
    let server = SocketAddr::from((swarm.manager().ip(), PUBLISHED));
    swarm.lab.client().run(|| http::get(server, path)).unwrap();
}

#[test]
fn a_node_captures_a_service_a_task_or_a_container_by_its_name() {
    let swarm = Swarm::up(1).unwrap();
    let start =
        |flags: &str| Capture::start(&swarm, swarm.manager().datapath_command("capture"), flags);
    let web = swarm.create_web(1).unwrap().remove(0);
    swarm.until_served().unwrap();
    for flags in ["--to=web", "--to=web.1", "--to=web.1 --port=8080"] {
        let capture = start(flags);
        request(&swarm, "/?marked");
        capture.until_written("GET /?marked", 1);
    }
    let plain = swarm.start("plain", 1, "").unwrap();
    swarm
        .run("network create -d overlay --attachable open")
        .unwrap();
    let image = swarm.lab.web_image();
    let container = swarm
        .run(&format!("run -d --name tool --network open {image}"))
        .unwrap();
    let pid = swarm.run("inspect -f {{.State.Pid}} tool").unwrap();
    let tool = Task {
        host: 1,
        container,
        pid: pid.trim().parse().unwrap(),
    };
    for (task, flags, kept) in [
        (&plain, "--from=plain", 256),
        (&tool, "--from=tool --length=0", 1042),
    ] {
        let mut capture = start(&format!("{flags} --port=9"));
        send(&swarm, &web, 9, "another sender", 1);
        send(&swarm, task, 10, "another port", 1);
        send(&swarm, task, 9, "wanted", 1);
        capture.until_written(&" ".repeat(200), 1);
        capture.interrupt();
        assert_eq!(
            capture.tshark("frame", "frame.interface_name frame.len frame.cap_len"),
            ["in", "out"].map(|side| format!("tc_task_ingress {side} 1042 {kept}"))
        );
        assert_eq!(traced(&swarm, 1).wanted, 0);
    }
}

#[test]
fn tshark_reads_one_stream_from_all_nodes_with_the_tasks_that_start_meanwhile() {
    let swarm = Swarm::up_with(2, 2).unwrap();
    swarm.run("network create -d overlay app").unwrap();
    let first = swarm
        .start("web", 2, "--network=app --publish=8080:80")
        .unwrap();
    let other = swarm.start("other", 2, "--network=app").unwrap();
    swarm.until_served().unwrap();
    let follower = swarm.lab.host(2);
    let mut capture = Capture::start(&swarm, follower.swarm_command(), "capture web --length=0");
    capture.running.until(&["capturing on 2 of 2 nodes"]);
    for refused in [swarm.run("capture other"), follower.datapath(&["trace"])] {
        let error = format!("{:#}", refused.unwrap_err());
        assert!(error.contains("another trace or capture"), "{error}");
    }
    request(&swarm, "/?marked");
    swarm.run("service scale --detach web=2").unwrap();
    let mut tasks = swarm.until_tasks(3).unwrap().into_iter();
    let new = tasks
        .find(|it| ![first.pid, other.pid].contains(&it.pid))
        .unwrap();
    send(&swarm, &other, 9, "another service", 1);
    send(&swarm, &new, 9, "a new task", 1);
    capture.until_written("GET /?marked", 2);
    capture.until_written("a new task", 1);
    capture.interrupt();
    assert_eq!(
        capture.tshark(
            "http.request.uri contains \"marked\"",
            "frame.interface_name tcp.dstport"
        ),
        ["host1 8080", "host2 80"]
    );
    assert_eq!(
        capture.tshark("udp && !icmp", "frame.interface_name frame.cap_len"),
        ["host2 1042"]
    );
    for host in [1, 2] {
        until_switched(&swarm, host, false);
    }
    let program = follower.swarm_command().get_program().to_owned();
    let line = format!(
        "{} -H unix://{} capture web",
        program.display(),
        follower.socket().display()
    );
    let mut terminal = Command::new("script");
    Running::start(&swarm, terminal.args(["-qc", &line, "/dev/null"])).until(&["to a terminal"]);
}

#[test]
fn a_node_that_is_down_is_named_and_takes_part_when_it_can() {
    let mut swarm = Swarm::up(2).unwrap();
    let task = swarm.start("job", 2, "").unwrap();
    swarm.lab.host_mut(2).end_agent().unwrap();
    let mut capture = Capture::start(
        &swarm,
        swarm.manager().swarm_command(),
        "capture job --port=9 --length=0",
    );
    capture
        .running
        .until(&["node host2: its agent is not connected", "on 1 of 2 nodes"]);
    assert_eq!(traced(&swarm, 1).wanted, 0, "this node has nothing to copy");

    swarm.lab.host_mut(2).spawn_agent().unwrap();
    capture
        .running
        .until(&["capturing on node host2 from now on"]);
    send(&swarm, &task, 9, "returned", 1);
    capture.until_written("returned", 1);
    capture.interrupt();
    assert_eq!(capture.tshark("frame", "frame.interface_name"), ["host2"]);
}

#[test]
fn a_capture_is_off_while_its_reader_is_stalled_or_gone_and_reports_the_gaps() {
    let swarm = Swarm::up(1).unwrap();
    let ((tasks, _), host) = (web(&swarm), swarm.manager());
    let (mut local, mut remote) = (host.datapath_command("capture"), host.swarm_command());
    for command in [local.arg("--from=web"), remote.args(["capture", "web"])] {
        command.arg("--length=0").stdout(Stdio::piped());
        let mut start = || {
            let output = swarm.lab.directory().join("output");
            let child = command
                .stderr(File::create(&output).unwrap())
                .spawn()
                .unwrap();
            let mut running = Running { child, output };
            until_switched(&swarm, 1, true);
            (running.child.stdout.take().unwrap(), running)
        };
        let (pipe, _idle) = start();
        drop(pipe);
        until_switched(&swarm, 1, false);

        let (mut pipe, running) = start();
        wait::until_true("the pause", CONVERGE_TIMEOUT, || {
            send(&swarm, &tasks[0], 9, "flood", 500);
            traced(&swarm, 1).wanted == 0
        })
        .unwrap();
        let reader = std::thread::spawn(move || io::copy(&mut pipe, &mut io::sink()));
        running.until(&["frames lost so far", "its reader had stalled"]);
        assert_ne!(traced(&swarm, 1).wanted, 0);
        let pid = Pid::from_raw(running.child.id().try_into().unwrap());
        kill(pid, Signal::SIGTERM).unwrap();
        let buffered = reader.join().unwrap().unwrap();
        assert!(buffered < 16 << 20, "{buffered} bytes were buffered");
        until_switched(&swarm, 1, false);
    }
}

//! Our command line and Docker's own client against the same swarm: both print the same, and what
//! is refused is refused with Docker's text and changes nothing.

use std::{
    io::{BufRead as _, BufReader},
    net::{SocketAddr, TcpStream, UdpSocket},
    process::Stdio,
};

use anyhow::Context as _;
use aya::maps::{HashMap, Map, MapData};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_abi::{
    layout::PIN_DIRECTORY,
    maps::{PublishedKey, PublishedValue, names},
};
use swarm_testkit::{lab::Host, netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm};

use crate::refusal;

#[track_caller]
fn assert_refused(host: &Host, words: &[&str], text: &str) {
    let refusal = refusal(host, words);
    assert!(
        refusal.contains(text),
        "{words:?} should say {text:?}, but says {refusal}"
    );
}

#[test]
fn impossible_requests_are_refused_with_dockers_text_and_change_nothing() {
    let mut swarm = Swarm::up(2).unwrap();
    let image = swarm.lab.web_image();
    let host = swarm.manager();
    let own = host.ip().to_string();
    assert_refused(
        host,
        &["swarm", "init", "--advertise-addr", &own],
        "This node is already part of a swarm",
    );
    assert_refused(
        swarm.lab.host(2),
        &["node", "ls"],
        "This node is not a swarm manager. Worker nodes can't be used",
    );
    assert_refused(
        host,
        &[
            "service",
            "create",
            "--name",
            "x",
            "--network",
            "nope",
            &image,
        ],
        "network nope not found",
    );
    swarm.create_web(1).unwrap();
    let create = ["service", "create", "--name"];
    let with = |more: &[&str]| {
        let words: Vec<_> = create.iter().chain(more).copied().collect();
        refusal(host, &words)
    };
    let clash = with(&["web", &image]);
    assert!(
        clash.contains("name conflicts with an existing object: service web already exists"),
        "{clash}"
    );
    let taken = with(&["x", "--publish", "8080:80", &image]);
    assert!(
        taken.contains("port '8080' is already in use by service 'web'"),
        "{taken}"
    );
    assert_refused(
        host,
        &["network", "create", "--driver", "overlay", "app"],
        "network with name app already exists",
    );
    assert_refused(host, &["service", "rm", "nope"], "service nope not found");
    assert_refused(
        host,
        &["service", "create", "--name", "x", "--secret", "s", &image],
        "secret not found: s",
    );
    let listed = host.swarm(&["service", "ls", "--quiet"]).unwrap();
    assert_eq!(listed.lines().count(), 1, "only web is there: {listed}");
    unreachable_registry(&swarm);
    bad_token(&mut swarm);
}

fn unreachable_registry(swarm: &Swarm) {
    let host = swarm.manager();
    let image = format!("{}:5999/none:1", swarm.lab.client_ip());
    host.swarm(&["service", "create", "--detach", "--name", "lost", &image])
        .unwrap();
    wait::until("the task to be rejected", CONVERGE_TIMEOUT, || {
        let tasks = host.swarm(&["service", "ps", "--no-trunc", "lost"])?;
        anyhow::ensure!(tasks.contains("Rejected"), "{tasks}");
        Ok(())
    })
    .unwrap();
    host.swarm(&["service", "rm", "lost"]).unwrap();
}

fn bad_token(swarm: &mut Swarm) {
    let address = swarm.manager_address();
    let good = swarm.worker_token().unwrap();
    swarm.lab.host(2).swarm(&["swarm", "leave"]).unwrap();
    let worker = swarm.lab.host(2);
    assert_refused(
        worker,
        &["swarm", "join", "--token", "SWMTKN-nonsense", &address],
        "invalid join token",
    );
    let (trusted, _) = good.rsplit_once('-').unwrap();
    let wrong = format!("{trusted}-0000000000000000000000000");
    assert!(refusal(worker, &["swarm", "join", "--token", &wrong, &address]).contains("token"));
    assert_refused(worker, &["node", "ls"], "This node is not a swarm manager");
    worker
        .swarm(&["swarm", "join", "--token", &good, &address])
        .unwrap();
}

#[test]
fn dockers_client_prints_what_ours_prints() {
    let swarm = Swarm::up(2).unwrap();
    let host = swarm.manager();
    let image = swarm.lab.web_image();
    host.docker(&["network", "create", "--driver", "overlay", "app"])
        .unwrap();
    let create = [
        "--name",
        "web",
        "--replicas",
        "2",
        "--network",
        "app",
        "-p",
        "8080:80",
        "--mount",
        "type=volume,source=data,target=/data",
    ];
    let words: Vec<_> = ["service", "create", "--quiet", "--no-resolve-image"]
        .iter()
        .chain(&create)
        .copied()
        .chain([image.as_str()])
        .collect();
    host.docker(&words).unwrap();
    swarm.until_tasks(2).unwrap();
    swarm.until_served().unwrap();
    for words in [
        &["node", "ls"][..],
        &["service", "ls"],
        &["network", "ls"],
        &[
            "service",
            "ps",
            "--format",
            "{{.Name}} {{.Node}} {{.DesiredState}}",
            "web",
        ],
        &["service", "inspect", "--pretty", "web"],
    ] {
        assert_eq!(
            host.docker(words).unwrap(),
            host.swarm(words).unwrap(),
            "{words:?}"
        );
    }
    shows_what_a_container_does(host);
    host.docker(&["service", "scale", "--detach", "web=1"])
        .unwrap();
    swarm.until_tasks(1).unwrap();
    host.docker(&["service", "rm", "web"]).unwrap();
    swarm.until_tasks(0).unwrap();
    wait::until("the network to be free", CONVERGE_TIMEOUT, || {
        host.docker(&["network", "rm", "app"])
    })
    .unwrap();
}

/// Docker's client shows the processes of the task on this host, what they use, and where their
/// volume is.
#[track_caller]
fn shows_what_a_container_does(host: &Host) {
    let id = host.docker(&["ps", "--quiet"]).unwrap();
    let id = id.trim();
    let processes = host.docker(&["top", id, "-o", "pid,args"]).unwrap();
    assert!(
        processes.contains("httpd -f") && !processes.contains("swarm-agent"),
        "{processes}"
    );
    let source = host.docker(&["inspect", "--format", "{{(index .Mounts 0).Source}}", id]);
    let volume = host.docker(&["volume", "inspect", "--format", "{{.Mountpoint}}", "data"]);
    assert_eq!(source.unwrap(), volume.unwrap());
    host.docker(&["exec", id, "wget", "-q", "-O", "/dev/null", "http://web"])
        .unwrap();
    let format = "{{.MemUsage}} {{.NetIO}} {{.PIDs}}";
    let usage = host.docker(&["stats", "--no-stream", "--format", format, id]);
    let usage = usage.unwrap();
    // 1.2MiB / 23.5GiB 1.5kB / 900B 2
    let numbers = usage.split_whitespace().filter(|word| *word != "/");
    let numbers: Vec<&str> = numbers.collect();
    assert_eq!(numbers.len(), 5, "{usage}");
    assert!(
        !numbers.iter().any(|number| number.starts_with('0')),
        "{usage}"
    );
}

#[test]
fn service_logs_prints_the_output_of_every_task() {
    let swarm = Swarm::up(2).unwrap();
    swarm.create_web(2).unwrap();
    let host = swarm.manager();
    wait::until("both tasks' first lines", CONVERGE_TIMEOUT, || {
        let logs = host.swarm(&["service", "logs", "web"])?;
        anyhow::ensure!(logs.matches("serves port 80").count() == 2, "{logs}");
        Ok(())
    })
    .unwrap();
}

/// A client's connection, as the operator sees it on the host that the client connects to.
fn see_a_connection(swarm: &Swarm) {
    let host = swarm.manager();
    let server = SocketAddr::from((host.ip(), PUBLISHED));
    let client = swarm.lab.client();
    let connection = client.run(|| Ok(TcpStream::connect(server)?)).unwrap();
    let client = connection.local_addr().unwrap().to_string();
    wait::until("the connection", CONVERGE_TIMEOUT, || {
        let flows = host.datapath(&["flows", "--service", "web"])?;
        let line = flows.lines().find(|line| line.contains(&client));
        let words: Vec<&str> = line.context("not listed")?.split_whitespace().collect();
        // By whom it is served depends on the hash.
        anyhow::ensure!(
            words[..4] == ["tcp", &client, &server.to_string(), "web"],
            "{words:?}"
        );
        anyhow::ensure!(
            words[4].ends_with(":80") && words[5].starts_with("web.") && words[6] == "open",
            "{words:?}"
        );
        Ok(())
    })
    .unwrap();
    let all = host.swarm(&["flows", "--service", "web"]).unwrap();
    let mut lines = all.lines();
    assert!(
        lines.any(|line| line.starts_with(host.name()) && line.contains(&client)),
        "{all}"
    );
    let top = host.swarm(&["top", "--readings", "1"]).unwrap();
    let mut rows = top
        .lines()
        .map(|row| row.split_whitespace().collect::<Vec<_>>());
    // Also if another node serves it, it is one connection.
    assert!(
        rows.any(|words| words[..3] == ["web", "ingress", "1"]),
        "{top}"
    );
    let unknown = host.datapath(&["flows", "--service", "nosuch"]);
    let unknown = format!("{:#}", unknown.unwrap_err());
    assert!(unknown.contains("no service nosuch"), "{unknown}");
    let top = host.datapath(&["top", "--readings", "1"]).unwrap();
    let mut rows = top
        .lines()
        .map(|row| row.split_whitespace().collect::<Vec<_>>());
    let is_open = rows.any(|words| words[..2] == ["web", "ingress"] && words[2] != "0");
    assert!(is_open, "{top}");
}

/// What the programs do with a client's request, as the operator sees it on the host that the
/// client connects to.
fn trace_a_request(swarm: &Swarm) {
    let host = swarm.manager();
    let client = swarm.lab.client_ip().to_string();
    let mut trace = host.datapath_command("trace");
    trace.args(["--from", &client, "--to", "web"]);
    let mut trace = trace.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(trace.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "tracing packets:");
    swarm.page_from_outside(1).unwrap();
    let request = format!("> {}:{PUBLISHED}", host.ip());
    let wanted = |line: &String| line.contains(&request) && line.contains("published port");
    // Its output stays open: a trace without a reader ends with an error.
    let line = lines.by_ref().map(Result::unwrap).find(wanted).unwrap();
    assert!(line.contains("tc_underlay_ingress: tcp "), "{line}");
    assert!(line.contains("; went on as "), "{line}");
    let pid = Pid::from_raw(i32::try_from(trace.id()).unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    assert!(trace.wait().unwrap().success());
}

/// The packets of a client's request, as tcpdump reads them.
fn capture_a_request(swarm: &Swarm) {
    let host = swarm.manager();
    let (client, file) = (
        swarm.lab.client_ip().to_string(),
        swarm.lab.directory().join("capture.pcapng"),
    );
    let mut capture = host.datapath_command("capture");
    capture.args(["--from", &client, "--write"]).arg(&file);
    let mut capture = capture.spawn().unwrap();
    wait::until("the capture", CONVERGE_TIMEOUT, || {
        swarm.page_from_outside(1)?;
        let mut tcpdump = host.netns().command("tcpdump");
        let seen = run(tcpdump.arg("-nr").arg(&file))?;
        // As it came from the client, and as it went on to the task or its node.
        let came = format!("IP {client}.");
        let asked = format!("> {}.{PUBLISHED}: Flags [S]", host.ip());
        let is_whole = |line: &&str| line.contains(&came) && line.contains(&asked);
        anyhow::ensure!(seen.lines().any(|line| is_whole(&line)), "{seen}");
        Ok(())
    })
    .unwrap();
    let pid = Pid::from_raw(i32::try_from(capture.id()).unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    assert!(capture.wait().unwrap().success());
}

/// A packet from an unknown peer, as the operator sees it.
fn watch_a_drop(swarm: &Swarm) {
    let host = swarm.manager();
    let mut watch = host.datapath_command("watch");
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "dropped packets:");
    let data_path = SocketAddr::from((host.ip(), 4789));
    let send = || Ok(UdpSocket::bind("0.0.0.0:0")?.send_to(&[0; 60], data_path)?);
    swarm.lab.client().run(send).unwrap();
    let is_drop = |line: &String| line.contains("vxlan from an unknown node");
    let drop = lines.by_ref().map(Result::unwrap).find(is_drop).unwrap();
    assert!(drop.contains(&format!("{data_path} protocol 17")), "{drop}");
    let pid = Pid::from_raw(i32::try_from(watch.id()).unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    assert!(watch.wait().unwrap().success());
    let drops = host.datapath(&["drops"]).unwrap();
    let of_unknown_peer = drops.split_once("packets: vxlan from an unknown node\n");
    let (_, explained) = of_unknown_peer.expect(&drops);
    assert!(
        explained.contains(&format!("> {data_path}, tc_underlay_ingress on eth0\n")),
        "{drops}"
    );
}

#[test]
fn an_operator_sees_what_the_data_path_drops_and_the_agent_repairs_its_maps() {
    let swarm = Swarm::up(2).unwrap();
    swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    for host in swarm.lab.hosts() {
        host.datapath(&["verify"]).unwrap();
        let counters = host.datapath(&["counters"]).unwrap();
        assert!(counters.contains("tc_underlay_ingress"), "{counters}");
    }
    see_a_connection(&swarm);
    trace_a_request(&swarm);
    capture_a_request(&swarm);
    watch_a_drop(&swarm);
    let host = swarm.manager();
    let pin = host.bpffs().join(PIN_DIRECTORY).join(names::PUBLISHED);
    let map = MapData::from_pin(&pin).unwrap();
    let map = Map::from_map_data(map).unwrap();
    let mut ports: HashMap<_, PublishedKey, PublishedValue> = map.try_into().unwrap();
    let keys: Vec<_> = ports.keys().map(Result::unwrap).collect();
    for key in &keys {
        ports.remove(key).unwrap();
    }
    wait::until("the published port", CONVERGE_TIMEOUT, || {
        let found: Vec<_> = ports.keys().collect::<Result<_, _>>()?;
        anyhow::ensure!(found == keys, "{found:?}");
        Ok(())
    })
    .unwrap();
    swarm.page_from_outside(1).unwrap();
    let log = std::fs::read_to_string(host.log()).unwrap();
    assert!(log.contains("missing published"), "{log}");
}

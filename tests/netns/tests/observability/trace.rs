//! `swarm-agent datapath trace`.

use std::{
    fs,
    io::Write as _,
    net::{Ipv4Addr, SocketAddr, TcpStream},
};

use anyhow::Context as _;
use aya::maps::{Array, Map, MapData};
use swarm_abi::{
    layout::PIN_DIRECTORY,
    maps::{Traced, names},
};
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::offload,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, page};

use super::{Running, web};

#[test]
fn a_trace_explains_decisions_and_keeps_to_its_program_and_network() {
    let swarm = Swarm::up(2).unwrap();
    let (tasks, _) = web(&swarm);
    let per_packet = ["--network=app", "--label=swarm.traffic.translate=packet"];
    swarm.create("db", 1, &per_packet).unwrap();
    let vip = wait::until("the service to respond", CONVERGE_TIMEOUT, || {
        let vip = SocketAddr::from((*tasks[0].resolve("db")?.first().context("no VIP")?, 80));
        tasks[0].netns().run(|| page(vip)).map(|_| vip)
    })
    .unwrap();
    let mut earlier = tasks[0]
        .netns()
        .run(|| Ok(TcpStream::connect(vip)?))
        .unwrap();
    let flags = ["--explain", "--network=app", "--program=tc_task_ingress"];
    let trace = Running::datapath(&swarm, "trace", &flags);
    swarm.page_from_outside(1).unwrap();
    tasks[0].netns().run(|| page(vip)).unwrap();
    let text = trace.until(&[
        "table selects backend",
        "a new flow begins",
        "the flow is established\n",
    ]);
    assert!(
        ["tc_underlay", "10.255.", "#"]
            .iter()
            .all(|part| !text.contains(part)),
        "{text}"
    );
    let second = swarm.manager().datapath(&["trace"]).unwrap_err();
    assert!(format!("{second:#}").contains("end it first"), "{second:#}");
    drop(trace);

    let trace = Running::datapath(&swarm, "trace", &["--explain", "--program=connect4"]);
    let own = SocketAddr::from((Ipv4Addr::LOCALHOST, PUBLISHED));
    swarm.manager().netns().run(|| page(own)).unwrap();
    trace.until(&[&format!("> {own}: "), ":80 web.", "table selects backend"]);
    // The programs were replaced since this connection began.
    earlier.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    earlier.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    assert!(
        std::io::read_to_string(earlier)
            .unwrap()
            .starts_with("HTTP/")
    );
}

#[test]
fn the_agent_ends_the_reports_for_a_trace_that_was_killed_and_the_manager_logs_refusals() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let pin = host.bpffs().join(PIN_DIRECTORY).join(names::TRACED);
    let map = Map::from_map_data(MapData::from_pin(pin).unwrap()).unwrap();
    let traced: Array<_, Traced> = map.try_into().unwrap();
    let is_on = || traced.get(&0, 0).unwrap().wanted != 0;
    let trace = Running::datapath(&swarm, "trace", &[]);
    wait::until_true("the trace to begin", CONVERGE_TIMEOUT, is_on).unwrap();
    drop(trace);

    let image = swarm.lab.web_image();
    let own_port = ["service", "create", "--publish=2377:80", &image];
    host.swarm(&own_port).unwrap_err();
    let log = fs::read_to_string(host.state_dir().join("manager.log")).unwrap();
    let mut refusals = log.lines().filter(|line| line.contains("is refused"));
    assert!(refusals.any(|line| line.contains("2377")), "{log}");

    wait::until_true("the reports to end", 2 * CONVERGE_TIMEOUT, || !is_on()).unwrap();
}

#[test]
fn the_program_in_the_driver_forwards_and_reports_when_a_trace_names_it() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.shorten_frames().unwrap();
    // A veth hands over packets with partial checksums, which no wire does.
    for end in [&lab.client(), lab.host(2).netns()] {
        offload(end, "eth0", "tx off").unwrap();
    }
    lab.host_mut(1).add_option("--ingress-hook=xdp");
    let swarm = Swarm::on(lab).unwrap();
    let publish = format!("--publish={PUBLISHED}:80");
    swarm
        .create("web", 1, &[&publish, "--constraint=node.hostname==host2"])
        .unwrap();
    swarm.until_served().unwrap();
    let from = format!("--from={}", swarm.lab.client_ip());
    let trace = Running::datapath(
        &swarm,
        "trace",
        &["--explain", "--program=xdp_underlay_ingress", &from],
    );
    swarm.page_from_outside(1).unwrap();
    trace.until(&[
        "xdp_underlay_ingress: tcp",
        "a new flow begins",
        "went on as udp",
    ]);
}

//! Flows, top, drops and verify: on one node, and through a manager for all nodes.

use std::net::{SocketAddr, TcpStream, UdpSocket};

use anyhow::Context as _;
use aya::maps::{HashMap, Map, MapData};
use serde_json::Value;
use swarm_abi::{
    layout::PIN_DIRECTORY,
    maps::{PublishedKey, PublishedValue, names},
};
use swarm_testkit::{lab::Host, netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, page};

use super::{Running, json_rows, web};

/// The rows of a command of `swarm-manager`.
fn of_cluster(manager: &Host, words: &[&str]) -> Vec<Value> {
    json_rows(
        &manager
            .swarm(&[words, &["--format=json"]].concat())
            .unwrap(),
    )
}

/// The rows of a command of `swarm-agent datapath`.
fn of_node(host: &Host, words: &[&str]) -> Vec<Value> {
    json_rows(
        &host
            .datapath(&[words, &["--format=json"]].concat())
            .unwrap(),
    )
}

/// Host 2 is a follower, so its calls are forwarded to the leader. Host 3 is a worker.
#[test]
fn a_follower_gets_the_drops_and_the_repairs_of_a_worker() {
    let mut swarm = Swarm::up_with(3, 2).unwrap();
    web(&swarm);
    let (follower, worker) = (swarm.lab.host(2), swarm.lab.host(3));
    let vxlan = SocketAddr::from((worker.ip(), 4789));
    let send = || Ok(UdpSocket::bind("0.0.0.0:0")?.send_to(&[0; 60], vxlan)?);
    let is_it = |row: &Value| row["Reason"] == "UnknownPeer";
    // The drop counters are sums since the node joined.
    let earlier = of_node(worker, &["drops"]).into_iter().find(is_it);
    let earlier = earlier.map_or(0, |row| row["Packets"].as_u64().unwrap());
    swarm.lab.client().run(send).unwrap();
    let remote = wait::until("the drop", CONVERGE_TIMEOUT, || {
        let rows = of_cluster(follower, &["drops", "--node=host3"]);
        let row = rows.into_iter().find(is_it);
        row.filter(|row| row["Packets"] != earlier)
            .context("not listed")
    })
    .unwrap();
    assert_eq!(remote["Node"], "host3");
    let local = of_node(worker, &["drops"]).into_iter().find(is_it).unwrap();
    for row in [remote, local] {
        assert_eq!(row["Packets"], earlier + 1);
        assert_eq!(row["Destination"], vxlan.to_string());
        assert_eq!(row["Interface"], "eth0");
    }

    let pin = worker.bpffs().join(PIN_DIRECTORY).join(names::PUBLISHED);
    let map = Map::from_map_data(MapData::from_pin(pin).unwrap()).unwrap();
    let mut ports: HashMap<_, PublishedKey, PublishedValue> = map.try_into().unwrap();
    let port = ports.keys().next().unwrap().unwrap();
    ports.remove(&port).unwrap();
    let template =
        "--format={{.Node}} {{.Differing}}{{range .Differences}} {{.Kind}} {{.Map}}{{end}}";
    let verified = follower.swarm(&["verify", template]).unwrap();
    assert_eq!(verified, "host1 0\nhost2 0\nhost3 1 missing published\n");
    let again = &of_node(worker, &["verify"])[0];
    assert!(
        again["Differing"] == 0 && again["RepairedTotal"] == 1,
        "{again}"
    );

    swarm.lab.host_mut(3).kill_agent().unwrap();
    let failed = swarm.lab.host(2).swarm(&["verify", "--node=host1,host3"]);
    let failed = format!("{:#}", failed.unwrap_err());
    assert!(
        failed.contains("node host3: its agent is not connected"),
        "{failed}"
    );
}

#[test]
fn a_node_prints_json_and_the_names_of_services() {
    let swarm = Swarm::up(1).unwrap();
    let (tasks, vip) = web(&swarm);
    let connect = || Ok(TcpStream::connect(vip)?);
    let stream = tasks[0].netns().run(connect).unwrap();
    let client = stream.local_addr().unwrap().to_string();
    let host = swarm.manager();
    let flows = of_node(host, &["flows", "--service=web"]);
    let is_it = |row: &&Value| row["Client"].as_str().unwrap().starts_with(&client);
    let flow = flows.iter().find(is_it).unwrap();
    assert_eq!(flow["AsksFor"], format!("{vip} web"));
    assert_eq!(flow["State"], "open");
    let top = of_node(host, &["top", "--readings=1"]);
    let is_it =
        |row: &Value| row["Service"] == "web" && row["Network"] == "app" && row["Open"] == 1;
    assert!(top.iter().any(is_it), "{top:?}");
    let counters = host.datapath(&["counters"]).unwrap();
    let is_named = |line: &str| line.starts_with("web ") && line.ends_with(" app");
    assert!(counters.lines().any(is_named), "{counters}");
    assert!(host.datapath(&["show"]).unwrap().contains(" web on app\n"));
}

#[test]
fn a_manager_lists_the_flows_of_a_node_whose_table_is_full() {
    let swarm = Swarm::up(2).unwrap();
    let (tasks, vip) = web(&swarm);
    // Twice as many flows as the table of unconfirmed entries holds.
    let flood = || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        for port in 1..=u16::MAX {
            socket.send_to(b"x", (vip.ip(), port))?;
        }
        Ok(())
    };
    tasks[1].netns().run(flood).unwrap();
    let words = [
        "flows",
        "--node=host2",
        "--service=web",
        "--format={{.Protocol}}",
    ];
    let flows = swarm.manager().swarm(&words).unwrap();
    let count = flows.lines().filter(|line| *line == "udp").count();
    assert!(count > 20_000, "{count}");
}

#[test]
fn top_shows_which_task_is_slow_to_accept() {
    let swarm = Swarm::up(2).unwrap();
    let (tasks, vip) = web(&swarm);
    // The first SYN is lost, and repeated after a second. It would leave a task that is not the only one.
    let only = swarm.start("slow", 2, "--network=app").unwrap();
    let rules = "add table ip slow; add chain ip slow in { type filter hook input priority 0; }; \
                 add rule ip slow in tcp flags == syn limit rate 1/minute burst 1 packets drop";
    let top = Running::start(
        &swarm,
        swarm.manager().swarm_command().args(["top", "--tasks"]),
    );
    top.until(&["HANDSHAKE"]);
    run(only.netns().command("nft").arg(rules)).unwrap();
    let slowest = |task: &Task| -> anyhow::Result<f64> {
        let (text, address) = (top.until(&[]), format!(" {} ", task.on_app()?.address));
        let rows = text
            .lines()
            .filter(|row| row.contains(&address) && row.contains("_ "));
        let means = rows.filter_map(|row| {
            let words: Vec<_> = row.split_whitespace().collect();
            words.get(10)?.strip_suffix("ms")?.parse().ok()
        });
        means.reduce(f64::max).context(text.clone())
    };
    let mut reached = std::collections::BTreeSet::new();
    while reached.len() < 2 {
        reached.insert(tasks[0].netns().run(|| page(vip)).unwrap().hostname);
    }
    let served = || {
        let vip = *tasks[0].resolve("slow")?.first().context("no VIP")?;
        tasks[0].netns().run(|| page((vip, 80).into()))
    };
    wait::until("the slow task", CONVERGE_TIMEOUT, served).unwrap();
    let [quick, slow] = [&tasks[1], &only]
        .map(|task| wait::until("a row", CONVERGE_TIMEOUT, || slowest(task)).unwrap());
    assert!(quick < 20.0 && slow > 20.0, "{}", top.until(&[]));
}

#[test]
fn followed_flows_show_a_connection_that_begins_later() {
    let swarm = Swarm::up(1).unwrap();
    let (tasks, vip) = web(&swarm);
    let mut of_all = swarm.manager().swarm_command();
    of_all.arg("flows");
    for mut command in [swarm.manager().datapath_command("flows"), of_all] {
        let flows = Running::start(&swarm, command.args(["--follow", "--service=web"]));
        flows.until(&["PROTOCOL"]);
        let stream = tasks[0]
            .netns()
            .run(|| Ok(TcpStream::connect(vip)?))
            .unwrap();
        flows.until(&[&stream.local_addr().unwrap().to_string()]);
    }
}

//! Network and IPAM plugins that fail, hang or go away, and agents that crash in between.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, Mutex},
    thread,
    time::Instant,
};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::{
    lab::{self, Host},
    plugin::{Call, MockPlugin, Reply},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use super::{assert_refused, docker, lab, prints, run};

/// A plugin of both kinds that makes no interfaces. Its state outlives its socket.
#[derive(Clone, Default)]
struct Mock(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// What it holds, such as `pool` or `10.5.0.1`.
    held: BTreeSet<String>,
    /// A method, and what it replies to that. It acts on the call unless that is an error.
    fault: Option<(&'static str, Reply)>,
}

impl State {
    fn reply(&mut self, call: &Call) -> Reply {
        let method = call.method.split_once('.').unwrap().1;
        let fault = self.fault.clone().filter(|it| it.0 == method);
        match fault.map(|it| it.1) {
            Some(error @ Reply::Status(..)) => error,
            other => {
                let reply = self.act(method, &call.body);
                other.unwrap_or(Reply::Json(reply))
            }
        }
    }

    fn act(&mut self, method: &str, body: &Value) -> Value {
        let text = |member: &str| body[member].as_str().unwrap_or_default().to_owned();
        let (network, endpoint) = (text("NetworkID"), text("EndpointID"));
        let mut addresses = (1..99).map(|host| format!("10.5.0.{host}"));
        let free = addresses.find(|it| !self.held.contains(it)).unwrap();
        let item = match method {
            "RequestPool" | "ReleasePool" => "pool".to_owned(),
            "RequestAddress" => free.clone(),
            "ReleaseAddress" => text("Address"),
            "CreateNetwork" | "DeleteNetwork" => format!("network {network}"),
            "CreateEndpoint" | "DeleteEndpoint" => format!("endpoint {endpoint}"),
            "Join" | "Leave" => format!("join {endpoint}"),
            "GetCapabilities" => return json!({"Scope": "local"}),
            _ => return json!({}),
        };
        if ["Release", "Delete", "Leave"]
            .iter()
            .any(|it| method.starts_with(it))
        {
            self.held.remove(&item);
        } else {
            self.held.insert(item);
        }
        json!({"PoolID": "p", "Pool": "10.5.0.0/24", "Address": format!("{free}/24")})
    }
}

impl Mock {
    fn serve(&self, host: &Host) -> MockPlugin {
        let (this, kinds) = (self.clone(), ["NetworkDriver", "IpamDriver"]);
        let reply = move |call: &Call| this.0.lock().unwrap().reply(call);
        MockPlugin::serve(&host.plugin_dir().join("mock.sock"), &kinds, reply)
    }

    fn fail(&self, method: &'static str, reply: Reply) {
        self.0.lock().unwrap().fault = Some((method, reply));
    }

    fn recover(&self) {
        self.0.lock().unwrap().fault = None;
    }

    #[track_caller]
    fn until_holds(&self, count: usize) {
        wait::until("the plugin's state", CONVERGE_TIMEOUT, || {
            let held = self.0.lock().unwrap().held.clone();
            ensure!(held.len() == count, "{held:?}");
            Ok(())
        })
        .unwrap();
    }
}

const CREATE: &str = "network create -d mock --ipam-driver mock net";
/// What a plugin holds for a network: it, its pool and its gateway. An endpoint adds as much.
const NETWORK: usize = 3;
const WITH_ENDPOINT: usize = 6;

fn refusal() -> Reply {
    Reply::Status(500, json!({"Err": "no way"}).to_string())
}

#[test]
fn a_failed_step_is_undone_and_a_plugin_that_hangs_blocks_nothing_else() {
    let lab = lab(1);
    let (host, image, mock) = (lab.host(1), lab.web_image(), Mock::default());
    let plugin = mock.serve(host);
    let nonsense = Reply::Json(json!({"PoolID": "p", "Pool": "large"}));
    for (method, reply, reason) in [
        ("RequestPool", nonsense, "Pool cannot be \"large\""),
        (
            "RequestAddress",
            refusal(),
            "plugin mock: IpamDriver.RequestAddress: no way",
        ),
        (
            "CreateNetwork",
            Reply::Close,
            "CreateNetwork: the connection broke",
        ),
    ] {
        mock.fail(method, reply);
        assert_refused(host, CREATE, reason);
        mock.until_holds(0);
    }
    mock.recover();
    run(host, CREATE);
    run(host, &format!("create --name web --network net {image}"));
    let missing = Reply::Json(json!({"InterfaceName": {"SrcName": "nonesuch"}}));
    let uplink = Reply::Json(json!({"InterfaceName": {"SrcName": "eth0"}}));
    let changed = Reply::Json(json!({"Interface": {"Address": "10.5.0.77/24"}}));
    for (method, reply, reason) in [
        ("CreateEndpoint", changed, "Address is 10.5.0.2/24, not"),
        ("Join", refusal(), "NetworkDriver.Join: no way"),
        ("Join", missing, "the host has no interface nonesuch"),
        ("Join", uplink, "the host uses its interface eth0"),
    ] {
        mock.fail(method, reply);
        assert_refused(host, "start web", reason);
        mock.until_holds(NETWORK);
    }

    mock.fail("Join", Reply::Hang);
    thread::scope(|scope| {
        let start = scope.spawn(|| assert_refused(host, "start web", "was stopped while"));
        mock.until_holds(WITH_ENDPOINT);
        mock.recover();
        run(host, "network create other");
        run(
            host,
            &format!("run --rm --network net --entrypoint true {image}"),
        );
        run(host, "rm -f web");
        start.join().unwrap();
    });
    drop(plugin);
    assert_refused(
        host,
        &format!("run --rm --network net {image}"),
        "plugin \"mock\" not found",
    );
    let _plugin = mock.serve(host);
    mock.until_holds(NETWORK);
}

#[test]
fn what_a_crash_leaves_is_released_when_the_plugin_is_back() {
    let mut lab = lab(1);
    let (image, mock) = (lab.web_image(), Mock::default());
    lab.host_mut(1).add_option("--orphaned-call-timeout=5");
    let mut plugin = mock.serve(lab.host(1));
    let start = format!("run -d --network net {image}");
    let running = NETWORK + NETWORK;
    for (method, line, during, after) in [
        ("CreateNetwork", CREATE, NETWORK, 0),
        ("CreateEndpoint", start.as_str(), running + 2, running),
        ("Leave", "rm -f kept", running - 1, NETWORK),
    ] {
        if method == "CreateEndpoint" {
            run(lab.host(1), CREATE);
            run(
                lab.host(1),
                &format!("run -d --name kept --network net {image}"),
            );
        }
        mock.fail(method, Reply::Hang);
        let mut client = lab.host(1).docker_command();
        let mut client = client.args(line.split(' ')).spawn().unwrap();
        mock.until_holds(during);
        lab.host_mut(1).kill_agent().unwrap();
        client.wait().unwrap();
        drop(plugin);
        mock.recover();
        let crashed = Instant::now();
        lab.host_mut(1).spawn_agent().unwrap();
        plugin = mock.serve(lab.host(1));
        mock.until_holds(after);
        // The release has not overtaken a slow request.
        assert!(method == "Leave" || crashed.elapsed().as_secs() >= 5);
    }
    run(lab.host(1), "network rm net");
    mock.until_holds(0);
}

#[test]
fn a_managed_plugin_stays_while_a_network_uses_it() {
    let lab = lab(1);
    let (host, mock) = (lab.host(1), Mock::default());
    let _plugin = mock.serve(host);
    let directory = lab.directory().join("plugin");
    lab::busybox(&directory.join("rootfs")).unwrap();
    // Its socket is the mock's, which the agent reaches through a link.
    let socket = host.plugin_dir().join("mock.sock");
    let link = format!(
        "busybox ln -sf {} /run/docker/plugins/net.sock",
        socket.display()
    );
    let types = ["docker.networkdriver/1.0", "docker.ipamdriver/1.0"];
    let config = json!({
        "entrypoint": ["/bin/sh", "-c", format!("trap exit TERM; {link}; sleep 999 & wait")],
        "interface": {"socket": "net.sock", "types": types},
    });
    fs::write(directory.join("config.json"), config.to_string()).unwrap();
    run(
        host,
        &format!("plugin create managed {}", directory.display()),
    );
    assert_refused(host, "network create -d managed net", "found but disabled");
    run(host, "plugin enable managed");
    for flags in ["-d managed", "--ipam-driver managed:latest"] {
        run(host, &format!("network create {flags} net"));
        assert_refused(
            host,
            "plugin disable managed",
            "in use by these networks: net",
        );
        prints(host, "network inspect net", &["\"Driver\": \"managed"]);
        run(host, "network rm net");
        mock.until_holds(0);
    }
    docker(host, "plugin disable managed").unwrap();
}

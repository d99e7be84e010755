//! An IPAM plugin on three managers, with a mock: faults, and an election during a call.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, mpsc},
};

use anyhow::ensure;
use serde_json::json;
use swarm_testkit::{
    plugin::{Call, MockPlugin, Reply},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::{
    cluster::leader_failures::{MANAGERS, leader, other_than},
    refusal,
};

const APP: &str = "10.9.0.0/24";
/// The pool in which a request for any address hangs.
const STUCK: &str = "10.9.1.0/24";

/// The state that the mocks of all hosts share. A pool's identifier is its subnet.
#[derive(Default)]
struct Ledger {
    /// Pools and addresses.
    allocated: BTreeSet<String>,
    /// Delays the next reply with an address of [`APP`]: gets the host's number, and then waits.
    gate: Option<(mpsc::Sender<usize>, mpsc::Receiver<()>)>,
}

fn serve(shared: &Mutex<Ledger>, host: usize, call: &Call) -> Reply {
    let text = |name: &str| call.body[name].as_str().unwrap_or_default().to_owned();
    let (pool, mut address) = (text("PoolID"), text("Address"));
    let mut ledger = shared.lock().unwrap();
    let reply = match call.method.trim_start_matches("IpamDriver.") {
        "GetDefaultAddressSpaces" => json!({"GlobalDefaultAddressSpace": "global"}),
        "RequestPool" if ledger.allocated.insert(text("Pool")) => {
            json!({"PoolID": text("Pool"), "Pool": text("Pool")})
        }
        "RequestAddress" if address.is_empty() && pool == STUCK => return Reply::Hang,
        "RequestAddress" if address.is_empty() => {
            let mut all = (1..255).map(|last| format!("10.9.0.{last}"));
            address = all.find(|it| ledger.allocated.insert(it.clone())).unwrap();
            let gate = ledger.gate.take();
            drop(ledger);
            if let Some((arrived, released)) = gate {
                arrived.send(host).unwrap();
                released.recv().unwrap();
            }
            json!({"Address": format!("{address}/24")})
        }
        "RequestAddress" if ledger.allocated.insert(address.clone()) => {
            json!({"Address": format!("{address}/24")})
        }
        "ReleaseAddress" if ledger.allocated.remove(&address) => json!({}),
        "ReleasePool" if ledger.allocated.remove(&pool) => json!({}),
        _ => json!({"Error": "that is taken"}),
    };
    Reply::Json(reply)
}

/// Waits until these are all that the plugin has allocated of [`APP`].
fn until_allocated(ledger: &Mutex<Ledger>, expected: &[&str]) {
    wait::until("the plugin's allocations", CONVERGE_TIMEOUT, || {
        let mut all = ledger.lock().unwrap().allocated.clone();
        all.retain(|it| it.starts_with("10.9.0."));
        ensure!(all.iter().eq(expected), "{all:?}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_hanging_ipam_plugin_blocks_only_its_tasks_and_an_election_leaks_no_address() {
    let swarm = Swarm::up_with_defaults(3, 3).unwrap();
    let ledger = Arc::new(Mutex::new(Ledger::default()));
    let _mocks = MANAGERS.map(|host| {
        let (socket, ledger) = (swarm.lab.host(host).plugin_dir(), Arc::clone(&ledger));
        let script = move |call: &Call| serve(&ledger, host, call);
        MockPlugin::serve(&socket.join("pools.sock"), &["IpamDriver"], script)
    });
    let create = "network create --driver=overlay --ipam-driver=pools";
    let flags = format!("--subnet={STUCK} --gateway=10.9.1.1");
    swarm.run(&format!("{create} {flags} stuck")).unwrap();
    swarm.run(&format!("{create} --subnet={APP} app")).unwrap();
    let line = format!("{create} --subnet={APP} twin");
    let refused = refusal(swarm.manager(), &line.split(' ').collect::<Vec<_>>());
    let reason = "plugin pools: IpamDriver.RequestPool: that is taken";
    assert!(refused.contains(reason), "{refused}");
    assert!(!swarm.run("network ls").unwrap().contains("twin"));

    let image = swarm.lab.web_image();
    let line = format!("service create --detach --name=waits --network=stuck {image}");
    swarm.run(&line).unwrap();
    // The tasks stay away from the host that is cut off, where they could be replaced.
    let follower = other_than(leader(&swarm, None));
    let pin = format!("--constraint=node.hostname==host{follower}");
    let flags = ["--network=app", "--stop-grace-period=0s", &pin];
    let task = swarm.create("web", 1, &flags).unwrap().remove(0);
    assert_eq!(task.address("10.9.0.").unwrap().to_string(), "10.9.0.3");
    assert_eq!(task.resolve("web").unwrap()[0].to_string(), "10.9.0.2");
    let waits = swarm.run("service ps --no-trunc waits").unwrap();
    let is_named = waits.contains("network stuck: ") && waits.contains("plugin pools");
    assert!(is_named, "{waits}");

    // The leader is given 10.9.0.4 when it can no longer store it.
    let ((arrived, has_arrived), (release, released)) = (mpsc::channel(), mpsc::channel());
    ledger.lock().unwrap().gate = Some((arrived, released));
    swarm.run("service scale --detach web=2").unwrap();
    let old = has_arrived.recv_timeout(CONVERGE_TIMEOUT).unwrap();
    let others: Vec<usize> = MANAGERS.into_iter().filter(|it| *it != old).collect();
    swarm.lab.partition(&[old], &others).unwrap();
    release.send(()).unwrap();
    leader(&swarm, Some(old));
    let mut expected = vec![
        APP, "10.9.0.1", "10.9.0.2", "10.9.0.3", "10.9.0.4", "10.9.0.5",
    ];
    until_allocated(&ledger, &expected);
    swarm.lab.heal().unwrap();
    expected.remove(4);
    until_allocated(&ledger, &expected);

    let host = swarm.lab.host(other_than(old));
    for words in [["service", "rm", "web"], ["network", "rm", "app"]] {
        wait::until("the removal", CONVERGE_TIMEOUT, || host.swarm(&words)).unwrap();
    }
    until_allocated(&ledger, &[]);
}

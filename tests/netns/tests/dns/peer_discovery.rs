//! Software that finds its peers by name before it listens.

use std::{collections::BTreeSet, net::SocketAddr};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::{
    http,
    lab::{Lab, Layer, Start, busybox, copy_with_libraries, find_binary, write_script},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const CLIENT_PORT: u16 = 2379;

/// A member fails unless it finds itself at once. It waits for two peers, takes their hostnames for
/// granted, and listens for them on the address of its own hostname only.
const MEMBER: &str = r#"#!/bin/sh
own=$(hostname -i)
members() { nslookup -type=a tasks.etcd | busybox grep '^Address: '; }
members | busybox grep -qxF "Address: $own" || exit 1
until [ "$(members | busybox wc -l)" = 3 ]; do sleep 0.1; done
cluster=$(for host in host1 host2 host3; do echo "etcd-$host=http://etcd-$host:2380"; done)
exec ETCD --name "$(hostname)" --data-dir /data/etcd --initial-cluster "$(echo $cluster | tr ' ' ,)" \
    --listen-peer-urls "http://$own:2380" --initial-advertise-peer-urls "http://$(hostname):2380" \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$(hostname):2379"
"#;

fn push_etcd(lab: &Lab) -> anyhow::Result<()> {
    let etcd = find_binary("etcd")?;
    let root = lab.directory().join("etcd");
    busybox(&root)?;
    copy_with_libraries(&root, vec![etcd.clone()])?;
    write_script(
        &root,
        "bin/member",
        &MEMBER.replace("ETCD", &etcd.to_string_lossy()),
    )?;
    let start = Start {
        command: &["/bin/member"],
        ..Start::default()
    };
    lab.push_to_hub_mirror("etcd", &Layer::of(&root)?, &start)
}

/// A call of etcd's JSON gateway through the routing mesh.
fn call(swarm: &Swarm, path: &str, request: &Value) -> anyhow::Result<Value> {
    let server = SocketAddr::from((swarm.lab.host(2).ip(), CLIENT_PORT));
    let body = request.to_string();
    let send = || http::request("POST", server, path, &[], body.as_bytes());
    let reply = swarm.lab.client().run(send)?;
    ensure!(reply.status == 200, "{}", reply.text());
    Ok(serde_json::from_slice(&reply.body)?)
}

/// Waits until each of three members has returned the value, which takes a quorum.
fn members_with(swarm: &Swarm, key: &str, value: &str) -> BTreeSet<String> {
    let mut members = BTreeSet::new();
    wait::until("three members to read", CONVERGE_TIMEOUT, || {
        let reply = call(swarm, "/v3/kv/range", &json!({"key": key}))?;
        assert_eq!(reply["kvs"][0]["value"], value);
        members.insert(reply["header"]["member_id"].to_string());
        ensure!(members.len() == 3, "only {members:?}");
        Ok(())
    })
    .unwrap();
    members
}

fn put(swarm: &Swarm, key: &str, value: &str) {
    let request = json!({"key": key, "value": value});
    let write = || call(swarm, "/v3/kv/put", &request);
    wait::until("a quorum", CONVERGE_TIMEOUT, write).unwrap();
}

#[test]
fn three_members_of_etcd_form_by_names_and_survive_a_rolling_update() {
    let swarm = Swarm::up(3).unwrap();
    push_etcd(&swarm.lab).unwrap();
    let command = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        swarm.manager().swarm(&words).unwrap()
    };
    command("network create --driver=overlay members");
    command(&format!(
        "service create --quiet --name=etcd --mode=global --network=members --update-monitor=1s \
         --publish={CLIENT_PORT}:{CLIENT_PORT} --hostname=etcd-{{{{.Node.Hostname}}}} \
         --mount=source=etcd,target=/data --restart-condition=none --detach etcd"
    ));
    // Keys and values are in base64.
    put(&swarm, "a2V5", "b25l");
    let members = members_with(&swarm, "a2V5", "b25l");
    let before = swarm.until_tasks(3).unwrap();

    command("service update --quiet --force etcd");
    let after = swarm.until_tasks(3).unwrap();
    assert!(after.iter().all(|task| !before.contains(task)));
    assert_eq!(members_with(&swarm, "a2V5", "b25l"), members);
    put(&swarm, "a2V5", "dHdv");
    assert_eq!(members_with(&swarm, "a2V5", "dHdv"), members);
    let tasks = command("service ps --format={{.CurrentState}} etcd");
    assert_eq!(tasks.lines().count(), 6, "{tasks}");
    assert!(!tasks.contains("Failed"), "{tasks}");
}

//! The matrix under scans, losses and policies, and while its parties and agents come and go.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::wait;
use swarm_tests_netns::{APP, CONVERGE_TIMEOUT, Swarm, Task, api, until_page};

use super::{connect, container, edge, items, listen, matrix, number, retransmitted, talk};

/// Several times the ports that a pair of parties gets edges for.
const SCANNED: u16 = 300;

#[test]
fn the_matrix_shows_scans_losses_and_policies_and_keeps_the_names_of_its_parties() {
    let mut swarm = Swarm::up(2).unwrap();
    let create = "network create -d overlay --attachable --subnet=10.0.0.0/24 app";
    swarm.run(create).unwrap();
    let db = swarm.start("db", 2, "--network=app").unwrap();
    let web = swarm.start("web", 1, "--network=app").unwrap();
    until_page(&web.netns(), (db.address(APP).unwrap(), 80)).unwrap();
    a_scan_leaves_room_for_real_edges(&swarm, &web, &db);
    a_loss_shows_as_retransmissions(&swarm, &web, &db);
    the_next_holder_of_an_address_has_its_own_edge(&swarm, &web);
    a_policy_shows_its_rule(&swarm, &web, &db);

    // A new agent finds the numbers of its predecessor in the maps.
    swarm.lab.host_mut(2).kill_agent().unwrap();
    let partial = api::get(swarm.manager(), "/traffic/matrix").unwrap();
    let mut silent = items(&partial["Failures"]).iter().map(|it| &it["Node"]);
    assert!(silent.any(|it| it == "host2"), "{partial}");
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    matrix(&swarm, "");
    let to = (web.address(APP).unwrap(), 6005);
    let expected = talk(
        "service:db service:web 6005/tcp",
        &db.netns(),
        to,
        &web.netns(),
    );
    swarm.run("service rm db").unwrap();
    swarm.until_tasks(1).unwrap();
    let last = matrix(&swarm, "");
    expected.check(&last).unwrap();
    let removed = json!({"Key": "service:db", "Kind": "service", "Name": "db", "Removed": true});
    assert!(items(&last["Parties"]).contains(&removed), "{last}");
}

fn a_scan_leaves_room_for_real_edges(swarm: &Swarm, web: &Task, db: &Task) {
    let address = db.address(APP).unwrap();
    let scan = || {
        for port in 10_000..10_000 + SCANNED {
            let error = TcpStream::connect_timeout(&(address, port).into(), CONVERGE_TIMEOUT).err();
            ensure!(error.is_some_and(|it| it.kind() == ErrorKind::ConnectionRefused));
        }
        Ok(())
    };
    let before = retransmitted(&web.netns());
    web.netns().run(scan).unwrap();
    let repeated = retransmitted(&web.netns()) - before;
    let real = "service:web service:db 6001/tcp";
    let expected = talk(real, &web.netns(), (address, 6001), &db.netns());
    let all = matrix(swarm, "");
    expected.check(&all).unwrap();
    let is_scanned = |it: &&Value| number(it, "Port") >= 10_000 || it["OtherPorts"] == true;
    let scanned: Vec<_> = items(&all["Edges"]).iter().filter(is_scanned).collect();
    let sum = |member| scanned.iter().map(|it| number(it, member)).sum::<u64>();
    assert_eq!((scanned.len(), sum("Connections")), (17, 0), "{all}");
    let resets = u64::from(SCANNED)..=u64::from(SCANNED) + repeated;
    assert!(resets.contains(&sum("Resets")), "{all}");
}

fn a_loss_shows_as_retransmissions(swarm: &Swarm, web: &Task, db: &Task) {
    let to = SocketAddr::from((db.address(APP).unwrap(), 6002));
    let [mut near, mut far] = connect(&web.netns(), to, &listen(&db.netns(), 6002));
    let before = retransmitted(&web.netns());
    swarm.lab.drop_matching(1, 2, "udp dport 4789").unwrap();
    near.write_all(b"x").unwrap();
    wait::until_true("a retransmission", CONVERGE_TIMEOUT, || {
        retransmitted(&web.netns()) > before
    })
    .unwrap();
    swarm.lab.heal().unwrap();
    far.read_exact(&mut [0]).unwrap();
    drop((near, far));
    wait::until("the retransmissions", CONVERGE_TIMEOUT, || {
        let all = matrix(swarm, "");
        let found = edge(&all, "service:web service:db 6002/tcp")?;
        let counted = number(found, "Retransmissions");
        ensure!(counted >= 1 && number(found, "Connections") == 1, "{found}");
        Ok(())
    })
    .unwrap();
}

fn the_next_holder_of_an_address_has_its_own_edge(swarm: &Swarm, web: &Task) {
    let (host, address) = (swarm.lab.host(2), Ipv4Addr::new(10, 0, 0, 99));
    let expected = ["first", "second"].map(|holder| {
        let flags = format!("--network=app --ip={address}");
        let netns = container(swarm, host, holder, &flags);
        wait::until_true("the container's name", CONVERGE_TIMEOUT, || {
            web.resolve(holder).is_ok_and(|found| found == [address])
        })
        .unwrap();
        until_page(&web.netns(), (address, 80)).unwrap();
        let edge = format!("service:web container:{holder}@host2 6003/tcp");
        let expected = talk(&edge, &web.netns(), (address, 6003), &netns);
        host.swarm(&["rm", "--force", holder]).unwrap();
        expected
    });
    let all = matrix(swarm, "");
    for one in expected {
        one.check(&all).unwrap();
    }
}

fn a_policy_shows_its_rule(swarm: &Swarm, web: &Task, db: &Task) {
    let (address, label) = (db.address(APP).unwrap(), "swarm.policy.allow=web:6004");
    let update = format!("service update --detach --label-add={label} db");
    swarm.run(&update).unwrap();
    let denied = wait::until("a drop", CONVERGE_TIMEOUT, || {
        let (to, timeout) = ((address, 80).into(), Duration::from_millis(100));
        let attempt = || Ok(TcpStream::connect_timeout(&to, timeout).is_ok());
        ensure!(!web.netns().run(attempt)?, "the port is open");
        let all = matrix(swarm, "");
        let found = edge(&all, "service:web service:db 80/tcp")?;
        ensure!(!items(&found["Verdicts"]).is_empty(), "{found}");
        Ok(found.clone())
    })
    .unwrap();
    let (dropped, verdict) = (&denied["Drops"][0], &denied["Verdicts"][0]);
    assert!(
        dropped["Reason"] == "Policy"
            && dropped["Packets"] == denied["Dropped"]
            && verdict["Verdict"] == "denied"
            && verdict["Labels"] == json!([label]),
        "{denied}"
    );

    let allowed = "service:web service:db 6004/tcp";
    let expected = talk(allowed, &web.netns(), (address, 6004), &db.netns());
    let all = matrix(swarm, "");
    expected.check(&all).unwrap();
    let verdict = &edge(&all, allowed).unwrap()["Verdicts"][0];
    assert!(
        verdict["Verdict"] == "allowed" && verdict["Rule"] == label,
        "{all}"
    );
}

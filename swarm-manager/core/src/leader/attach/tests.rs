use alloc::{collections::BTreeMap, string::String, vec};
use core::net::Ipv4Addr;

use swarm_agent_core::datapath::{names, standalone_names};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, WantedNetwork, corrections},
    types::{Availability, IpamConfig, NetworkDriver, NetworkSpec, TaskState},
};

use super::*;
use crate::{
    control,
    dispatch::assignments_for,
    fixtures::{attach, id, network_spec, service_spec},
    leader::{Left, Report, SessionId},
    testing::Cluster,
};

fn create(cluster: &mut Cluster, name: &str, edit: impl FnOnce(&mut NetworkSpec)) -> NetworkId {
    let mut spec = network_spec(name);
    spec.attachable = true;
    edit(&mut spec);
    let created = control::create_network(&cluster.store, spec, cluster.now, &mut cluster.rng);
    let (network, transaction) = created.unwrap();
    cluster.commit(transaction);
    network
}

/// 10.7.0.0/24 with the gateway .1, the range .128/25 and the reserved address .3.
fn subnet(spec: &mut NetworkSpec) {
    spec.ipam = vec![IpamConfig {
        subnet: "10.7.0.0/24".parse().unwrap(),
        gateway: Some(address(1)),
        range: "10.7.0.128/25".parse().ok(),
        reserved: [("router".into(), address(3))].into(),
    }];
}

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 7, 0, last)
}

/// Three nodes and the network `app`, which the leader has not seen yet.
fn world() -> (Cluster, NetworkId) {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    let app = create(&mut cluster, "app", subnet);
    (cluster, app)
}

/// The request of the container whose identifier repeats `digit`.
fn request(digit: &str, networks: &[(&str, Option<u8>)]) -> AttachRequest {
    let wanted = |&(network, last): &(&str, Option<u8>)| WantedNetwork {
        network: network.into(),
        address: last.map(address),
        aliases: vec!["alias".into()],
        ipv6: None,
    };
    AttachRequest {
        container: digit.repeat(CONTAINER_ID),
        names: vec![format!("box-{digit}")],
        networks: networks.iter().map(wanted).collect(),
        has_net_admin: false,
    }
}

fn send(cluster: &mut Cluster, node: &str, request: AttachRequest) -> Result<(), String> {
    let mut decided = cluster.decide(&id(node), &Report::Attach(request));
    cluster.commit(decided.transaction);
    cluster.settle();
    decided.outcomes.remove(0).map_err(|error| error.message)
}

fn held(cluster: &Cluster, network: &NetworkId) -> Vec<u8> {
    let holders = cluster.store.address_holders(network);
    holders.map(|(address, _)| address.octets()[3]).collect()
}

#[test]
fn a_container_keeps_its_address_until_its_own_node_detaches_it() {
    let (mut cluster, app) = world();
    send(&mut cluster, "n2", request("a", &[("app", None)])).unwrap();
    send(&mut cluster, "n3", request("b", &[(app.short(), Some(9))])).unwrap();
    let commits = cluster.commits;
    send(&mut cluster, "n2", request("a", &[("app", None)])).unwrap();
    send(&mut cluster, "n3", request("b", &[("app", Some(9))])).unwrap();
    send(&mut cluster, "n3", request("a", &[])).unwrap();
    assert_eq!(cluster.commits, commits, "nothing has changed");
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
    assert_eq!(held(&cluster, &app), [9, 128]);
    assert_eq!(cluster.store.tasks().count(), 0);
    send(&mut cluster, "n2", request("a", &[])).unwrap();
    assert_eq!(held(&cluster, &app), [9]);
}

#[test]
fn a_refused_request_changes_nothing() {
    let (mut cluster, app) = world();
    cluster.create_network("closed");
    create(&mut cluster, "twin", subnet);
    send(&mut cluster, "n2", request("a", &[("app", Some(9))])).unwrap();
    send(&mut cluster, "n2", request("b", &[("app", None)])).unwrap();
    let commits = cluster.commits;
    for (networks, part) in [
        (&[("closed", None)][..], "closed not manually attachable"),
        (&[("ingress", None)], "ingress not manually attachable"),
        (&[("app", None), ("nonesuch", None)], "nonesuch not found"),
        (&[("app", None), ("app", None)], "more than once"),
        (&[("app", None), ("twin", None)], "overlapping subnets"),
        (&[("app", Some(9))], "Address already in use"),
        (&[("app", Some(1))], "Address already in use"),
        (&[("app", Some(3))], "Address already in use"),
        (&[("app", Some(0))], "no host address"),
        (&[("app", Some(255))], "no host address"),
    ] {
        let refused = send(&mut cluster, "n2", request("b", networks)).unwrap_err();
        assert!(refused.contains(part), "{refused}");
    }
    let mut huge = request("c", &[("app", None)]);
    huge.names = vec!["n".repeat(MAX_ATTACHED_BYTES)];
    for (request, part) in [
        (huge, "would exceed"),
        (request("x", &[("app", None)]), "invalid container"),
    ] {
        assert!(
            send(&mut cluster, "n2", request)
                .unwrap_err()
                .contains(part)
        );
    }
    assert_eq!(
        (cluster.commits, held(&cluster, &app)),
        (commits, vec![9, 128])
    );
}

#[test]
fn a_network_can_be_removed_once_its_containers_have_gone_with_their_nodes() {
    let (mut cluster, app) = world();
    cluster.settle();
    let early = control::remove_network(&cluster.store, &app, cluster.now).unwrap();
    send(&mut cluster, "n2", request("a", &[("app", Some(8))])).unwrap();
    send(&mut cluster, "n3", request("b", &[("app", Some(9))])).unwrap();
    assert!(cluster.store.clone().apply(999, early).is_err());
    let refused = control::remove_network(&cluster.store, &app, cluster.now).unwrap_err();
    assert!(
        refused
            .message
            .contains("in use by container aaaaaaaaaaaa on node n2")
    );
    cluster.commit(control::remove_node(&cluster.store, &id("n2"), true, cluster.now).unwrap());
    let (n3, session) = (id("n3"), SessionId("n3".into()));
    assert!((cluster.leader).close_session(&cluster.store, &n3, &session, cluster.uptime));
    cluster.send_report(&n3, &Report::Left(Left::Closed));
    assert_eq!(
        held(&cluster, &app),
        [9],
        "the agent may only be restarting"
    );
    cluster.send_report(&n3, &Report::Left(Left::ForGood));
    assert!(send(&mut cluster, "n3", request("b", &[("app", Some(9))])).is_err());
    cluster.commit(control::remove_network(&cluster.store, &app, cluster.now).unwrap());
}

#[test]
fn tasks_and_containers_know_each_other_and_wait_for_each_others_nodes() {
    let (mut cluster, app) = world();
    let mut spec = service_spec("web", 1);
    spec.task.networks = vec![attach(&app)];
    spec.task.placement.constraints = vec!["node.hostname==n1".into()];
    let web = cluster.create(spec).unwrap();
    cluster.run();
    let task = cluster.running(&web)[0].clone();
    send(&mut cluster, "n2", request("a", &[("app", Some(9))])).unwrap();
    let (index, networks) = (cluster.store.index(), [app.clone()]);
    for node in ["n1", "n2"] {
        assert!(
            !cluster
                .leader
                .is_programmed(&cluster.store, &networks, index)
        );
        cluster.leader.programmed(&id(node), index);
    }
    assert!(
        cluster
            .leader
            .is_programmed(&cluster.store, &networks, index)
    );

    let [of_task, of_container] = ["n1", "n2"].map(|it| assignments_for(&cluster.store, &id(it)));
    let seen = names(&of_task, &task, false).networks.remove(0);
    assert_eq!(
        seen,
        standalone_names(&of_container, cluster.store.network(&app).unwrap())
    );
    for (name, last) in [("box-a", 9), ("alias", 9), ("web", 128), ("tasks.web", 129)] {
        assert_eq!(seen.names[name], [address(last).into()].into(), "{name}");
    }
    assert_eq!(seen.reverse[&address(9).into()], "box-a.app");
    let endpoint = &of_task[&AssignmentKey::Endpoint(app, address(9))];
    assert!(matches!(endpoint, Assignment::Endpoint(it) if it.task.is_some()));

    cluster.stuck.push(id("n2"));
    cluster.commit(control::remove_service(&cluster.store, &web, cluster.now).unwrap());
    cluster.run();
    let draining = cluster.store.task(&task.id).unwrap();
    assert_eq!(
        (draining.draining, draining.desired_state),
        (true, TaskState::Running)
    );
}

#[test]
fn a_node_corrects_what_the_managers_hold_for_it() {
    let (mut cluster, app) = world();
    for (digit, last) in [("a", 7), ("b", 8), ("c", 9)] {
        send(&mut cluster, "n2", request(digit, &[("app", Some(last))])).unwrap();
    }
    let stored = |cluster: &Cluster| cluster.store.node(&id("n2")).unwrap().containers.clone();
    let mut present = stored(&cluster);
    present[0].id = "d".repeat(CONTAINER_ID); // has the address of a container that is gone
    present[1].names = vec!["renamed".into()];
    let present: BTreeMap<_, _> = present.into_iter().map(|it| (it.id.clone(), it)).collect();
    let needed =
        |cluster: &Cluster| corrections(&present, &assignments_for(&cluster.store, &id("n2")));
    assert_eq!(needed(&cluster).len(), 3);
    for request in needed(&cluster) {
        send(&mut cluster, "n2", request).unwrap();
    }
    assert_eq!(needed(&cluster), []);
    assert!(stored(&cluster).iter().eq(present.values()));
    assert_eq!(held(&cluster, &app), [7, 8, 9]);
}

#[test]
fn on_macvlan_a_service_has_no_vip_and_nodes_allocate_from_their_configuration() {
    let mut cluster = Cluster::new(&["n1"]);
    let own = create(&mut cluster, "own", |spec| {
        subnet(spec);
        spec.driver = NetworkDriver::Macvlan;
        spec.options = [("parent".into(), "eth0".into())].into();
    });
    let shared = create(&mut cluster, "shared", |spec| {
        (spec.driver, spec.config_from) = (NetworkDriver::Macvlan, "config".into());
    });
    let mut spec = service_spec("web", 1);
    spec.task.networks = vec![attach(&own), attach(&shared)];
    let web = cluster.create(spec).unwrap();
    cluster.run();
    assert_eq!(
        (held(&cluster, &own), held(&cluster, &shared)),
        (vec![128], vec![])
    );
    assert_eq!(cluster.store.network(&shared).unwrap().allocation, None);
    let assigned = assignments_for(&cluster.store, &id("n1"));
    assert!(assigned.contains_key(&AssignmentKey::Network(shared)));
    let seen = names(&assigned, cluster.running(&web)[0], false);
    assert_eq!(seen.networks[0].names["web"], [address(128).into()].into());
}

#[test]
fn ipvlan_has_no_vip_and_no_policy() {
    let mut cluster = Cluster::new(&["n1"]);
    let lan = create(&mut cluster, "lan", |spec| {
        subnet(spec);
        spec.driver = NetworkDriver::Ipvlan;
        spec.options = [("parent".into(), "eth0".into())].into();
    });
    let mut spec = service_spec("web", 1);
    spec.task.networks = vec![attach(&lan)];
    let mut protected = spec.clone();
    protected.annotations.labels = [("swarm.policy.allow".into(), "none".into())].into();
    let refused = cluster.create(protected).unwrap_err().message;
    assert!(
        refused.contains("no effect on the ipvlan network lan"),
        "{refused}"
    );
    cluster.create(spec).unwrap();
    cluster.run();
    assert_eq!(held(&cluster, &lan), [128]);
    send(&mut cluster, "n1", request("a", &[("lan", None)])).unwrap();
}

#[test]
fn an_ipv6_address_has_one_holder() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let app = create(&mut cluster, "app", |spec| {
        let subnet = "fd00::/125".parse::<ipnet::Ipv6Net>().ok().map(Into::into);
        spec.ipv6 = Some(swarm_model::types::Ipv6Config {
            subnet,
            ..Default::default()
        });
    });
    let mut attach = |digit, ipv6: &str| {
        let mut request = request(digit, &[("app", None)]);
        request.networks[0].ipv6 = ipv6.parse().ok();
        send(&mut cluster, "n2", request).err().unwrap_or_default()
    };
    for (digit, ipv6, refusal) in [
        ("a", "fd00::3", ""),
        ("a", "fd00::3", ""),
        ("b", "fd00::3", "already in use"),
        ("b", "fd00::1", "already in use"),
        ("b", "fd00::8", "no host address"),
        ("b", "", ""),
        ("c", "fd00::4", "already in use"),
        ("c", "", ""),
        ("d", "", ""),
        ("e", "", ""),
        ("f", "", "all of fd00::/125 are in use"),
    ] {
        let found = attach(digit, ipv6);
        assert!(
            found.contains(refusal) && found.is_empty() == refusal.is_empty(),
            "{digit} {ipv6}: {found}"
        );
    }
    let held = cluster
        .store
        .nodes()
        .flat_map(|node| node.containers_on(&app));
    let hosts: Vec<_> = held
        .map(|(_, it)| it.ipv6.unwrap().address.octets()[15])
        .collect();
    assert_eq!(hosts, [3, 4, 5, 6, 7]);
}

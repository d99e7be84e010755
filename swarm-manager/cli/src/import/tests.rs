use serde_json::{Value, json};
use swarm_api::json::parse_response;
use swarm_model::agent_call::{Survey, SurveyedContainer, SurveyedVolume};
use swarm_model::import::{Phase, Verdict};

use super::*;

mod plugins;

fn typed<T: serde::de::DeserializeOwned>(value: &Value) -> T {
    parse_response(value.to_string().as_bytes()).unwrap()
}

/// Docker's nodes `d1` to `d3`, of which the first two are our `n1` and `n2`. Both have a volume
/// `data`.
fn world() -> World {
    let node = |id: String, name: String| {
        typed(&json!({"ID": id, "Description": {"Hostname": name}, "Status": {"State": "ready"}}))
    };
    let mut world = World::default();
    for n in 1..=3 {
        world
            .docker
            .nodes
            .push(node(format!("d{n}"), format!("old{n}")));
    }
    for n in 1..=2 {
        let (id, name) = (format!("n{n}"), format!("new{n}"));
        world.own.nodes.push(node(id.clone(), name.clone()));
        let volume = SurveyedVolume {
            name: "data".to_owned(),
            driver: "local".to_owned(),
            docker_bytes: Some(1000),
            to_own: Some(Verdict::Copy),
            to_docker: Some(Verdict::Keep),
            ..SurveyedVolume::default()
        };
        let survey = Survey {
            docker_node: format!("d{n}"),
            docker_root: "/var/lib/docker".to_owned(),
            own_socket: "/run/swarm/swarm.sock".to_owned(),
            own_free_bytes: 1 << 30,
            docker_free_bytes: 1 << 30,
            volumes: vec![volume],
            ..Survey::default()
        };
        world.hosts.push(Host { id, name, survey });
    }
    world
}

fn spec(name: &str, mounts: &Value) -> Value {
    json!({
        "Name": name,
        "Labels": {},
        "Mode": {"Replicated": {"Replicas": 1}},
        "TaskTemplate": {"ContainerSpec": {"Image": "app", "Mounts": mounts}},
    })
}

fn on_volume(name: &str) -> Value {
    spec(
        name,
        &json!([{"Type": "volume", "Source": "data", "Target": "/data"}]),
    )
}

/// Adds a service with a running task on each of these nodes.
fn add(engine: &mut Engine, spec: Value, nodes: &[&str]) {
    let id = spec["Name"].clone();
    for node in nodes {
        engine.tasks.push(typed(&json!({
            "ServiceID": id, "NodeID": node, "DesiredState": "running", "Status": {"State": "running"},
        })));
    }
    engine
        .services
        .push((typed(&json!({"ID": id, "Spec": spec})), spec));
}

fn plan(world: &World, undo: bool) -> Plan {
    let request = Request {
        all: true,
        undo,
        ..Request::default()
    };
    Plan::new(world, &request).unwrap()
}

fn plan_of(spec: Value, nodes: &[&str]) -> Plan {
    let mut world = world();
    add(&mut world.docker, spec, nodes);
    plan(&world, false)
}

fn constraints(plan: &Plan) -> Vec<String> {
    let placement = plan
        .services()
        .next()
        .unwrap()
        .spec
        .task_template
        .placement
        .clone();
    placement.unwrap_or_default().constraints
}

#[track_caller]
fn assert_refused(plan: &Plan, reason: &str) {
    let all = plan.refusals().join("\n");
    assert!(plan.is_blocked() && all.contains(reason), "{all}");
}

/// Docker's service `db` after it has been parked in this phase.
fn parked(world: &mut World, phase: Phase) {
    let mut spec = on_volume("db");
    let mut record = plan_of(spec.clone(), &["d1"]).groups[0].services[0]
        .record
        .clone();
    record.phase = phase;
    record.park(&mut spec);
    add(&mut world.docker, spec, &[]);
    for host in &mut world.hosts {
        // As release 0.3.0 has left it.
        let volume = &mut host.survey.volumes[0];
        volume.own_bytes = Some(1000);
        [volume.to_own, volume.to_docker] = [Some(Verdict::Unrecorded); 2];
    }
}

#[test]
fn a_member_that_only_dockerd_knows_refuses_the_service() {
    let mut newer = spec("web", &json!([]));
    assert!(!plan_of(newer.clone(), &["d1"]).is_blocked());
    newer["TaskTemplate"]["ContainerSpec"]["Sandbox"] = "strict".into();
    let reason = "ContainerSpec.Sandbox is not supported";
    assert_refused(&plan_of(newer, &["d1"]), reason);
}

#[test]
fn a_service_stays_on_the_nodes_that_have_its_data() {
    assert_eq!(
        constraints(&plan_of(on_volume("db"), &["d2"])),
        ["node.hostname==new2"]
    );
    let spread = plan_of(on_volume("db"), &["d1", "d2"]);
    assert_eq!(
        constraints(&spread),
        ["node.labels.swarm.import.data.db==true"]
    );
    assert_eq!(
        (spread.objects.len(), spread.groups[0].volumes.len()),
        (2, 2)
    );
    let homes = |plan: &Plan| plan.groups[0].homes.len();
    assert_eq!(homes(&plan_of(on_volume("db"), &["d2"])), 1);
    assert_eq!(homes(&spread), 0);
    assert_refused(&plan_of(on_volume("db"), &["d3"]), "it has data on old3");
    let nfs = json!({"DriverConfig": {"Options": {"type": "nfs", "device": ":/export"}}});
    for (mount, is_pinned) in [
        (json!({"Type": "bind", "Source": "/srv/db"}), true),
        (
            json!({"Type": "bind", "Source": "/srv/db", "ReadOnly": true}),
            false,
        ),
        (json!({"Type": "bind", "Source": "/etc/localtime"}), false),
        (
            json!({"Type": "volume", "Source": "share", "VolumeOptions": nfs}),
            false,
        ),
    ] {
        let plan = plan_of(spec("app", &json!([mount])), &["d1"]);
        assert_eq!(constraints(&plan).len(), usize::from(is_pinned), "{mount}");
    }
}

#[test]
fn constraints_and_sockets_get_the_names_of_our_nodes() {
    let socket = json!([{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/api"}]);
    let mut proxy = spec("proxy", &socket);
    let old = [
        "node.id == d1",
        "node.hostname!=OLD2",
        "engine.labels.os==debian",
        "node.role==manager",
    ];
    proxy["TaskTemplate"]["Placement"] = json!({"Constraints": old});
    let plan = plan_of(proxy.clone(), &["d1"]);
    let new = [
        "node.id==n1",
        "node.hostname!=new2",
        "node.labels.engine.os==debian",
        "node.role==manager",
    ];
    assert_eq!(constraints(&plan), new);
    let moved = plan.services().next().unwrap().spec_for(&Engine::default());
    let mount = &moved["TaskTemplate"]["ContainerSpec"]["Mounts"][0];
    assert_eq!(mount["Source"], "/run/swarm/swarm.sock");
    proxy["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.id==d3"]});
    assert_refused(&plan_of(proxy, &["d3"]), "names old3");
}

#[test]
fn parking_can_be_undone_in_every_mode_and_keeps_unknown_fields() {
    for mode in [
        json!({"Replicated": {"Replicas": 3}}),
        json!({"Global": {}}),
    ] {
        let mut before = on_volume("db");
        before["Mode"] = mode;
        before["OfALaterDocker"] = 1.into();
        before["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.role==worker"]});
        before["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 80}]});
        let plan = plan_of(before.clone(), &["d1"]);
        assert_refused(&plan, "OfALaterDocker");
        let (record, mut spec) = (&plan.groups[0].services[0].record, before.clone());
        record.park(&mut spec);
        record.park(&mut spec);
        assert!(parking::has_no_tasks(&spec) && spec["EndpointSpec"] == json!({}));
        record.restore(&mut spec);
        assert_eq!(spec, before);
    }
}

#[test]
fn a_volume_is_copied_only_from_the_engine_that_has_its_current_data() {
    for (phase, forth, back) in [
        (Phase::Stopped, 2, 0),
        (Phase::Moved, 0, 2),
        (Phase::Returning, 0, 2),
    ] {
        let mut world = world();
        parked(&mut world, phase);
        let copies = [false, true].map(|undo| plan(&world, undo).groups[0].volumes.len());
        assert_eq!(copies, [forth, back], "{phase:?}");
        assert_eq!(constraints(&plan(&world, false)), ["node.hostname==new1"]);
    }
}

#[test]
fn no_volume_is_overwritten_that_something_else_depends_on() {
    let mut moved = world();
    parked(&mut moved, Phase::Moved);
    add(&mut moved.own, on_volume("db"), &["n1"]);
    assert!(plan(&moved, false).groups.is_empty() && !plan(&moved, true).is_blocked());

    let mut late = moved.clone();
    add(&mut late.docker, on_volume("backup"), &["d1"]);
    assert_refused(
        &plan(&late, false),
        "volume data: the service db of this swarm has it",
    );
    let mut late = moved.clone();
    add(&mut late.own, on_volume("backup"), &["n1"]);
    assert_refused(
        &plan(&late, true),
        "the service backup of this swarm has it",
    );
    moved.hosts[0].survey.containers.push(SurveyedContainer {
        name: "shell".to_owned(),
        volumes: [("/data".to_owned(), "data".to_owned())].into(),
        ..SurveyedContainer::default()
    });
    assert_refused(&plan(&moved, true), "Docker's container shell on new1");
    moved.hosts.remove(0);
    assert_refused(
        &plan(&moved, true),
        "its data on old1 cannot be copied back",
    );
}

#[test]
fn what_cannot_be_carried_over_is_refused_by_name() {
    let mut both = world();
    add(&mut both.docker, on_volume("db"), &["d1"]);
    both.hosts[1].survey.volumes[0].driver = "rexray".to_owned();
    assert_refused(&plan(&both, false), "needs the plugin rexray");
    add(&mut both.own, on_volume("db"), &["n1"]);
    assert_refused(
        &plan(&both, false),
        "both swarms have a service of this name",
    );

    let mut job = on_volume("job");
    job["Mode"] = json!({"GlobalJob": {}});
    assert_refused(&plan_of(job, &["d1"]), "the job still runs");
    let slots = json!([{"Type": "volume", "Source": "data-{{.Task.Slot}}", "Target": "/data"}]);
    assert_refused(
        &plan_of(spec("db", &slots), &["d1", "d2"]),
        "would not find their volumes",
    );

    let mut world = world();
    let network = |name: &str, subnet: &str| {
        typed(
            &json!({"Id": name, "Name": name, "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}}),
        )
    };
    world.docker.networks.push(network("back", "10.0.0.0/16"));
    world.own.networks.push(network("mine", "10.0.1.0/24"));
    let mut app = spec("app", &json!([]));
    app["TaskTemplate"]["Networks"] = json!([{"Target": "back"}]);
    add(&mut world.docker, app, &["d1"]);
    let plan = plan(&world, false);
    assert_refused(&plan, "overlaps with this swarm's network mine");
    assert_refused(&plan, "service app: it needs the network back");
}

#[test]
fn the_record_of_a_volume_overrules_the_labels_of_its_services() {
    use Verdict::{Conflict, Copy, Keep, SetAside, Unrecorded};
    for (phase, verdict, copies, text) in [
        (Phase::Stopped, Conflict, 1, "changed in both engines"),
        (Phase::Stopped, Keep, 1, "this swarm's copy is current"),
        (Phase::Stopped, Unrecorded, 1, "data-replaced-N"),
        (Phase::Moved, Conflict, 0, ""),
        (Phase::Moved, Copy, 1, ""),
        (Phase::Moved, SetAside, 1, "data-replaced-N"),
    ] {
        let mut world = world();
        parked(&mut world, phase);
        world.hosts.truncate(1);
        world.hosts[0].survey.volumes[0].to_own = Some(verdict);
        let plan = plan(&world, false);
        let said = [plan.refusals(), plan.notes.clone()].concat().join("\n");
        assert!(said.contains(text), "{said}");
        let is_refused = copies == 1 && verdict == Conflict;
        let outcome = (plan.groups[0].volumes.len(), plan.is_blocked());
        assert_eq!(outcome, (copies, is_refused), "{phase:?} {verdict:?}");
    }
}

#[test]
fn an_undo_takes_a_kept_volume_from_its_home_and_only_where_docker_had_it() {
    for (node, state, refusal) in [
        ("n1", "ready", ""),
        ("n2", "ready", "run `volume move data new1` first"),
        ("n1", "moving", "the state of its volume data is moving"),
    ] {
        let mut world = world();
        parked(&mut world, Phase::Moved);
        let home = json!({"Name": "data", "NodeID": node, "State": state, "Policy": "keep"});
        world.homes.push(typed(&home));
        let plan = plan(&world, true);
        if refusal.is_empty() {
            let copies: Vec<_> = plan.groups[0].volumes.iter().map(|it| &it.node).collect();
            assert_eq!((copies, plan.is_blocked()), (vec![&node.to_owned()], false));
        } else {
            assert_refused(&plan, refusal);
        }
    }
}

#[test]
fn docker_starts_a_service_on_the_nodes_where_ours_ran() {
    for (nodes, pin) in [
        (&[][..], "node.id==d1"),
        (&["n2"], "node.id==d2"),
        (&["n1", "n2"], "node.id!=d3"),
    ] {
        let mut world = world();
        parked(&mut world, Phase::Moved);
        add(&mut world.own, on_volume("db"), nodes);
        let docker_pin = &plan(&world, true).groups[0].services[0].docker_pin;
        assert_eq!(docker_pin, &[pin]);
        let before =
            json!({"TaskTemplate": {"Placement": {"Constraints": [pin, "node.role==worker"]}}});
        let mut spec = before.clone();
        parking::pin(&mut spec, docker_pin);
        parking::unpin(&mut spec, docker_pin);
        assert_eq!(spec, before);
    }
}

#[test]
fn every_slot_takes_its_volume_along_or_the_service_stays() {
    let mut world = world();
    let slots =
        json!([{"Type": "volume", "Source": "{{.Service.Name}}{{.Task.Slot}}", "Target": "/data"}]);
    let mut db = spec("db", &slots);
    db["Mode"]["Replicated"]["Replicas"] = 2.into();
    add(&mut world.docker, db, &["d1"]);
    world.hosts[0].survey.docker_volumes = ["db1", "db2", "db7", "dbx"].map(String::from).into();
    assert_eq!(wanted_data(&world).0, ["db1", "db2", "db7"]);
    assert!(!plan(&world, false).is_blocked());

    let mut with_gap = world.clone();
    with_gap.docker.tasks[0].slot = 7;
    assert_refused(&plan(&with_gap, false), "scale it to 7");
    let second = world.hosts[0].survey.docker_volumes.remove(1);
    world.hosts[1].survey.docker_volumes.push(second);
    assert_refused(&plan(&world, false), "its volume db2 is on new2");
}

#[test]
fn an_anonymous_volume_that_no_agent_can_save_keeps_its_service_in_docker() {
    let db = spec("db", &json!([{"Type": "volume", "Target": "/data"}]));
    assert_refused(&plan_of(db, &["d3"]), "an anonymous volume on old3");
}

#[test]
fn the_volume_of_a_plugin_is_named_with_its_driver_and_pins_its_service_unless_it_is_global() {
    for is_global in [false, true] {
        let mut both = world();
        add(&mut both.docker, on_volume("db"), &["d1"]);
        for (host, node) in both.hosts.iter_mut().zip(&mut both.own.nodes) {
            let volume = &mut host.survey.volumes[0];
            (volume.driver, volume.is_global) = ("ebs:latest".to_owned(), is_global);
            node.description.engine.plugins = typed(&json!([{"Type": "Volume", "Name": "ebs"}]));
        }
        let plan = plan(&both, false);
        assert_eq!(constraints(&plan).len(), usize::from(!is_global));
        assert_eq!(plan.groups[0].homes, []);
        let spec = plan.groups[0].services[0].spec_for(&both.own);
        let options = &spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"];
        assert_eq!(options["DriverConfig"]["Name"], "ebs:latest");
    }
}

#[test]
fn a_port_keeps_the_plain_rules_of_docker_user_or_its_service_stays() {
    const LABEL: &str = "swarm.traffic.allow.5432/tcp";
    let plan_with = |rules: [&str; 2], mode: &str, labels: Value| {
        let mut world = world();
        for (host, rule) in world.hosts.iter_mut().zip(rules) {
            host.survey.firewall.iptables =
                format!("*filter\n:DOCKER-USER - [0:0]\n-A DOCKER-USER {rule}");
        }
        let mut db = spec("db", &json!([]));
        db["Labels"] = labels;
        db["EndpointSpec"] = json!({"Ports": [
            {"Protocol": "tcp", "PublishedPort": 5432, "TargetPort": 80, "PublishMode": mode},
        ]});
        add(&mut world.docker, db, &["d1"]);
        plan(&world, false)
    };
    let list = |plan: &Plan| {
        assert_eq!(plan.refusals(), [""; 0]);
        let db = plan.services().next().unwrap();
        db.spec.labels.get(LABEL).cloned()
    };
    let (empty, office, ban) = (
        "-j RETURN",
        "! -s 192.0.2.0/24 -j DROP",
        "-s 192.0.2.9/32 -j DROP",
    );

    assert_eq!(list(&plan_with([empty; 2], "ingress", json!({}))), None);
    for (rules, mode) in [([office; 2], "ingress"), ([office, empty], "host")] {
        assert_eq!(
            list(&plan_with(rules, mode, json!({}))).unwrap(),
            "192.0.2.0/24"
        );
    }
    assert_refused(
        &plan_with([office, empty], "ingress", json!({})),
        "new1 and new2 admit different clients",
    );
    assert_refused(
        &plan_with([ban; 2], "ingress", json!({})),
        "no allow-list can replace `-A DOCKER-USER -s 192.0.2.9/32 -j DROP` on new1",
    );
    let public = json!({"swarm.traffic.allow": "0.0.0.0/0,::/0"});
    assert_eq!(list(&plan_with([ban; 2], "ingress", public)), None);
}

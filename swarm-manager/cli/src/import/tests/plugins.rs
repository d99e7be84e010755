use super::*;

/// Docker's service `app` on `d2`, with a network, an IPAM, a log and a secret plugin.
fn with_plugins() -> World {
    let mut world = world();
    let ipam = json!({"Driver": "pools", "Config": [{"Subnet": "10.9.0.0/24"}]});
    world.docker.networks.push(typed(&json!({
        "Id": "lan", "Name": "lan", "Scope": "swarm", "Driver": "weave", "IPAM": ipam,
        "Options": {"vni": "7"},
    })));
    let secret = json!({"ID": "key", "Spec": {"Name": "key", "Driver": {"Name": "vault"}}});
    world.docker.secrets.push(typed(&secret));
    let mut app = spec("app", &json!([]));
    app["TaskTemplate"]["Networks"] = json!([{"Target": "lan"}]);
    app["TaskTemplate"]["LogDriver"] = json!({"Name": "loki"});
    add(&mut world.docker, app, &["d2"]);
    let given = json!({"DriverConfiguration": {"Name": "weave", "Options": {"mtu": "1400"}}});
    world.docker.tasks[0].networks_attachments =
        typed(&json!([{"Network": {"ID": "lan", "Spec": given}}]));
    world
}

fn install(world: &mut World, node: usize) {
    let plugins =
        json!([{"Type": "Network", "Name": "weave:latest"}, {"Type": "Log", "Name": "loki"}]);
    world.own.nodes[node].description.engine.plugins = typed(&plugins);
}

#[test]
fn objects_with_plugins_go_along_once_our_nodes_have_them() {
    let mut world = with_plugins();
    let refused = plan(&world, false);
    let lack = "it needs the plugin weave, which this swarm lacks on new1";
    assert_refused(&refused, &format!("network lan: {lack}"));
    assert_refused(&refused, "weave and the plugin loki, which no node");
    install(&mut world, 0);
    assert_refused(&plan(&world, false), "loki, which this swarm lacks on new2");
    install(&mut world, 1);
    let plan = plan(&world, false);
    assert_eq!(plan.refusals(), Vec::<String>::new());
    let (Action::CreateNetwork(network), Action::CreateFile(_, _, secret)) =
        (&plan.objects[0].action, &plan.objects[1].action)
    else {
        panic!("{:?}", plan.objects);
    };
    assert_eq!([&network.driver, &network.ipam.driver], ["weave", "pools"]);
    assert_eq!(json!(network.options), json!({"mtu": "1400"}));
    assert_eq!(secret.driver.as_ref().unwrap().name, "vault");
    let notes = plan.notes.join("\n");
    for plugin in ["the IPAM plugin pools", "the plugin vault"] {
        assert!(
            notes.contains(&format!("every manager needs {plugin}")),
            "{notes}"
        );
    }
}

#[test]
fn our_objects_of_the_same_names_must_have_the_same_plugins() {
    let mut world = with_plugins();
    install(&mut world, 0);
    install(&mut world, 1);
    world.own.networks.clone_from(&world.docker.networks);
    world.own.secrets.clone_from(&world.docker.secrets);
    assert_eq!(plan(&world, false).refusals(), Vec::<String>::new());
    "default".clone_into(&mut world.own.networks[0].ipam.driver);
    world.own.secrets[0].spec.driver = None;
    let plan = plan(&world, false);
    assert_refused(&plan, "network lan: this swarm has a network of that name");
    assert_refused(&plan, "secret key: this swarm has one of that name");
}

//! How objects are found by what a user names, and which tasks are up to date.

use swarm_model::{requests::find_node_to_remove, rollout::is_task_dirty, types::ManagerStatus};

use super::*;

#[test]
fn lookup_takes_identifier_name_and_unique_prefix() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let web = cluster.create(service_spec("web", 1)).unwrap();
    let found = |given: &str| find_service(&cluster.store, given).map(|found| found.id.clone());
    assert_eq!(found(web.as_str()), Ok(web.clone()));
    assert_eq!(found("web"), Ok(web.clone()));
    assert_eq!(found(&web.as_str()[..5]), Ok(web.clone()));
    assert_eq!(found("we").unwrap_err().message, "service we not found");
    assert_eq!(found("").unwrap_err().code, Code::NotFound);
    let ambiguous = find_node(&cluster.store, "n").unwrap_err();
    assert_eq!(ambiguous.message, "node n is ambiguous (2 matches found)");
    assert_eq!(ambiguous.code, Code::InvalidArgument);
    assert_eq!(ambiguous.reason, Some(Reason::Ambiguous));
    assert_eq!(find_node(&cluster.store, "n2").unwrap().id, id("n2"));
    // Two nodes can have the same hostname; then only an identifier is unambiguous.
    let mut twin = cluster.store.node(&id("n2")).unwrap().clone();
    twin.description.as_mut().unwrap().hostname = "n1".to_string();
    let version = twin.meta.version;
    let renamed = Transaction::new(cluster.now).put(Object::Node(twin), version);
    cluster.commit(renamed);
    let ambiguous = find_node(&cluster.store, "n1").unwrap_err();
    assert_eq!(ambiguous.message, "node n1 is ambiguous (2 matches found)");
    let twin: NodeId = id("n2");
    assert_eq!(find_node(&cluster.store, twin.as_str()).unwrap().id, twin);
    let task = cluster.store.tasks().next().unwrap();
    let by_name = find_task(&cluster.store, &task.container_name()).unwrap();
    assert_eq!(by_name.id, task.id);
}

/// Progress displays count the tasks that are up to date, which must not include old ones.
#[test]
fn tasks_of_the_old_specification_are_not_up_to_date() {
    let mut cluster = Cluster::new(&["n1"]);
    let id = cluster.create(service_spec("web", 2)).unwrap();
    cluster.run();
    let current = |cluster: &Cluster| {
        let service = cluster.store.service(&id).unwrap();
        let tasks = cluster.store.tasks_of_service(&id);
        let current = tasks.filter(|task| !is_task_dirty(service, task, None));
        current.count()
    };
    assert_eq!(current(&cluster), 2);
    let service = cluster.service(&id).clone();
    let mut spec = service.spec;
    spec.task.container.image = "nginx:2".into();
    let version = service.meta.version;
    let write = update_service(
        &cluster.store,
        &id,
        version,
        spec,
        false,
        "admin",
        cluster.now,
    )
    .unwrap();
    cluster.commit(write);
    assert_eq!(current(&cluster), 0);
}

#[test]
fn a_hostname_does_not_capture_the_short_id_of_another_node() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    for (hostname, found) in [
        ("n10000000000", "n1"),
        ("n10", "n2"),
        ("a-long-hostname", "n2"),
    ] {
        cluster.edit_node("n2", |it| {
            it.description.as_mut().unwrap().hostname = hostname.into();
        });
        assert_eq!(find_node(&cluster.store, hostname).unwrap().id, id(found));
    }
}

#[test]
fn after_a_restore_a_shared_name_means_the_new_node_except_for_its_removal() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let manager = ManagerStatus::new(1, "10.0.0.1:2377".parse().unwrap());
    cluster.edit_node("n1", |node| node.manager = Some(manager));
    let new = crate::testing::new_node("n3", Role::Manager);
    cluster.commit(crate::control::restore(&cluster.store, new, cluster.now).unwrap());
    cluster.register("n3");
    let found = |cluster: &Cluster, given| {
        let to_remove = find_node_to_remove(cluster.store.nodes(), given);
        [find_node(&cluster.store, given), to_remove].map(|node| node.unwrap().id.clone())
    };
    let advice = |cluster: &Cluster| {
        let seen = crate::control::Observations {
            nodes: cluster.store.nodes().cloned().collect(),
            ..Default::default()
        };
        let mut problems = crate::control::findings(&cluster.store, &seen, cluster.now).problems;
        problems.retain(|problem| problem.kind == "node-down");
        problems.remove(0).remedy
    };
    assert_eq!(found(&cluster, "n1"), [id("n1"), id("n1")]);
    assert_eq!(found(&cluster, "n3"), [id("n3"), id("n3")]);
    assert!(advice(&cluster).contains("# on n1;"));

    cluster.edit_node("n3", |node| {
        node.description.as_mut().unwrap().hostname = "n1".into();
    });
    let replaced: NodeId = id("n1");
    assert_eq!(found(&cluster, "n1"), [id("n3"), id("n1")]);
    assert_eq!(found(&cluster, replaced.as_str()), [id("n1"), id("n1")]);
    assert!(advice(&cluster).contains(&alloc::format!("# on {replaced};")));
}

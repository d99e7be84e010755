//! Variables with secrets, as the managers check them.

use alloc::string::String;

use swarm_model::types::{FeatureLevel, FileKind, ServiceSpec};

use crate::{
    control::{rotate_file, update_service},
    fixtures::service_spec,
    testing::Cluster,
    volumes::tests::scale,
};

fn with_variable(cluster: &mut Cluster) -> ServiceSpec {
    let mut spec = service_spec("web", 2);
    let container = &mut spec.task.container;
    container
        .secrets
        .push(cluster.create_file(FileKind::Secret, "key"));
    container.env.push(r#"KEY={{secret "key"}}"#.into());
    spec
}

#[test]
fn a_secret_of_a_variable_is_neither_removed_nor_given_content_that_does_not_fit() {
    let mut cluster = Cluster::new(&["n1"]);
    let mut spec = with_variable(&mut cluster);
    let web = cluster.create(spec.clone()).unwrap();
    let version = cluster.service(&web).meta.version;
    let Cluster {
        store, now, rng, ..
    } = &mut cluster;
    let mut rotate = |data: &[u8]| {
        let rotated = rotate_file(
            store,
            FileKind::Secret,
            "key",
            &data.to_vec().into(),
            *now,
            rng,
        );
        rotated
            .map(|it| it.0.services.len())
            .map_err(|error| error.message)
    };
    assert_eq!(rotate(b"new\n"), Ok(1));
    let text = "service web: variable KEY: the secret key has a NUL byte";
    assert_eq!(rotate(b"new\0"), Err(String::from(text)));
    spec.task.container.secrets.clear();
    let error = update_service(store, &web, version, spec, false, "admin", *now).unwrap_err();
    assert!(
        error
            .message
            .ends_with("no secret with the target key; it has none"),
        "{error}"
    );
}

#[test]
fn an_older_node_hinders_the_first_such_variable_and_then_only_gets_no_task() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let spec = with_variable(&mut cluster);
    let set_level = |cluster: &mut Cluster, level| {
        cluster.edit_node("n2", |it| {
            it.description.as_mut().unwrap().feature_level = FeatureLevel(level);
        });
    };
    set_level(&mut cluster, 5);
    assert_eq!(
        cluster.create(spec.clone()).unwrap_err().message,
        "a secret in an environment variable cannot be used yet: it needs version 0.6.0 on every node, and n2 is older"
    );
    set_level(&mut cluster, 6);
    let web = cluster.create(spec).unwrap();
    cluster.update(&web, |spec| scale(spec, 0));
    cluster.run();
    set_level(&mut cluster, 5);
    cluster.update(&web, |spec| scale(spec, 2));
    cluster.run();
    let nodes = cluster
        .running(&web)
        .into_iter()
        .map(|it| crate::testing::name_of(&it.node));
    assert!(nodes.eq(["n1"; 2]));
}

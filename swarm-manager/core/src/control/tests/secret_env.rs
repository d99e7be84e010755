//! Variables with secrets, as the managers check them.

use alloc::string::String;

use swarm_model::types::{FileKind, ServiceSpec};

use crate::{
    control::{rotate_file, update_service},
    fixtures::service_spec,
    testing::Cluster,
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

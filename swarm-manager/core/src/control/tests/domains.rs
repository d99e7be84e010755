//! Egress rules by DNS name in a swarm with an older node.

use swarm_model::{
    labels::policy::EGRESS,
    types::{FeatureLevel, ServiceMode},
};

use crate::{
    fixtures::service_spec,
    testing::{Cluster, name_of},
};

#[test]
fn an_older_node_hinders_the_first_rule_by_name_and_gets_no_task_with_one() {
    let (mut cluster, mut spec) = (Cluster::new(&["n1", "n2"]), service_spec("web", 0));
    spec.annotations.labels = [(EGRESS.into(), "a.test:443".into())].into();
    let set_level = |cluster: &mut Cluster, level| {
        cluster.edit_node("n2", |it| {
            it.description.as_mut().unwrap().feature_level = FeatureLevel(level);
        });
    };
    set_level(&mut cluster, 5);
    let refusal = cluster.create(spec.clone()).unwrap_err().message;
    assert!(
        refusal.contains("0.6.0 on every node, and n2 is older"),
        "{refusal}"
    );
    set_level(&mut cluster, 6);
    let web = cluster.create(spec).unwrap();
    set_level(&mut cluster, 5);
    cluster.update(&web, |it| it.mode = ServiceMode::Replicated { replicas: 2 });
    cluster.run();
    let nodes = cluster
        .running(&web)
        .into_iter()
        .map(|it| name_of(&it.node));
    assert!(nodes.eq(["n1"; 2]));
}

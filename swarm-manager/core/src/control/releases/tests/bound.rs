//! A deployment with a token does what its plan showed, or stops.

use swarm_model::{store::Store, types::TaskState};

use super::*;
use crate::{
    control::{check_token, plan_token},
    fixtures::SeededRandom,
};

/// What another client may do between a plan and the end of its deployment.
const RIVALS: [fn(&mut Cluster); 6] = [
    |cluster| edit(cluster, "web", |spec| spec.task.container.image.push('x')),
    |cluster| edit(cluster, "old", |spec| spec.task.container.image.push('x')),
    |cluster| {
        edit(cluster, "api", |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 5 };
        });
    },
    |cluster| {
        let mut secret = shop("", "rival");
        secret.services.clear();
        send(cluster, &secret);
    },
    |cluster| send(cluster, &deployment([member("new", "rival:1")])),
    |cluster| {
        let api = id_of(cluster, "api");
        cluster.request(control::remove_service(&cluster.store, &api, cluster.now).unwrap());
    },
];

fn edit(cluster: &mut Cluster, name: &str, change: fn(&mut ServiceSpec)) {
    if let Some(service) = cluster.store.service_by_name(&format!("{STACK}_{name}")) {
        cluster.update(&service.id.clone(), change);
    }
}

/// A cluster, and a deployment with a step of each kind.
fn planned() -> (Cluster, Deployment) {
    let mut cluster = started();
    deploy(&mut cluster, &deployment([member("old", "old:1")]));
    let mut release = shop("shop:2", "second");
    release.removed.push("shop_old".into());
    let added = deployment([member("new", "new:1")]);
    release.services.extend(added.services);
    (cluster, release)
}

#[test]
fn a_token_outlives_crashes_and_other_stacks_but_no_change_of_the_stack_or_the_request() {
    let (mut cluster, release) = planned();
    let token = plan_token(&cluster.store, &release);
    let task = cluster.running(&id_of(&cluster, "web"))[0].id.clone();
    cluster.report(&task, TaskState::Failed, "crash");
    cluster.create(service_spec("other", 1)).unwrap();
    cluster.change_leader();
    cluster.pass(ROLLOUT);
    assert_eq!(check_token(&cluster.store, &release, &token), Ok(()));

    let mut other_image = release.clone();
    other_image.services[1].spec.task.container.image.push('x');
    let mut other_password = release.clone();
    other_password.files = shop("", "guess").files;
    for request in [other_image, other_password] {
        assert!(check_token(&cluster.store, &request, &token).is_err());
    }
    for rival in RIVALS {
        let (mut cluster, release) = planned();
        let token = plan_token(&cluster.store, &release);
        rival(&mut cluster);
        let refusal = check_token(&cluster.store, &release, &token).unwrap_err();
        assert!(refusal.message.starts_with("the plan is out of date"));
    }
}

#[test]
fn a_token_confirms_no_password_without_the_swarms_key() {
    let release = shop("shop:1", "first");
    let keyed = Cluster::new(&["n1"]).store;
    assert_ne!(
        plan_token(&keyed, &release),
        plan_token(&Store::new(), &release)
    );
}

/// What a step would overwrite.
fn subject(store: &Store, step: DeploymentStep<'_>) -> String {
    let (_kind, name) = step.object();
    let service = store.service_by_name(name).map(|service| &service.spec);
    let file = store.file_by_name(SECRET, name).map(|file| &file.id);
    format!("{service:?} {file:?}")
}

#[test]
fn in_a_thousand_races_a_bound_deployment_makes_no_change_that_its_plan_lacks() {
    let (mut cluster, release) = planned();
    let before = cluster.store.clone();
    let deployer = Deployer {
        deployment: &release,
        planned: &before,
        author: "ci",
    };
    let mut rng = SeededRandom::new(107);
    let mut stopped = 0;

    for _race in 0..1000 {
        cluster.store = before.clone();
        cluster.leader = crate::leader::Leader::new(cluster.uptime, None);
        let mut rivals = Vec::from(RIVALS);
        for step in DeploymentStep::all(&release) {
            if rng.next().is_multiple_of(3) {
                let index = usize::try_from(rng.next() % 60).unwrap() % rivals.len();
                rivals.swap_remove(index)(&mut cluster);
            }
            let found = subject(&cluster.store, step);
            let Ok(change) = deployer.decide(&cluster.store, step, cluster.now, &mut cluster.rng)
            else {
                stopped += 1;
                break;
            };
            assert_eq!(found, subject(&before, step));
            cluster.request(change);

            if step.object().1 == "shop_web" {
                let spec = &cluster.service(&id_of(&cluster, "web")).spec;
                let file = cluster
                    .store
                    .file(SECRET, &spec.task.container.secrets[0].file);
                assert_eq!(file.unwrap().spec.data.bytes(), b"second");
            }
        }
    }
    assert!((200..900).contains(&stopped), "{stopped}");
}

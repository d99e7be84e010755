//! The problems of networks.

use alloc::format;

use swarm_model::{
    host_routes,
    requests::{Problem, ProblemKind},
    store::Store,
};

pub(super) fn problems(store: &Store) -> impl Iterator<Item = Problem> {
    store.networks().filter_map(|network| {
        let (spec, name) = (&network.spec, &network.spec.annotations.name);
        let cause = host_routes::overlap(spec, network.allocation?.subnet, store.nodes())?;
        let summary = format!("the network {name} overlaps a network of the hosts");
        let flag = if spec.ingress { " --ingress" } else { "" };
        let remedy = format!(
            "swarm-manager network rm {name}   # once no service uses it\nswarm-manager network create --driver overlay{flag} {name}"
        );
        let problem = Problem::new(ProblemKind::SubnetOverlap, Problem::SWARM, summary);
        Some(problem.because(cause).then(remedy))
    })
}
